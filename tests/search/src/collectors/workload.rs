//! The clients: they send spans, and require that an answer has them or says that it is partial.

use super::Collectors;
use super::traces::{Batch, Trace};
use crate::deployment::Check;
use crate::world::Node;
use fastrand::Rng;
use quorate_tests::spans::{TraceNumber, hex};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

/// Finds all traces by `{ span.text != nil }`, for which their spans must be read.
const SEARCH: &str = "/api/quorate/search?limit=1500&q=%7B%20span.text%20!%3D%20nil%20%7D";

/// A node that is cut off may lack the newest spans without a warning, for up to this time.
const OUTDATED_TIME: Duration = Duration::from_secs(3);

/// The time after which a trace that may have lost all its copies is given up, if a search does not show it.
const LOSS_TIME: Duration = Duration::from_secs(15);

/// The default of `store.max_age`.
const MAX_AGE_MS: u64 = 7 * 24 * 3_600_000;

/// The number of spans of each trace that a search has found.
struct Found {
    spans: BTreeMap<TraceNumber, usize>,
    /// The traces that are sealed, each with its number of revisions. Its other spans may be late ones that are still open.
    sealed: Vec<(TraceNumber, usize)>,
    /// Why the answer is partial, if it is.
    warnings: Option<Value>,
}

/// The first trace of which fewer spans were found than `promised` selects.
fn first_incomplete(
    traces: &BTreeMap<TraceNumber, Trace>,
    found: &Found,
    promised: fn(&Trace) -> usize,
) -> Option<(TraceNumber, String)> {
    traces.iter().find_map(|(number, trace)| {
        let spans = found.spans.get(number).copied().unwrap_or(0);
        let describe = || {
            format!(
                "a search shows {spans} spans of {}: {trace:?}",
                hex(*number)
            )
        };
        (spans < promised(trace)).then(|| (*number, describe()))
    })
}

impl Collectors {
    /// Sends a request once, and records its acknowledgement.
    pub(super) fn send(&self, node: Node, batch: &Batch) -> Result<(), String> {
        let outbox = self.traces.lock().outbox(node);
        let answer = self.api.export(node, &batch.request);
        let describe = || format!("{} answers spans with {answer:?}", self.world.name(node));
        match &answer {
            // The body would describe a partial success.
            Ok((200, body)) if body.is_empty() => {
                self.traces.lock().acknowledge(batch, node, outbox);
                self.world.count("operations", "spans acknowledged");
                Ok(())
            }
            Ok((429 | 502..=504, _)) | Err(_) => {
                self.world
                    .count("operations", "spans refused or unanswered");
                Err(describe())
            }
            // OTLP's clients retry no other status, so their spans would be lost.
            Ok(_) => self.world.fail(Check::Durability, &describe()),
        }
    }

    /// Sends a request, and sometimes repeats it as a client does that has missed the answer.
    pub(super) fn send_some(&self, rng: &mut Rng) {
        let batch = self.traces.lock().mixed(rng);
        let is_refused = self.send(self.world.any_node(rng), &batch).is_err();
        if rng.u32(0..8) < if is_refused { 4 } else { 1 } {
            let _ = self.send(self.world.any_node(rng), &batch);
        }
    }

    /// Gives the new cluster up to three partitions of stored traces.
    pub(super) fn send_history(&self, rng: &mut Rng) {
        for _ in 0..rng.u32(0..=3) {
            let batch = self.traces.lock().roots(40, 12_000, rng);
            let send = || self.send(self.world.any_node(rng), &batch);
            self.world.wait_for("the new cluster accepts spans", send);
        }
    }

    /// Fails the run, unless as many nodes have lost stored traces as there are copies.
    fn report_loss(&self, node: Node, finding: &str) {
        if !self.may_have_lost() && !self.is_misled_by_clock() {
            let finding = format!("at {}, {finding}", self.world.name(node));
            self.world.fail(Check::Durability, &finding);
        }
        self.give_up_traces();
    }

    /// Nodes compare their deletions by age, and a recovered node has no other clock with which to check its own.
    fn is_misled_by_clock(&self) -> bool {
        let (settings, state) = (self.settings.lock(), self.world.state());
        let has_jumped = state.machines.iter().any(|it| it.longest_jump_ms > 1000);
        let has_expired = |node: Node| state.machines[node].longest_jump_ms > MAX_AGE_MS;
        settings.had_small_store && has_jumped || settings.founder.is_some_and(has_expired)
    }

    /// Whether the faults may have destroyed all copies of a trace: by lost disks, damage, or deletions on a full disk.
    pub(super) fn may_have_lost(&self) -> bool {
        let copies = self.settings.lock().copies;
        let mut traces = self.traces.lock();
        for (node, machine) in self.world.state().machines.iter().enumerate() {
            traces.casualties.extend(machine.was_full.then_some(node));
            // Damage may have hit the queues of exports.
            if machine.was_full || machine.is_damaged {
                traces.lose_exports();
            }
        }
        traces.may_have_lost(copies)
    }

    /// The search does not know which nodes hold a trace, so it cannot tell which ones are lost.
    pub(super) fn give_up_traces(&self) {
        self.world
            .skip_check("traces are lost with as many stores as they have copies");
        self.traces.lock().give_up();
    }

    /// The spans that a node returns for a trace, unless it gives a partial answer or none.
    fn spans_by_id(&self, node: Node, trace: TraceNumber) -> Option<BTreeSet<u64>> {
        let path = format!("/api/quorate/traces/{}", hex(trace));
        let found: Value = match self.api.get(node, &path).ok()? {
            (404, _) => return Some(BTreeSet::new()),
            (200, text) => serde_json::from_str(&text).expect("an answer is JSON"),
            _ => return None,
        };
        let list = found["spans"].as_array().expect("a trace has spans");
        let ids = list.iter().filter_map(|span| span["spanId"].as_str());
        let spans = BTreeSet::from_iter(ids.filter_map(|id| u64::from_str_radix(id, 16).ok()));
        let sent = self.traces.lock().all[&trace].sent.clone();
        if spans.len() != list.len() || !spans.is_subset(&sent) {
            let (name, count, trace) = (self.world.name(node), list.len(), hex(trace));
            let finding = format!(
                "{name} returns {count} spans of {trace}, {spans:?}, but {sent:?} were sent"
            );
            self.world.fail(Check::History, &finding);
        }
        found["warnings"].is_null().then_some(spans)
    }

    /// Reads a trace by its id, and requires its acknowledged spans or a warning.
    fn read(&self, node: Node, number: TraceNumber) {
        let before = self.traces.lock().all[&number].clone();
        // Queries do not read outboxes.
        let promised = if before.outboxes.is_empty() {
            &before.acknowledged
        } else {
            &before.confirmed
        };
        // A node that is paused between two attempts is outdated in both.
        for attempts_left in (0..3).rev() {
            let Some(spans) = self.spans_by_id(node, number) else {
                return self
                    .world
                    .count("operations", "trace partial or unanswered");
            };
            let now = self.traces.lock().all[&number].clone();
            let missing = BTreeSet::from_iter(&(promised & &now.acknowledged) - &spans);
            if missing.is_empty() {
                return self.world.count("operations", "trace read");
            }
            if attempts_left == 0 || !missing.is_disjoint(&before.confirmed) {
                let finding = format!(
                    "{} lacks the spans {missing:?} without a warning: {now:?}",
                    hex(number)
                );
                return self.report_loss(node, &finding);
            }
            sleep(OUTDATED_TIME);
        }
    }

    /// Reads a trace, which is often one of this round.
    pub(super) fn read_one(&self, rng: &mut Rng) {
        let traces = self.traces.lock();
        let is_recent = |trace: &Trace| trace.acknowledged != trace.confirmed;
        let recent = traces.all.iter().filter(|(_, trace)| is_recent(trace));
        let recent = rng.choice(Vec::from_iter(recent.map(|(number, _)| *number)));
        let number = recent
            .filter(|_| rng.u32(0..3) > 0)
            .or_else(|| traces.any(rng));
        drop(traces);
        if let Some(number) = number {
            self.read(self.world.any_node(rng), number);
        }
    }

    fn search(&self, node: Node) -> Result<Found, String> {
        let mut answer = self.api.json(node, SEARCH)?;
        let warnings = (answer["complete"] == false).then(|| answer["warnings"].take());
        let (mut spans, mut sealed) = (BTreeMap::new(), Vec::new());
        let traces = self.traces.lock();
        for summary in answer["traces"].as_array().expect("a search lists traces") {
            let id = summary["traceId"].as_str().expect("a summary has an id");
            let number = TraceNumber::from_str_radix(id, 16).expect("an id is hexadecimal");
            let count = summary["spans"].as_u64().expect("a summary counts spans") as usize;
            let sent = traces.all.get(&number).map_or(0, |it| it.sent.len());
            if spans.insert(number, count).is_some() || count > sent {
                let name = self.world.name(node);
                let finding = format!(
                    "a search at {name} repeats a trace or a span: {sent} were sent of {summary}"
                );
                self.world.fail(Check::History, &finding);
            }
            let revisions = summary["revision"].as_u64().unwrap_or(1) as usize;
            let verdict = summary["completeness"].get("verdict");
            if verdict.is_some() && !traces.is_kept(number) {
                self.world.fail(
                    Check::History,
                    &format!("sampling has not dropped {summary}"),
                );
            }
            sealed.extend(verdict.map(|_| (number, revisions.clamp(1, count.max(1)))));
        }
        Ok(Found {
            spans,
            sealed,
            warnings,
        })
    }

    /// Whether an answer is partial only because of damage, in a run in which traces may have lost all their copies.
    fn is_lasting(&self, warnings: &Value) -> bool {
        let mut warnings = warnings.as_array().into_iter().flatten();
        warnings.all(|it| it.to_string().contains("damaged")) && self.traces.lock().may_lack_copies
    }

    /// Searches all traces, and requires the sealed spans of earlier rounds or a warning. A partial answer is an error.
    pub(super) fn search_confirmed(&self, node: Node) -> Result<(), String> {
        let found = self.search(node)?;
        if let Some(warnings) = found.warnings.as_ref().filter(|it| !self.is_lasting(it)) {
            return Err(format!("a search is partial: {warnings}"));
        }
        let incomplete = first_incomplete(&self.traces.lock().all, &found, |it| it.sealed);
        if let Some((_, finding)) = incomplete {
            self.report_loss(node, &format!("without a warning, {finding}"));
        }
        Ok(())
    }

    pub(super) fn search_once(&self, rng: &mut Rng) {
        let outcome = match self.search_confirmed(self.world.any_node(rng)) {
            Ok(()) => "search complete",
            Err(_) => "search partial or unanswered",
        };
        self.world.count("operations", outcome);
    }

    /// Requires that every node returns the acknowledged spans of some traces, or says that its answer is partial.
    pub(super) fn check_partial_answers(&self) {
        self.may_have_lost();
        let mut rng = Rng::new();
        for node in self.world.nodes() {
            // A partial answer is allowed.
            let _ = self.search_confirmed(node);
            (0..4).for_each(|_| self.read_one(&mut rng));
        }
    }

    /// Requires that every node shows all acknowledged spans. A search finds an open trace only after some seconds.
    pub(super) fn confirm_all(&self) {
        let (may_have_lost, begun) = (self.may_have_lost(), self.world.now());
        for node in self.world.nodes() {
            let what = format!("{} finds all acknowledged spans", self.world.name(node));
            let found = self.world.eventually(Check::Durability, &what, || {
                let found = self.search(node)?;
                let incomplete =
                    first_incomplete(&self.traces.lock().all, &found, |it| it.acknowledged.len());
                if let Some((number, finding)) = incomplete {
                    self.read(node, number);
                    if may_have_lost && self.world.now() > begun + LOSS_TIME {
                        self.give_up_traces();
                    }
                    return Err(format!("{finding}; warnings: {:?}", found.warnings));
                }
                match &found.warnings {
                    Some(warnings) if !self.is_lasting(warnings) => {
                        Err(format!("a search is partial: {warnings}"))
                    }
                    _ => Ok(found),
                }
            });
            let all = &mut self.traces.lock().all;
            for (number, revisions) in found.sealed {
                all.entry(number).or_default().sealed = revisions;
            }
        }
        self.world
            .state()
            .machines
            .iter_mut()
            .for_each(|it| it.was_full = false);
        let settings = self.settings.lock();
        self.traces.lock().confirm(settings.copies, settings.is_ap);
    }
}
