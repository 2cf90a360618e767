//! The command line.

use crate::DEPLOYMENTS;
use crate::faults::Kind;
use crate::features::Feature;
use crate::real_time;
use clap::builder::PossibleValuesParser;
use clap::{Parser, ValueEnum};
use std::path::PathBuf;

/// Runs the real programs in the simulation, with the workloads, procedures and faults that each seed draws.
///
/// Exits with 1 if a run has failed, with 2 if QUORATE_IGNORE_SYNC names no sync of any run, and with 3 if more than a tenth
/// of the runs are inconclusive. A seed is valid for one build and one choice of kinds of faults.
#[derive(Debug, Parser)]
#[command(name = "quorate-search")]
pub(crate) struct Options {
    /// The deployments on which each seed runs; all by default.
    #[arg(value_parser = PossibleValuesParser::new(DEPLOYMENTS.iter().map(|(name, _)| name)))]
    deployments: Vec<String>,
    /// The first seed; a random one by default.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// The number of seeds; 1 with --seed or --real-time, and otherwise 10.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Begins new runs for so many minutes.
    #[arg(long, conflicts_with = "seeds", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) minutes: Option<u32>,
    /// The number of runs at a time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) jobs: u16,
    /// Switches kinds of faults off.
    #[arg(
        long,
        value_name = "KINDS",
        value_delimiter = ',',
        hide_possible_values = true
    )]
    without: Vec<Kind>,
    /// Injects only these kinds of faults; all by default.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Gives every seed these features and no others; by default, each seed draws a few or none.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    features: Vec<Feature>,
    /// Gives no seed any feature.
    #[arg(long, conflicts_with = "features")]
    no_features: bool,
    /// Gives settings these values, such as `consensus=zab`. A run's first line shows its settings.
    #[arg(long, value_name = "NAME=VALUE", value_delimiter = ',')]
    pub(crate) set: Vec<String>,
    /// Plays these rounds instead of drawn ones. Each is a procedure, `none` or `audit`, which a colon and a kind of fault may follow.
    #[arg(long, value_name = "ROUNDS", value_delimiter = ',')]
    pub(crate) plan: Vec<String>,
    /// Runs members or collectors on the real kernel, and begins new rounds for so many minutes. Needs root.
    #[arg(
        long,
        value_name = "MINUTES",
        requires = "deployments",
        conflicts_with = "without_each_sync"
    )]
    pub(crate) real_time: Option<u32>,
    /// Injects only the faults with these numbers in the seed's plan; 0 for none.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', requires = "seed")]
    pub(crate) keep: Option<Vec<u32>>,
    /// The most runs that are spent on shortening the faults of a failure; 0 skips that.
    #[arg(long, value_name = "RUNS", default_value_t = 20)]
    pub(crate) shorten: usize,
    /// Continues after a failure.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Runs the seeds again without each sync that they have made, and prints which removals are found.
    #[arg(long)]
    pub(crate) without_each_sync: bool,
    /// The directory of the programs; by default that of this one. The variable QUORATE_BIN replaces `quorate`.
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) programs: Option<PathBuf>,
}

impl Options {
    pub(crate) fn deployments(&self) -> Vec<&'static str> {
        let names = DEPLOYMENTS.iter().map(|(name, _)| *name);
        let is_named = |name: &&str| self.deployments.iter().any(|it| it == name);
        let selected = names.filter(|name| self.deployments.is_empty() || is_named(name));
        selected.collect()
    }

    /// The number of seeds, unless the time limits it.
    pub(crate) fn seeds(&self) -> Option<u64> {
        let is_single = self.seed.is_some() || self.real_time.is_some();
        let default = if is_single { 1 } else { 10 };
        self.minutes
            .is_none()
            .then(|| self.seeds.unwrap_or(default))
    }

    /// The kinds of faults that are switched on.
    pub(crate) fn kinds(&self) -> Vec<Kind> {
        let kinds = Kind::value_variants().iter().copied();
        let kinds = kinds.filter(|kind| self.only.is_empty() || self.only.contains(kind));
        let kinds =
            kinds.filter(|kind| self.real_time.is_none() || real_time::KINDS.contains(kind));
        kinds.filter(|kind| !self.without.contains(kind)).collect()
    }

    /// The features of every seed, unless the seeds draw them.
    pub(crate) fn features(&self) -> Option<&[Feature]> {
        (self.no_features || !self.features.is_empty()).then_some(&self.features)
    }

    /// The arguments that select one run, with the faults in `keep`.
    pub(crate) fn of_run(&self, deployment: &str, seed: u64, keep: Option<&[u32]>) -> Vec<String> {
        let mut arguments = vec![deployment.to_owned(), "--seed".to_owned(), seed.to_string()];
        let lists = [("--without", &self.without), ("--only", &self.only)];
        for (option, kinds) in lists.into_iter().filter(|(_, kinds)| !kinds.is_empty()) {
            arguments.extend([option.to_owned(), list(kinds)]);
        }
        match self.features() {
            None => {}
            Some([]) => arguments.push("--no-features".to_owned()),
            Some(features) => arguments.extend(["--features".to_owned(), list(features)]),
        }
        let lists = [("--set", &self.set), ("--plan", &self.plan)];
        for (option, items) in lists.into_iter().filter(|(_, items)| !items.is_empty()) {
            arguments.extend([option.to_owned(), list(items)]);
        }
        if let Some(minutes) = self.real_time {
            arguments.extend(["--real-time".to_owned(), minutes.to_string()]);
        }
        if let Some(keep) = keep {
            arguments.extend([
                "--keep".to_owned(),
                list(if keep.is_empty() { &[0] } else { keep }),
            ]);
        }
        if let Some(programs) = &self.programs {
            arguments.extend(["--programs".to_owned(), programs.display().to_string()]);
        }
        arguments
    }
}

fn list(items: &[impl ToString]) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Options {
        Options::parse_from(
            ["quorate-search"]
                .into_iter()
                .chain(line.split_whitespace()),
        )
    }

    #[test]
    fn options_switch_kinds_on_and_off() {
        assert_eq!(parse("").kinds(), Kind::value_variants());
        let kinds = parse("--only cut,kill,damage --without kill").kinds();
        assert_eq!(kinds, [Kind::Damage, Kind::Cut]);
    }

    #[test]
    fn replay_has_the_same_kinds_and_one_seed() {
        let options = parse("--minutes 5 --only damage,cut,stuck-disk --without cut");
        let replay = parse(&options.of_run("members", 7, Some(&[2, 5])).join(" "));
        assert_eq!(replay.kinds(), options.kinds());
        assert_eq!(replay.deployments(), ["members"]);
        assert_eq!((replay.seed, replay.seeds()), (Some(7), Some(1)));
        assert_eq!(replay.keep, Some(vec![2, 5]));
    }

    #[test]
    fn replay_has_the_same_features() {
        let both = [Feature::BulkLoad, Feature::Archive];
        for (line, expected) in [
            ("", None),
            ("--no-features", Some(&[][..])),
            ("--features bulk-load,archive", Some(&both[..])),
        ] {
            let replay = parse(&parse(line).of_run("members", 7, None).join(" "));
            assert_eq!(replay.features(), expected);
        }
    }
}
