//! The data of the operations test: the traces that it sends, and the answers that they must get.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_cluster::{Slots, slot_of};
use quorate_tests::collector::Collector;
use quorate_tests::operations::{Deployment, Operator, Reading};
use quorate_tests::spans::{Span, TraceNumber, attribute, hex, request, span};
use quorate_trace::TraceId;
use serde_json::Value;

use super::Collectors;
use super::machines::{MACHINES, Machines};

/// The traces in a request.
const BATCH: TraceNumber = 6;

/// The traces that one reading asks for by their ids. The readings take turns, and each also searches all traces.
const READ_BY_ID: usize = 6;

/// The background load sends one trace at a time, with numbers from this one on.
const LOAD_FIRST: TraceNumber = 1 << 32;
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// In AP mode, every kind also passes through an outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data {
    /// A late span for some sealed traces.
    Amended,
    /// Traces without their roots. The earlier ones get their roots.
    Open,
    Sealed,
    SampledOut,
    /// Traces that wait in the export queues: in half of the rounds, the backend is paused until the circumstance ends.
    Queued,
}

pub(super) const ALL: [Data; 5] = [
    Data::Amended,
    Data::Open,
    Data::Sealed,
    Data::SampledOut,
    Data::Queued,
];

/// The test's record of a trace. The counts are of spans.
#[derive(Clone, Debug, Default)]
struct Trace {
    has_root: bool,
    is_dropped: bool,
    /// The acknowledged spans, and one that is being sent.
    sent: u64,
    /// The spans that a query by id must return. They exclude those that may still be in an outbox.
    promised: u64,
    /// The spans that a search has shown as sealed, and must show from now on.
    sealed: u64,
    /// The nodes whose outboxes may have spans of the trace.
    outboxes: Vec<usize>,
    exported: u64,
    /// Whether the trace may have been in an export queue that was lost.
    may_lack_export: bool,
}

/// An acknowledged trace of the background load, with the node that has it in an outbox.
type Acknowledged = (TraceNumber, Option<usize>);

pub(super) struct Traces {
    all: BTreeMap<TraceNumber, Trace>,
    next: TraceNumber,
    /// The trace that was last asked for by its id.
    last_read: TraceNumber,
    /// The load keeps this locked during each request, and ends when it is dropped.
    load: Arc<Mutex<Vec<Acknowledged>>>,
}

/// Span 1 is the root, and the parent of the others.
fn kept_span(trace: TraceNumber, number: u64) -> Span {
    let mut span = span(trace, number, u64::from(number > 1));
    span.attributes.push(attribute("keep", "yes"));
    span
}

/// Sends traces to the machines in turn, so that requests are under way during every step.
fn start_load(machines: &Machines, pause: Duration) -> Arc<Mutex<Vec<Acknowledged>>> {
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let target = |node: usize| {
        let url = format!("http://{}/v1/traces", machines[node].collector.http);
        (node, url, Arc::clone(&machines[node].is_ap))
    };
    let targets = Vec::from_iter((0..MACHINES).map(target));
    let weak = Arc::downgrade(&acknowledged);
    std::thread::spawn(move || {
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(LOAD_TIMEOUT));
        let agent: ureq::Agent = config.build().into();
        for (trace, (node, url, is_ap)) in (LOAD_FIRST..).zip(targets.iter().cycle()) {
            std::thread::sleep(pause);
            let Some(acknowledged) = weak.upgrade() else {
                return;
            };
            let mut acknowledged = acknowledged.lock();
            let was_ap = is_ap.load(Ordering::SeqCst);
            let post = agent.post(url).content_type("application/x-protobuf");
            if post
                .send(&request("load", vec![kept_span(trace, 1)])[..])
                .is_ok()
            {
                let has_outbox = was_ap || is_ap.load(Ordering::SeqCst);
                acknowledged.push((trace, has_outbox.then_some(*node)));
            }
        }
    });
    acknowledged
}

/// The number of spans of each sealed trace, and the whole answer without the traces.
fn search(
    collector: &Collector,
    verdict: &str,
) -> Result<(BTreeMap<TraceNumber, u64>, Value), String> {
    let found = collector.json(&format!("/api/quorate/search?limit=100000{verdict}"));
    let mut found = found.ok_or("a search has failed")?;
    let entry = |summary: &Value| {
        let trace = TraceNumber::from_str_radix(summary["traceId"].as_str().unwrap(), 16);
        (trace.unwrap(), summary["spans"].as_u64().unwrap())
    };
    let traces = found["traces"].take();
    Ok((
        traces.as_array().unwrap().iter().map(entry).collect(),
        found,
    ))
}

const SEALED: &str = "&verdict=complete";

/// The number of spans that a node returns for a trace, and whether the answer has a warning.
fn spans_by_id(collector: &Collector, trace: TraceNumber) -> Result<(u64, bool), String> {
    match collector.get(&format!("/api/quorate/traces/{}", hex(trace))) {
        Ok((404, _)) => Ok((0, false)),
        Ok((200, text)) => {
            let found: Value = serde_json::from_str(&text).unwrap();
            let spans = found["spans"].as_array().unwrap().len();
            Ok((spans as u64, !found["warnings"].is_null()))
        }
        other => Err(format!("trace {trace:x} is answered with {other:?}")),
    }
}

impl Traces {
    pub(super) fn new(machines: &Machines, load_pause: Duration) -> Self {
        Traces {
            all: BTreeMap::new(),
            next: 1,
            last_read: 0,
            load: start_load(machines, load_pause),
        }
    }

    fn new_numbers(&mut self) -> Range<TraceNumber> {
        self.next += BATCH;
        self.next - BATCH..self.next
    }

    fn acknowledge(&mut self, trace: TraceNumber, outbox: Option<usize>) {
        if let Some(trace) = self.all.get_mut(&trace) {
            trace.outboxes.extend(outbox);
            if trace.outboxes.is_empty() && !trace.is_dropped {
                trace.promised = trace.sent;
            }
        }
    }

    /// Records what the background load has had acknowledged. Waits for its present request.
    pub(super) fn collect(&mut self) {
        let acknowledged = std::mem::take(&mut *self.load.lock());
        for (number, outbox) in acknowledged {
            let trace = self.all.entry(number).or_default();
            (trace.has_root, trace.sent) = (true, 1);
            self.acknowledge(number, outbox);
        }
    }

    /// The manual admits that a lost disk loses its outbox and its export queues. The node must have ended.
    pub(super) fn admit_loss_of_queues(&mut self, node: usize) {
        self.collect();
        self.all.retain(|_, trace| !trace.outboxes.contains(&node));
        for trace in self.all.values_mut() {
            trace.may_lack_export |= trace.exported < trace.sent;
        }
    }

    /// Follows two data directories that have changed places. Both nodes must have ended.
    pub(super) fn exchange_outboxes(&mut self, one: usize, other: usize) {
        for node in self.all.values_mut().flat_map(|trace| &mut trace.outboxes) {
            if [one, other].contains(node) {
                *node = one + other - *node;
            }
        }
    }

    /// Gives up the traces of slots that a recovery has named as incomplete.
    pub(super) fn admit_loss_of_slots(&mut self, slots: Slots) {
        let slot = |number: &TraceNumber| slot_of(TraceId::new(number.to_be_bytes()).unwrap());
        self.all.retain(|number, _| !slots.contains(slot(number)));
    }

    /// Whether all recorded spans have left the outboxes, and all whole traces are sealed, and dropped or exported.
    pub(super) fn confirm(&mut self, machines: &Machines, node: usize) -> Result<(), String> {
        let collector = &machines[node].collector;
        let (sealed, _) = search(collector, SEALED)?;
        let (exported, _) = search(&machines.backend, "")?;
        for (&number, trace) in &mut self.all {
            if trace.is_dropped {
                if trace.sent > 0 && spans_by_id(collector, number)?.0 > 0 {
                    return Err(format!("trace {number:x} is not dropped"));
                }
                trace.sent = 0;
                continue;
            }
            let spans = match trace.has_root {
                true => sealed.get(&number).copied().unwrap_or(0),
                false if trace.promised == trace.sent => trace.sent,
                false => spans_by_id(collector, number)?.0,
            };
            if spans != trace.sent {
                let by_id = collector.json(&format!("/api/quorate/traces/{}", hex(number)));
                let by_id = by_id.unwrap_or_default();
                return Err(format!(
                    "trace {number:x} has {spans} spans: {trace:?}, {by_id}"
                ));
            }
            trace.promised = spans;
            trace.outboxes.clear();
            if trace.has_root {
                trace.sealed = spans;
                trace.exported = exported.get(&number).copied().unwrap_or(0);
                if trace.exported < spans && !trace.may_lack_export {
                    return Err(format!("trace {number:x} is not exported: {trace:?}"));
                }
            }
        }
        Ok(())
    }

    /// Searches all traces at a node, and asks it for some by their ids.
    pub(super) fn read(&mut self, machines: &Machines, node: usize) -> Reading {
        let judge = |finding: String, has_warning| match has_warning {
            true => Reading::Partial(format!("at node{node}, {finding}")),
            false => Reading::Wrong(format!("at node{node}, {finding}")),
        };
        let collector = &machines[node].collector;
        let (sealed, rest) = match search(collector, SEALED) {
            Ok(found) => found,
            Err(error) => return judge(error, true),
        };
        for (number, trace) in &self.all {
            let spans = sealed.get(number).copied().unwrap_or(0);
            let most = if trace.is_dropped { 0 } else { trace.sent };
            if spans < trace.sealed || spans > most {
                let finding =
                    format!("a search shows {spans} spans of trace {number:x}: {trace:?}, {rest}");
                return judge(finding, spans <= most && rest["complete"] == false);
            }
        }
        // Without enough nodes for new ledgers, nobody takes over the open traces of a node that is down.
        let up = machines.with_state(super::State::Up).len();
        let has_owners = up >= machines.copies.into();
        let in_turn = self.all.range(self.last_read + 1..).chain(&self.all);
        let readable =
            in_turn.filter(|(_, it)| it.promised > 0 && (has_owners || it.sealed == it.promised));
        let unsealed = self
            .all
            .iter()
            .filter(|(_, it)| has_owners && it.sealed < it.promised);
        let newest = Vec::from_iter(unsealed.rev().step_by(3).take(READ_BY_ID));
        for (&number, trace) in newest.into_iter().chain(readable.take(READ_BY_ID)) {
            self.last_read = number;
            let (spans, has_warning) = match spans_by_id(collector, number) {
                Ok(found) => found,
                Err(error) => return judge(error, true),
            };
            if !(trace.promised..=trace.sent).contains(&spans) {
                let finding = format!("trace {number:x} has {spans} spans: {trace:?}");
                return judge(finding, spans <= trace.sent && has_warning);
            }
        }
        Reading::Complete
    }
}

impl Collectors {
    /// Sends traces of one kind until a node acknowledges them.
    pub(super) fn write_traces(&mut self, data: Data) {
        let traces = &mut self.traces;
        let mut spans = Vec::new();
        for (&number, trace) in traces.all.range_mut(..LOAD_FIRST).rev() {
            let span = match data {
                Data::Amended if trace.sealed > 0 && spans.len() < BATCH as usize => trace.sent + 1,
                Data::Open if !trace.has_root => 1,
                _ => continue,
            };
            (trace.has_root, trace.sent) = (true, trace.sent + 1);
            spans.push((number, kept_span(number, span)));
        }
        for number in traces.new_numbers() {
            let trace = traces.all.entry(number).or_default();
            (trace.has_root, trace.sent) = (data != Data::Open, 1);
            trace.is_dropped = data == Data::SampledOut;
            spans.push(match data {
                Data::Open => (number, kept_span(number, 2)),
                Data::SampledOut => (number, span(number, 1, 0)),
                _ => (number, kept_span(number, 1)),
            });
        }
        if data == Data::Queued {
            let is_paused = self.script.pick(&[false, true]);
            self.machines.pause_backend(&self.script, is_paused);
        }
        let (numbers, spans): (Vec<_>, Vec<_>) = spans.into_iter().unzip();
        self.script
            .note(&format!("send {} spans: {data:?}", spans.len()));
        let body = request("shop", spans);
        let mut turn = self.script.pick(&[0, 1, 2, 3]);
        let node = self.wait_for(|this| {
            let nodes = this.running();
            turn += 1;
            let node = *nodes.get(turn % nodes.len().max(1)).ok_or("no node runs")?;
            match this.machines[node].collector.send(&body) {
                Ok(200) => Ok(node),
                other => Err(format!("node{node} answers spans with {other:?}")),
            }
        });
        let has_outbox = self.machines[node].is_ap.load(Ordering::SeqCst);
        for number in numbers {
            self.traces.acknowledge(number, has_outbox.then_some(node));
        }
    }
}
