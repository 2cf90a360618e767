//! The demo of Quorate's own spans: three members export to a collector, and one write meets an election.

use std::env;
use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate::spans::{TARGET, TraceContext};
use quorate_kv::Client;
use quorate_otlp::{Export, Options};
use quorate_tool_support::{Failure, Outcome};
use quorate_trace::wire::{Span, SpanKind, StatusCode};
use quorate_trace::{SpanId, TraceId};
use quorate_trace_client::Collector;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;
use tracing::{Dispatch, Instrument, Level};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

use crate::members::{Members, reserve_addresses};
use crate::process::Process;
use crate::{STEP_TIMEOUT, Story, kv, millis};

const POLL: Duration = Duration::from_millis(100);

/// A collector in the members' directory.
struct Backend {
    process: Process,
    grpc: String,
    query: String,
    client: Collector,
}

pub(super) async fn tell(
    story: &Story,
    mut members: Members,
    keep: bool,
) -> Result<Outcome, Failure> {
    if env::vars_os().any(|(name, _)| is_of_opentelemetry(&name)) {
        drop(members);
        return Err(Failure::local("restarting without the OTEL_ variables")(
            restart_without_variables(),
        ));
    }
    let backend = Backend::start(story, &members).await?;
    let told = acts(story, &mut members, &backend).await;
    told.map_err(|failure| members.explain(failure))?;
    if keep {
        story.line("the members and the collector continue to run")?;
        let talk = format!(
            "export QUORATE_COLLECTOR={}\nquorate trace search --service quorate\nkill {}    # ends the collector",
            backend.query,
            backend.process.0.id()
        );
        // Its drop would kill it.
        std::mem::forget(backend.process);
        return print(&format!("\n{}", members.keep(&talk))).map(|()| Outcome::Holds);
    }
    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        print("The addresses work until you press Ctrl-C.")?;
        std::future::pending::<()>().await;
    }
    let dir = members.dir().display().to_string();
    drop((backend, members));
    story.line(format_args!(
        "all processes are stopped, {dir} is removed. With --keep, the addresses continue to work"
    ))?;
    Ok(Outcome::Holds)
}

fn is_of_opentelemetry(variable: &OsStr) -> bool {
    variable.as_encoded_bytes().starts_with(b"OTEL_")
}

/// The user's settings are meant for another backend. The SDK reads them itself, and a process with threads cannot safely
/// remove variables, so this one replaces itself.
fn restart_without_variables() -> io::Error {
    let others = env::vars_os().filter(|(name, _)| !is_of_opentelemetry(name));
    let mut arguments = env::args_os();
    match env::current_exe() {
        Ok(program) => Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .env_clear()
            .envs(others)
            .exec(),
        Err(error) => error,
    }
}

async fn acts(story: &Story, members: &mut Members, backend: &Backend) -> Result<(), Failure> {
    members.variables = vec![
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", backend.grpc.clone()),
        ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc".to_owned()),
        ("OTEL_BSP_SCHEDULE_DELAY", "100".to_owned()),
    ];
    let leader = kv::founding(story, members).await?;
    let client = kv::client(members)?;
    // The first write opens a session.
    client.put("greeting", "hello").await?;

    let usual = put(&client, backend).await?;
    story.line("a client writes, and passes the context of its span on:")?;
    backend.show(usual).await?;

    members.kill(leader.id)?;
    story.line(format_args!(
        "kill -9 of member {}, the leader; the client writes again",
        leader.id
    ))?;
    let delayed = put(&client, backend).await?;
    let next = members.leader_after(leader.term, STEP_TIMEOUT).await?;
    story.line(format_args!(
        "member {} is elected, and the write is answered:",
        next.id
    ))?;
    backend.show(delayed).await?;
    print(&format!(
        "The trace of the write that met the election: {}/trace/{delayed}",
        backend.query
    ))?;
    print(&format!(
        "The elections have traces of their own: {}/search?service=quorate&operation=election",
        backend.query
    ))
}

/// Writes in a span of this process, and returns its trace once the client's spans are exported.
async fn put(client: &Client, backend: &Backend) -> Result<TraceId, Failure> {
    let mut options = Options::new("demo");
    (options.grpc_endpoint, options.sampled_share) = (Some(backend.grpc.clone()), Some(1.0));
    let export = Export::start(options).map_err(|error| Failure::fault(error.to_string()))?;
    let only_ours = Targets::new().with_target(TARGET, Level::DEBUG);
    let subscriber = Registry::default().with(export.layer()).with(only_ours);
    let traced = async {
        let span = tracing::debug_span!(target: TARGET, "put");
        let context = TraceContext::of(&span);
        client
            .put("greeting", "hello again")
            .instrument(span)
            .await?;
        let trace = context.and_then(|it| it.traceparent.split('-').nth(1)?.parse().ok());
        trace.ok_or_else(|| Failure::fault("the client's span has no trace id".to_owned()))
    };
    traced.with_subscriber(Dispatch::new(subscriber)).await
}

impl Backend {
    async fn start(story: &Story, members: &Members) -> Result<Self, Failure> {
        let addresses = reserve_addresses(3)?;
        let (grpc, http, query) = (&addresses[0], &addresses[1], &addresses[2]);
        // `quorate replay` takes each TOML file in the members' directory for the configuration of a member.
        let dir = members.dir().join("collector");
        std::fs::create_dir(&dir).map_err(Failure::local(format!("creating {}", dir.display())))?;
        let [data, config, log] =
            ["data", "collector.toml", "collector.log"].map(|name| dir.join(name));
        let data = toml::Value::from(data.to_string_lossy().into_owned());
        let text = format!(
            "[data]\ndir = {data}\n\n[listen]\ngrpc = {grpc:?}\nhttp = {http:?}\nquery = {query:?}\n\n[assembly]\nquiet = \"2s\"\n"
        );
        std::fs::write(&config, text)
            .map_err(Failure::local(format!("writing {}", config.display())))?;
        let process = Process::run("collector", 0, &config, &log, &[])?;
        let (grpc, query) = (format!("http://{grpc}"), format!("http://{query}"));
        let address = query
            .parse()
            .map_err(|_| Failure::fault(format!("{query} is no URL")))?;
        let client = Collector::new(&address, &Default::default()).await;
        let client = client.map_err(|error| Failure::Cluster(error.to_string()))?;
        let began = Instant::now();
        while let Err(error) = client.search("limit=1").await {
            if began.elapsed() > STEP_TIMEOUT {
                return Err(Failure::Cluster(format!(
                    "the collector did not start: {error}"
                )));
            }
            sleep(POLL).await;
        }
        story.line(format_args!(
            "a collector starts: process {}, traces at {query}",
            process.0.id()
        ))?;
        Ok(Backend {
            process,
            grpc,
            query,
            client,
        })
    }

    /// Prints a trace, once the spans of the client and of the leader have arrived.
    async fn show(&self, trace: TraceId) -> Result<(), Failure> {
        let began = Instant::now();
        while began.elapsed() < STEP_TIMEOUT {
            let batch = self.client.spans(trace).await.ok().flatten();
            let spans = Vec::from_iter(batch.iter().flat_map(|batch| batch.spans()));
            let mut text = String::new();
            if let Some(root) = spans.iter().find(|span| span.parent.is_none()) {
                draw(&spans, root, root.start, 0, &mut text);
            }
            if text.contains("apply") {
                return print(&format!("\n{:>10} {:>10}\n{text}", "begins", "takes"));
            }
            sleep(POLL).await;
        }
        Err(Failure::Cluster(format!(
            "the collector has not received the whole trace {trace}"
        )))
    }
}

/// Appends a line for `span`, and those of its children. Failed calls come first, and share one line.
fn draw(spans: &[Span<'_>], span: &Span<'_>, begin: u64, depth: usize, text: &mut String) {
    let line = |start: u64, end: u64, depth: usize, what: String| {
        let [start, time] = [start.saturating_sub(begin), end.saturating_sub(start)]
            .map(|it| millis(Duration::from_nanos(it)));
        format!("{start:>10} {time:>10}  {}{what}\n", "  ".repeat(depth))
    };
    *text += &line(
        span.start,
        span.end,
        depth,
        format!("{} ({})", span.name, span.service),
    );
    let mut children = children(spans, span.span_id);
    let has_failed =
        |span: &&Span<'_>| span.kind == SpanKind::Client && span.status == StatusCode::Error;
    // A wait that starts between two failed calls must not split their line.
    children.sort_by_key(|span| (!has_failed(span), span.start));
    for run in children.chunk_by(|one, next| has_failed(one) && has_failed(next)) {
        match run {
            [only] if !has_failed(only) => draw(spans, only, begin, depth + 1, text),
            _ => {
                let what = format!("calls that have found no leader: {}", run.len());
                *text += &line(run[0].start, run[run.len() - 1].end, depth + 1, what);
            }
        }
    }
}

/// The children of `parent`, in the order of their beginning.
fn children<'a, 's>(spans: &'a [Span<'s>], parent: SpanId) -> Vec<&'a Span<'s>> {
    let mut children = Vec::from_iter(spans.iter().filter(|span| span.parent == Some(parent)));
    children.sort_unstable_by_key(|span| span.start);
    children
}

fn print(text: &str) -> Result<(), Failure> {
    writeln!(io::stdout(), "{text}").map_err(Failure::local("writing to standard output"))
}

#[cfg(test)]
mod tests {
    use quorate_trace::json::otlp_from_json;
    use quorate_trace::wire::Batch;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_wait_between_failed_calls_does_not_split_their_line() {
        // The name, and OTLP's numbers for the kind and the status.
        let rows = [
            ("put", 1, 0),
            ("call", 3, 2),
            ("wait", 1, 0),
            ("call", 3, 2),
            ("call", 3, 0),
        ];
        let spans = Vec::from_iter((1..).zip(rows).map(|(id, (name, kind, code))| {
            json!({"traceId": "1".repeat(32), "spanId": format!("{id:016x}"), "name": name,
                "parentSpanId": if id == 1 { "" } else { "0000000000000001" }, "kind": kind,
                "status": {"code": code}, "startTimeUnixNano": id, "endTimeUnixNano": id + 1})
        }));
        let trace = json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]});
        let otlp = otlp_from_json(trace.to_string().as_bytes()).unwrap();
        let batch = Batch::scan(otlp, &Default::default()).unwrap();
        let (spans, mut text) = (Vec::from_iter(batch.spans()), String::new());
        draw(&spans, &spans[0], 0, 0, &mut text);
        let expected = ["put (", "no leader: 2", "wait (", "call ("];
        assert_eq!(text.lines().count(), expected.len(), "{text}");
        for (line, part) in text.lines().zip(expected) {
            assert!(line.contains(part), "{text}");
        }
    }
}
