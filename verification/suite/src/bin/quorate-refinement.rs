//! Compares protocols in Rust with their specifications, and prints the counts or the first disagreement.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use quorate_refinement::{Report, Source, Tlc, run};
use quorate_suite::PROTOCOLS;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const HELP: &str = "\
Usage: quorate-refinement [--graph FILE] [CONFIGURATION | PROTOCOL]...

Compares the graph of a protocol in Rust with the one that TLC finds for its specification, within the bounds
of each configuration: specs/PROTOCOL/CONFIGURATION.cfg, such as MCRaftRefine (the default). The name of a
protocol stands for its configurations in CI. Run it from the root of the repository.

  --graph FILE   the graph of the one configuration that is named, which TLC wrote before with
                 `-dump dot,actionlabels FILE`, instead of running TLC

Exit status 0 if the graphs are the same, 1 if not, 2 if they cannot be compared.

Environment: TLC_JAR (default: target/tlc/tla2tools.jar, where specs/check puts it), TLC_HEAP (default 2g),
TLC_WORKERS (default: one per core).";

/// More than that and the Rust model is not what the specification bounds.
const STATES_MAX: usize = 4_000_000;
const TLC_TIMEOUT: Duration = Duration::from_secs(3600);

fn main() -> ExitCode {
    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    let source = match arguments.first().map(String::as_str) {
        Some("--graph") if arguments.len() == 3 => {
            let file = arguments.drain(..2).next_back();
            Source::File(file.unwrap_or_default().into())
        }
        Some("--help" | "-h") => {
            println!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Some(option) if option.starts_with('-') => {
            eprintln!("{HELP}");
            return ExitCode::from(2);
        }
        _ => Source::Tlc(tlc()),
    };
    if arguments.is_empty() {
        arguments.push("MCRaftRefine".to_owned());
    }
    let mut same = true;
    let compared = PROTOCOLS.iter().filter_map(|protocol| protocol.refinement);
    let compared: Vec<_> = compared.collect();
    for configuration in arguments.iter().flat_map(|name| configurations(name)) {
        let begin = Instant::now();
        match run(
            &compared,
            "specs".as_ref(),
            configuration,
            &source,
            STATES_MAX,
        ) {
            Ok(report) => {
                println!("{configuration}\n{report}{}", verdict(&report));
                println!("{:.0} s in all\n", begin.elapsed().as_secs_f64());
                same &= report.covers();
            }
            Err(error) => {
                eprintln!("{configuration}: {error}");
                return ExitCode::from(2);
            }
        }
    }
    ExitCode::from(u8::from(!same))
}

/// The configurations that a name on the command line stands for.
fn configurations(name: &str) -> Vec<&str> {
    let protocol = PROTOCOLS.iter().find(|protocol| protocol.name == name);
    let compared = protocol.and_then(|protocol| protocol.refinement);
    compared.map_or(vec![name], |compared| compared.ci.to_vec())
}

fn verdict(report: &Report) -> &'static str {
    if report.covers() {
        "the Rust code and the specification take exactly the same steps"
    } else if report.refines() {
        "the specification allows every step of the Rust code, but has steps that the code never takes"
    } else {
        "the Rust code takes a step that the specification does not allow"
    }
}

fn tlc() -> Tlc {
    let variable = |name| std::env::var(name).ok();
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    Tlc {
        jar: PathBuf::from(
            variable("TLC_JAR").unwrap_or_else(|| "target/tlc/tla2tools.jar".to_owned()),
        ),
        heap: variable("TLC_HEAP").unwrap_or_else(|| "2g".to_owned()),
        workers: variable("TLC_WORKERS")
            .and_then(|workers| workers.parse().ok())
            .unwrap_or(cores),
        timeout: TLC_TIMEOUT,
    }
}
