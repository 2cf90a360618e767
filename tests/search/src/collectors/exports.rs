//! The exports of the collectors, which must deliver each sealed trace at least once.

use super::Collectors;
use super::backend::{self, Backend};
use crate::deployment::Check;
use crate::faults::files_below;
use crate::world::{Node, World};
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor;
use parquet::schema::parser::parse_message_type;
use quorate_tests::programs;
use quorate_tests::spans::{TraceNumber, hex};
use std::collections::BTreeSet;
use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The part of the archive's schema that the check reads.
const TRACE_ID_COLUMN: &str = "message span { required binary trace_id (STRING); }";

/// Whether the program accepts a configuration with an archive. If not, the run is inconclusive.
pub(super) fn can_archive(world: &World) -> bool {
    let path = world.directory().join("archive.toml");
    fs::write(&path, "[archive]\nurl = 'file:///archive'\n")
        .expect("the test's host has no faults");
    let mut command = programs::command(world.program("quorate"));
    command.args(["collector", "config", "check"]).arg(path);
    let result = world.run(None, &mut command).inspect_err(|error| {
        world.note(error.trim());
        world.skip_check("the program cannot archive; build it with the feature `parquet`");
    });
    result.is_ok()
}

impl Collectors {
    /// The archive is on the node's host, so faults hit it. It is outside the data directory, so it outlasts a lost disk.
    fn archive(&self, node: Node) -> PathBuf {
        self.world.data(node).with_file_name("archive")
    }

    /// The sections of a node's configuration for the exports of this run.
    pub(super) fn export_sections(&self, node: Node) -> String {
        let mut text = String::new();
        if self.backend.is_some() {
            let endpoint = format!("http://{}/v1/traces", backend::ADDRESS);
            text += &format!("[forward]\nendpoint = {endpoint:?}\nprotocol = \"http\"\n");
        }
        if self.has_archive {
            let url = format!("file://{}", self.archive(node).display());
            text += &format!("[archive]\nurl = {url:?}\nfile_age = \"2s\"\n");
        }
        text
    }

    pub(super) fn check_exports(&self) {
        if let Some(backend) = &self.backend {
            self.require_export("forwarded, unless the backend refuses them", || {
                let mut traces = self.traces.lock().to_export();
                traces.retain(|trace| backend::is_refused(*trace));
                &traces | &self.forwarded(backend)
            });
            backend.accept_all(true);
            // The pause before a refused trace is sent again can be as long as the recovery time.
            let promised = self.traces.lock().to_export();
            let _ = self.world.try_for(|| {
                let is_done = promised.is_subset(&self.forwarded(backend));
                is_done.then_some(()).ok_or_else(String::new)
            });
            self.require_export("forwarded or kept as refused", || self.forwarded(backend));
            backend.accept_all(false);
        }
        if self.has_archive {
            self.require_export("archived", || self.archived());
        }
    }

    fn require_export(&self, how: &str, exported: impl Fn() -> BTreeSet<TraceNumber>) {
        let promised = self.traces.lock().to_export();
        let what = format!("all sealed traces are {how}");
        self.world.eventually(Check::Durability, &what, || {
            let missing = &promised - &exported();
            missing.first().map_or(Ok(()), |first| {
                let (count, all, first) = (missing.len(), promised.len(), hex(*first));
                Err(format!("{count} of {all} are missing, such as {first}"))
            })
        });
        if !promised.is_empty() {
            self.world.count("operations", &format!("checks: {what}"));
        }
    }

    /// The files below a directory of each node, including the nodes that have been removed.
    fn files_of_all(&self, directory: impl Fn(Node) -> PathBuf) -> Vec<PathBuf> {
        let nodes = 0..self.world.state().machines.len();
        nodes
            .flat_map(|node| files_below(&directory(node)))
            .collect()
    }

    fn forwarded(&self, backend: &Backend) -> BTreeSet<TraceNumber> {
        let mut traces = backend.accepted();
        for path in self.files_of_all(|node| self.world.data(node).join("forward/refused")) {
            // A crash may tear a file. Its trace is then still in the queue.
            let message = fs::read(path).unwrap_or_default();
            traces.extend(backend::traces_in(&message).unwrap_or_default());
        }
        traces
    }

    fn archived(&self) -> BTreeSet<TraceNumber> {
        let mut paths = self.files_of_all(|node| self.archive(node));
        paths.retain(|path| path.extension().is_some_and(|it| it == "parquet"));
        let read = |path: PathBuf| {
            traces_in_parquet(&path).unwrap_or_else(|error| {
                let finding = format!("{} is not complete: {error}", path.display());
                self.world.fail(Check::Durability, &finding)
            })
        };
        paths.into_iter().flat_map(read).collect()
    }
}

fn traces_in_parquet(path: &Path) -> Result<Vec<TraceNumber>, Box<dyn Error>> {
    let rows = SerializedFileReader::new(File::open(path)?)?.into_iter();
    let column = parse_message_type(TRACE_ID_COLUMN)?;
    let rows = rows.project(Some(column))?;
    rows.map(|row| Ok(TraceNumber::from_str_radix(row?.get_string(0)?, 16)?))
        .collect()
}
