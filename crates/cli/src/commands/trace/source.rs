//! The sources of traces: files, or a running collector.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use http::Uri;
use quorate_access::parse_secret_toml;
use quorate_analysis::{History, Patterns, linked_traces, remove_unfinished_copies, times};
use quorate_client::Credentials;
use quorate_tool_support::{Failure, Outcome, TlsArgs};
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Span};
use quorate_trace_client::report::Report;
use quorate_trace_client::{Collector, Error, FORMATS, TraceFile};

use super::print::plain;

/// Traces that a search for root causes follows links to.
const LINKED_MAX: usize = 8;

/// Which traces, and where they are.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Trace ids; for a file, all its traces by default.
    #[arg(value_name = "TRACE", value_parser = parse_trace_id)]
    pub(super) ids: Vec<TraceId>,

    #[command(flatten)]
    pub(super) place: Place,
}

/// Where traces are.
#[derive(Debug, Args)]
pub(super) struct Place {
    /// Read a file of OTLP (protobuf or JSON), or one saved from Jaeger, Tempo or Zipkin; - is standard input. May repeat.
    #[arg(short, long = "file", value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,

    /// The collector to query if no file is given.
    #[arg(
        long,
        value_name = "URL",
        env = "QUORATE_COLLECTOR",
        default_value = "http://127.0.0.1:16686"
    )]
    pub(super) from: Uri,

    #[command(flatten)]
    pub(super) tls: TlsArgs,
}

/// Options that define faults.
#[derive(Debug, Default, Args)]
pub(super) struct PatternArgs {
    /// Fault patterns for traces in files, in TOML as under `analysis` of the collector's configuration.
    #[arg(long, value_name = "FILE", requires = "files")]
    patterns: Option<PathBuf>,
}

/// Identifiers of 64 bits, as some of Jaeger's clients make them, have zeros before them in OTLP. Some logs have dashes in
/// them.
fn parse_trace_id(text: &str) -> Result<TraceId, String> {
    let digits = text.replace('-', "");
    let id = format!("{digits:0>32}").parse();
    id.map_err(|error: quorate_trace::InvalidId| error.to_string())
}

impl PatternArgs {
    fn read(&self) -> Result<Patterns, Failure> {
        let Some(path) = &self.patterns else {
            return Ok(Patterns::default());
        };
        let name = path.display();
        let text =
            quorate_process::text::read(path).map_err(Failure::local(format!("reading {name}")))?;
        parse_secret_toml(&text).map_err(|error| Failure::usage(format!("{name}: {error}")))
    }
}

/// The files of a [`Place`], read.
pub(super) struct Files(Vec<Batch>);

impl Files {
    pub(super) fn read(place: &Place) -> Result<Self, Failure> {
        Files::of(&place.files)
    }

    pub(super) fn of(paths: &[PathBuf]) -> Result<Self, Failure> {
        let batches = paths.iter().map(|path| read_file(path));
        batches.collect::<Result<_, _>>().map(Files)
    }

    /// The spans of each trace, in the order of the files.
    pub(super) fn traces(&self) -> BTreeMap<TraceId, Vec<Span<'_>>> {
        let mut traces: BTreeMap<TraceId, Vec<Span<'_>>> = BTreeMap::new();
        for span in self.0.iter().flat_map(Batch::spans) {
            traces.entry(span.trace_id).or_default().push(span);
        }
        traces.values_mut().for_each(remove_unfinished_copies);
        traces
    }
}

impl Selection {
    /// Those of the selected traces that are in the files, by their begin if all are.
    pub(super) fn pick<'t, 'a>(
        &self,
        traces: &'t BTreeMap<TraceId, Vec<Span<'a>>>,
    ) -> Vec<&'t [Span<'a>]> {
        if self.ids.is_empty() {
            let mut all: Vec<&[Span<'a>]> = traces.values().map(Vec::as_slice).collect();
            all.sort_by_key(|spans| times::extent(*spans).map(|(begin, _)| begin));
            return all;
        }
        let found = self.ids.iter().filter_map(|id| traces.get(id));
        found.map(Vec::as_slice).collect()
    }

    /// Calls `each` with every selected trace and its report. A missing trace is reported, and makes the outcome
    /// [`Outcome::Refuted`].
    pub(super) async fn examine(
        &self,
        patterns: &PatternArgs,
        mut each: impl FnMut(&[Span<'_>], &Report) -> Result<(), Failure>,
    ) -> Result<Outcome, Failure> {
        if !self.place.files.is_empty() {
            return self.examine_files(patterns, each);
        }
        if self.ids.is_empty() {
            return Err(Failure::usage(
                "name a trace by its id, or a file with --file".into(),
            ));
        }
        let collector = self.place.collector().await?;
        let mut outcome = Outcome::Holds;
        for id in &self.ids {
            let Some((batch, report)) = collector.trace(*id).await.map_err(failure)? else {
                missing(*id);
                outcome = Outcome::Refuted;
                continue;
            };
            each(&batch.spans().collect::<Vec<_>>(), &report)?;
        }
        Ok(outcome)
    }

    fn examine_files(
        &self,
        patterns: &PatternArgs,
        mut each: impl FnMut(&[Span<'_>], &Report) -> Result<(), Failure>,
    ) -> Result<Outcome, Failure> {
        let patterns = patterns.read()?;
        let files = Files::read(&self.place)?;
        let traces = files.traces();
        let history = History::of_recording(traces.values().map(Vec::as_slice));
        for spans in self.pick(&traces) {
            let linked = linked_traces(spans, LINKED_MAX + 1);
            if linked.len() > LINKED_MAX {
                note!(
                    "quorate: root causes of {} were looked for in only the first {LINKED_MAX} linked traces",
                    spans[0].trace_id
                );
            }
            let linked = linked.iter().take(LINKED_MAX);
            let linked = linked.filter_map(|id| traces.get(id));
            let linked: Vec<&[Span<'_>]> = linked.map(Vec::as_slice).collect();
            let report = Report::analysed(spans, &linked, &patterns, &history)
                .map_err(|error| Failure::fault(format!("reading the analysis: {error}")))?;
            each(spans, &report)?;
        }
        let mut outcome = Outcome::Holds;
        for id in self.ids.iter().filter(|id| !traces.contains_key(id)) {
            missing(*id);
            outcome = Outcome::Refuted;
        }
        Ok(outcome)
    }
}

/// Tells of a trace that is not there.
pub(super) fn missing(id: TraceId) {
    note!("quorate: there is no trace {id}");
}

/// Reads a file; `-` is standard input. Damaged parts and invalid spans are reported and left out. A file of which
/// no span can be read is an error.
pub(super) fn read_file(path: &Path) -> Result<Batch, Failure> {
    let name = match path.to_str() {
        Some("-") => "standard input".to_owned(),
        _ => path.display().to_string(),
    };
    let content = match path.to_str() {
        Some("-") => {
            let mut content = Vec::new();
            io::stdin().read_to_end(&mut content).map(|_| content)
        }
        _ => std::fs::read(path),
    };
    let content = content.map_err(Failure::local(format!("reading {name}")))?;
    let TraceFile {
        batch, warnings, ..
    } = TraceFile::parse(content)
        .map_err(|why| Failure::usage(format!("{name}: {}", plain(&why.to_string()))))?;
    for warning in warnings {
        note!("quorate: {name}: {}", plain(&warning));
    }
    if batch.refused().total() > 0 {
        note!("quorate: {name}: spans were left out: {}", batch.refused());
    }
    if batch.is_empty() {
        let why = format!("{name} holds no spans that can be read; {FORMATS}");
        return Err(Failure::usage(why));
    }
    Ok(batch)
}

impl Place {
    pub(super) async fn collector(&self) -> Result<Collector, Failure> {
        let credentials = credentials_for(&self.from, &self.tls)?;
        let collector = Collector::new(&self.from, &credentials).await;
        collector.map_err(failure)
    }
}

/// The TLS options also come from the environment, where they may be meant for members. So they are read only for
/// `https://`.
pub(crate) fn credentials_for(address: &Uri, tls: &TlsArgs) -> Result<Credentials, Failure> {
    match address.scheme_str() {
        Some("https") => tls.credentials(),
        _ => Ok(Credentials::new(None, tls.token()?)),
    }
}

pub(crate) fn failure(error: Error) -> Failure {
    let message = plain(&error.to_string()).into_owned();
    match error {
        Error::MissingCa => Failure::usage(format!("--tls-ca is missing: {message}")),
        Error::Denied(_) | Error::Unavailable(_) => Failure::Cluster(message),
        _ => Failure::usage(message),
    }
}
