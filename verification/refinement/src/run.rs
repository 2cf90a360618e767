//! TLC and the comparison, one after the other.

use crate::{
    BoundsError, CompareError, Graph, GraphError, Pool, Report, Subject, Tlc, TlcError, compare,
};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

/// The comparison of one protocol with its specification.
pub struct Compared {
    /// The folder of its specification.
    pub folder: &'static str,
    /// The configurations that CI compares.
    pub ci: &'static [&'static str],
    /// Compares the Rust side, within the bounds in the text of a configuration, with TLC's.
    pub compare: fn(&str, Specified<'_>) -> Result<Report, Failed>,
}

/// The specification's graph, not yet generated or read.
pub struct Specified<'a> {
    module: PathBuf,
    file: &'a Path,
    source: &'a Source,
    states_max: usize,
}

/// Why a comparison gives no report.
#[derive(Debug)]
pub enum Failed {
    /// The configuration has no counterpart in Rust.
    Bounds(BoundsError),
    /// One of the graphs cannot be built.
    Run(RunError),
}

impl From<BoundsError> for Failed {
    fn from(error: BoundsError) -> Self {
        Failed::Bounds(error)
    }
}

impl From<RunError> for Failed {
    fn from(error: RunError) -> Self {
        Failed::Run(error)
    }
}

impl Specified<'_> {
    /// Compares the graph of `subject` with the specification's.
    ///
    /// # Errors
    ///
    /// If either graph cannot be built completely.
    pub fn with(self, subject: &impl Subject) -> Result<Report, Failed> {
        let mut pool = Pool::default();
        let graph = self.graph(&mut pool)?;
        let compared = compare(subject, &graph, &mut pool, self.states_max);
        Ok(compared.map_err(RunError::from)?)
    }

    fn graph(&self, pool: &mut Pool) -> Result<Graph, RunError> {
        match self.source {
            Source::Tlc(tlc) => Ok(tlc.graph(&self.module, self.file, pool)?),
            Source::File(path) => {
                let opened = std::fs::File::open(path);
                let opened = opened.map_err(|error| RunError::Io(path.clone(), error))?;
                let read = Graph::read(BufReader::with_capacity(1 << 20, opened), pool);
                read.map_err(|error| RunError::Graph(path.clone(), error))
            }
        }
    }
}

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A file cannot be read.
    #[error("{0} cannot be read: {1}")]
    Io(PathBuf, #[source] io::Error),
    /// A file has no graph.
    #[error("{0}: {1}")]
    Graph(PathBuf, #[source] GraphError),
    /// No specification that is compared has this configuration.
    #[error("there is no {0}.cfg in {1}, in a folder of a specification that is compared")]
    Unknown(String, PathBuf),
    /// The configuration has no counterpart in Rust.
    #[error("{0}: {1}")]
    Bounds(PathBuf, #[source] BoundsError),
    /// TLC gives no graph.
    #[error(transparent)]
    Tlc(#[from] TlcError),
    /// The Rust model is too large.
    #[error(transparent)]
    Compare(#[from] CompareError),
}

/// Where the specification's graph comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// From TLC, run now.
    Tlc(Tlc),
    /// From a file that TLC wrote before, with `-dump dot,actionlabels`.
    File(PathBuf),
}

/// Compares one of `protocols` in Rust with its specification, in a folder of `specifications`, within the bounds of a
/// configuration there, named without `.cfg`: the configuration's folder determines the protocol.
///
/// # Errors
///
/// If either graph cannot be built completely. A difference is not an error: see [`Report::refines`].
pub fn run(
    protocols: &[&Compared],
    specifications: &Path,
    configuration: &str,
    source: &Source,
    states_max: usize,
) -> Result<Report, RunError> {
    let file_of = |compared: &Compared| {
        let folder = specifications.join(compared.folder);
        folder.join(format!("{configuration}.cfg"))
    };
    let known = protocols
        .iter()
        .find(|compared| file_of(compared).is_file());
    let unknown = || RunError::Unknown(configuration.to_owned(), specifications.to_owned());
    let compared = known.ok_or_else(unknown)?;
    let file = file_of(compared);
    let text = std::fs::read_to_string(&file);
    let text = text.map_err(|error| RunError::Io(file.clone(), error))?;
    let folder = specifications.join(compared.folder);
    let module = module(&folder, configuration);
    let module = module.map_err(|error| RunError::Io(folder.clone(), error))?;
    let specified = Specified {
        module: module.ok_or_else(unknown)?,
        file: &file,
        source,
        states_max,
    };
    let report = (compared.compare)(&text, specified);
    report.map_err(|error| match error {
        Failed::Bounds(error) => RunError::Bounds(file.clone(), error),
        Failed::Run(error) => error,
    })
}

/// The module of a configuration: the one in its folder with the longest name that the configuration's begins with.
fn module(folder: &Path, configuration: &str) -> io::Result<Option<PathBuf>> {
    let files: Vec<_> = std::fs::read_dir(folder)?.collect::<io::Result<_>>()?;
    let paths = files.iter().map(std::fs::DirEntry::path);
    let modules = paths.filter(|path| {
        let name = path.file_stem().and_then(|name| name.to_str());
        path.extension().is_some_and(|kind| kind == "tla")
            && name.is_some_and(|name| configuration.starts_with(name))
    });
    Ok(modules.max_by_key(|path| path.as_os_str().len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_module_of_a_configuration_has_the_longest_name_that_it_begins_with() {
        let folder = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../specs/raft"));
        let module = |configuration| module(folder, configuration).ok().flatten();
        for (configuration, expected) in [
            ("MCRaftRefineRead", "MCRaftRefine.tla"),
            ("MCRaftRefineLostCrash", "MCRaftRefineLost.tla"),
        ] {
            assert_eq!(module(configuration), Some(folder.join(expected)));
        }
        assert_eq!(module("Another"), None);
    }
}
