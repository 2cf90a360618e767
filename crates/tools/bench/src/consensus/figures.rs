//! The figures of a comparison of protocols: medians over the rounds, and their table.

use std::fmt::Write;
use std::time::Duration;

use quorate_demo::Counters;
use serde::Serialize;

use super::ConsensusArgs;
use crate::Requests;
use crate::report::Level;

/// The figures of one protocol at one number of clients. Costs are per command, for all members together.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Figures {
    pub(super) clients: u16,
    pub(super) commands_per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) cpu_us_per_command: Option<f64>,
    pub(super) messages_per_command: Option<f64>,
    pub(super) syncs_per_command: Option<f64>,
    pub(super) errors: u64,
}

impl Figures {
    /// `counters` are those before and after the measurement.
    pub(super) fn new(level: &Level, counters: Option<(Counters, Counters)>) -> Self {
        let per_command = |count: fn(Counters) -> u64| {
            let (before, after) = counters.filter(|_| level.puts > 0)?;
            Some(count(after).saturating_sub(count(before)) as f64 / level.puts as f64)
        };
        Figures {
            clients: level.clients,
            commands_per_second: level.puts_per_second,
            p50_ms: level.p50_ms,
            p99_ms: level.p99_ms,
            cpu_us_per_command: level
                .members_cpu_seconds_per_10000_puts
                .map(|seconds| seconds * 100.0),
            messages_per_command: per_command(|counters| counters.messages),
            syncs_per_command: per_command(|counters| counters.syncs),
            errors: level.errors,
        }
    }

    /// The median of each figure, and the sum of the errors.
    fn combined(rounds: &[&Figures]) -> Self {
        let of = |figure: fn(&Figures) -> Option<f64>| {
            median(rounds.iter().filter_map(|round| figure(round)))
        };
        Figures {
            clients: rounds.first().map_or(0, |round| round.clients),
            commands_per_second: of(|it| Some(it.commands_per_second)).unwrap_or_default(),
            p50_ms: of(|it| Some(it.p50_ms)).unwrap_or_default(),
            p99_ms: of(|it| Some(it.p99_ms)).unwrap_or_default(),
            cpu_us_per_command: of(|it| it.cpu_us_per_command),
            messages_per_command: of(|it| it.messages_per_command),
            syncs_per_command: of(|it| it.syncs_per_command),
            errors: rounds.iter().map(|round| round.errors).sum(),
        }
    }
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.len().checked_sub(1)? / 2, values.len() / 2);
    Some(values[low].midpoint(values[high]))
}

/// All measurements of one protocol.
pub(super) struct Samples {
    name: &'static str,
    /// For each round, the figures for each number of clients.
    pub(super) rounds: Vec<Vec<Figures>>,
    pub(super) outages: Vec<Duration>,
}

impl Samples {
    pub(super) fn new(name: &'static str) -> Self {
        Samples {
            name,
            rounds: Vec::new(),
            outages: Vec::new(),
        }
    }
}

/// The result of one protocol, or of etcd.
#[derive(Debug, Serialize)]
pub(super) struct Series {
    pub(super) protocol: &'static str,
    pub(super) levels: Vec<Figures>,
    /// The time without service after each kill of the leader, in ascending order.
    pub(super) outages_ms: Vec<f64>,
    pub(super) median_outage_ms: Option<f64>,
}

impl From<Samples> for Series {
    fn from(mut samples: Samples) -> Self {
        let level = |number: usize| {
            let rounds: Vec<_> = samples
                .rounds
                .iter()
                .map(|levels| &levels[number])
                .collect();
            Figures::combined(&rounds)
        };
        let levels = (0..samples.rounds.first().map_or(0, Vec::len))
            .map(level)
            .collect();
        samples.outages.sort_unstable();
        let outages_ms: Vec<f64> = samples
            .outages
            .iter()
            .map(|outage| outage.as_secs_f64() * 1e3)
            .collect();
        Series {
            protocol: samples.name,
            levels,
            median_outage_ms: median(outages_ms.iter().copied()),
            outages_ms,
        }
    }
}

/// The whole report, with the options that it was measured under.
#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    #[serde(flatten)]
    pub(super) requests: Requests,
    pub(super) rounds: u16,
    pub(super) keys: u64,
    pub(super) value_bytes: u32,
    /// The cores that the members and the clients shared.
    pub(super) cores: usize,
    pub(super) protocols: Vec<Series>,
}

/// The names of the columns; single words, so that a script can split a row at white space.
pub(super) const COLUMNS: [&str; 10] = [
    "protocol",
    "clients",
    "commands/s",
    "vs_first",
    "p50_ms",
    "p99_ms",
    "cpu_us",
    "messages",
    "syncs",
    "errors",
];

impl Comparison {
    pub(super) fn new(args: &ConsensusArgs, samples: Vec<Samples>) -> Self {
        Comparison {
            requests: args.requests,
            rounds: args.rounds,
            keys: args.shape.keys,
            value_bytes: args.shape.value_bytes,
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            protocols: samples.into_iter().map(Series::from).collect(),
        }
    }

    pub(super) fn has_errors(&self) -> bool {
        let mut levels = self.protocols.iter().flat_map(|series| &series.levels);
        levels.any(|level| level.errors > 0)
    }

    /// The cells under [`COLUMNS`], grouped by the number of clients.
    pub(super) fn rows(&self) -> Vec<[String; 10]> {
        let optional = |figure: Option<f64>, digits: usize| {
            figure.map_or("-".to_owned(), |it| format!("{it:.digits$}"))
        };
        let firsts = self
            .protocols
            .iter()
            .take(1)
            .flat_map(|series| &series.levels);
        let rows = firsts.enumerate().flat_map(|(number, first)| {
            self.protocols.iter().map(move |series| {
                let level = &series.levels[number];
                let ratio = level.commands_per_second / first.commands_per_second;
                [
                    series.protocol.to_owned(),
                    level.clients.to_string(),
                    format!("{:.0}", level.commands_per_second),
                    optional(Some(ratio).filter(|ratio| ratio.is_finite()), 2),
                    format!("{:.3}", level.p50_ms),
                    format!("{:.3}", level.p99_ms),
                    optional(level.cpu_us_per_command, 1),
                    optional(level.messages_per_command, 3),
                    optional(level.syncs_per_command, 3),
                    level.errors.to_string(),
                ]
            })
        });
        rows.collect()
    }

    /// The report for a terminal.
    pub(super) fn table(&self) -> String {
        let mut text = String::new();
        for [name, cells @ ..] in [COLUMNS.map(String::from)].into_iter().chain(self.rows()) {
            let _ = writeln!(
                text,
                "{name:<11}{}",
                cells.map(|cell| format!("{cell:>11}")).concat()
            );
        }
        let mut heading = "\ntime without service after the leader is killed\n";
        for series in &self.protocols {
            let (name, all) = (series.protocol, &series.outages_ms);
            if let Some(median) = series.median_outage_ms {
                let (least, most, kills) = (all[0], all[all.len() - 1], all.len());
                let _ = writeln!(
                    text,
                    "{heading}{name:<11}{median:>8.0} ms  (median of {kills}, from {least:.0} to {most:.0})"
                );
                heading = "";
            }
        }
        text
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Raft in three rounds and etcd in one, at 1 and 64 clients.
    pub(in crate::consensus) fn example() -> Comparison {
        let round = |rate: f64, messages| {
            let level = |clients: u16| Figures {
                clients,
                commands_per_second: rate * f64::from(clients),
                p50_ms: 1.0,
                p99_ms: 2.0,
                messages_per_command: messages,
                ..Figures::default()
            };
            vec![level(1), level(64)]
        };
        let raft = Samples {
            name: "raft",
            rounds: [900.0, 100.0, 200.0]
                .map(|rate| round(rate, Some(4.0)))
                .into(),
            outages: [1400, 1000].map(Duration::from_millis).into(),
        };
        let mut etcd = Samples::new("etcd");
        etcd.rounds.push(round(50.0, None));
        Comparison {
            requests: Requests::default(),
            rounds: 3,
            keys: 10,
            value_bytes: 8,
            cores: 2,
            protocols: vec![raft.into(), etcd.into()],
        }
    }

    #[test]
    fn the_table_has_medians_and_marks_missing_figures() {
        let table = example().table();
        let lines: Vec<String> = table
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert_eq!(lines[1], "raft 1 200 1.00 1.000 2.000 - 4.000 - 0");
        assert_eq!(lines[4], "etcd 64 3200 0.25 1.000 2.000 - - - 0");
        assert_eq!(
            lines[7..],
            ["raft 1200 ms (median of 2, from 1000 to 1400)"]
        );
    }
}
