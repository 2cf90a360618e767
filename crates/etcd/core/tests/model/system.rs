//! Two members on one log, a clock, and a client with one stream of watchers.
//!
//! The first member applies each command at once. The second one applies them at any later time, installs snapshots, and
//! restarts at any earlier entry. Each may propose that the lease expires, as a leader or a former leader would.

use crate::client::{Content, Frame, Stage, Watcher};
use crate::log::{Entry, LEASE, Op, TTL, Verdict, require};
use quorate_etcd_core::log::{Accounts, Caller, Refusal};
use quorate_etcd_core::pb::watch_request::Request;
use quorate_etcd_core::pb::{Empty, WatchCancelRequest, WatchResponse};
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{Deadlines, Slice};
use stateright::{Model, Property};
use std::collections::{HashMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const STREAM: StreamId = 0;

/// The number of times that each optional action may happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) restarts: u8,
    pub(crate) progress_requests: u8,
    pub(crate) ticks: u8,
    pub(crate) cancels: u8,
}

#[derive(Default)]
pub(crate) struct Scope {
    /// The clients' commands in the order of the log, each with its alternatives. Sweeps and expiries come between them.
    pub(crate) commands: Vec<Vec<Op>>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) budget: Budget,
    pub(crate) has_clock: bool,
    /// Whether the second member runs from the beginning, and not only after a restart.
    pub(crate) has_follower: bool,
    /// The changes that a watcher reads at a time.
    pub(crate) slice: u32,
    pub(crate) slice_bytes: Option<u32>,
    pub(crate) checks_snapshots: bool,
    /// Further properties. Most are situations that the search must reach, so that it is known to test them.
    pub(crate) expected: Vec<Property<System>>,
}

/// A log. Each is built and checked once, so its address identifies it.
#[derive(Clone)]
pub(crate) struct Log(pub(crate) Arc<Entry>);

impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Log {}

impl Hash for Log {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        Arc::as_ptr(&self.0).hash(hasher);
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.ops()).finish()
    }
}

impl Log {
    fn len(&self) -> usize {
        self.0.earlier.len()
    }

    fn at(&self, applied: usize) -> &Entry {
        self.0.earlier.get(applied).unwrap_or(&self.0)
    }

    pub(crate) fn ops(&self) -> impl Iterator<Item = Op> {
        (1..=self.len()).map(|index| self.at(index).op)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    applied: usize,
    deadlines: Deadlines,
}

/// The responses that the client has not read. One is enough to fill the stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Queue(pub(crate) VecDeque<Frame>);

impl Outbox for Queue {
    fn is_full(&self, _: StreamId) -> bool {
        !self.0.is_empty()
    }

    fn send(&mut self, _: StreamId, response: WatchResponse) {
        self.0.push_back(response.into());
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) log: Log,
    commands_done: usize,
    /// The client is connected to the second member after its restart, and to the first one before.
    members: Vec<Member>,
    pub(crate) connected: usize,
    watches: Watches,
    /// Whether the server would call `advance`. A lost wake-up violates liveness.
    is_woken: bool,
    pub(crate) queue: Queue,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) awaits_progress: bool,
    now: u64,
    /// The time until which the last grant or renewal has promised the lease.
    promised_until: u64,
    /// An expiry on its way to the log.
    proposal: Option<u64>,
    budget: Budget,
    pub(crate) verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Action {
    /// Appends this alternative of the clients' next command.
    Command(usize),
    Sweep,
    Propose(usize),
    Expire,
    Second,
    Apply,
    Install,
    Restart(usize),
    Create(usize),
    Cancel(usize),
    RequestProgress,
    Tick,
    /// The store's thread passes the changes of the last command to the watchers. It may not get to do that.
    Publish,
    Advance,
    Read,
}

impl Action {
    /// Whether the action must eventually happen. Clients may stop sending requests, and faults need not occur.
    pub(crate) fn is_fair(self) -> bool {
        use Action::*;
        matches!(
            self,
            Sweep | Propose(_) | Expire | Second | Apply | Advance | Read
        )
    }
}

pub(crate) struct System {
    scope: Scope,
    empty: Log,
    logs: Mutex<HashMap<(Log, Op), (Log, Verdict)>>,
}

impl System {
    pub(crate) fn new(scope: Scope) -> Self {
        System {
            scope,
            empty: Log(Arc::new(Entry::empty())),
            logs: Mutex::default(),
        }
    }

    fn watches(&self) -> Watches {
        let slice = Slice {
            changes_max: self.scope.slice,
            bytes_max: self.scope.slice_bytes.unwrap_or(u32::MAX),
        };
        Watches::new(slice, usize::MAX)
    }

    fn append(&self, state: &mut State, op: Op) -> Verdict {
        let extend = || {
            let entry = state.log.0.append(op);
            let verdict = entry
                .check()
                .and_then(|()| match self.scope.checks_snapshots {
                    true => entry.check_snapshot(),
                    false => Ok(()),
                });
            (Log(Arc::new(entry)), verdict)
        };
        let mut logs = self.logs.lock().expect("no check has panicked");
        let (log, verdict) = (logs.entry((state.log.clone(), op)).or_insert_with(extend)).clone();
        let had_lease = std::mem::replace(&mut state.log, log).0.reference.has_lease;
        verdict?;
        let has_lease = state.log.0.reference.has_lease;
        match op {
            Op::Grant | Op::Renew
                if has_lease && state.log.0.outcome.refusal() == Refusal::None =>
            {
                state.promised_until = state.now + TTL;
            }
            Op::Expire(_) if had_lease && !has_lease => {
                let property = "no lease ends before its last renewal plus its time";
                require(state.now >= state.promised_until, property)?;
            }
            _ => {}
        }
        state.apply(0)
    }

    fn take(&self, state: &mut State, action: Action) -> Verdict {
        let log = state.log.clone();
        let view = log.at(state.members[state.connected].applied).view();
        let request = match action {
            Action::Command(choice) => {
                state.commands_done += 1;
                return self.append(state, self.scope.commands[state.commands_done - 1][choice]);
            }
            Action::Sweep => return self.append(state, Op::Sweep),
            Action::Expire => {
                let renewal = state.proposal.take().unwrap_or_default();
                return self.append(state, Op::Expire(renewal));
            }
            Action::Apply => return state.apply(1),
            Action::Install => return state.start_second_member(log.len()),
            Action::Restart(applied) => {
                state.budget.restarts -= 1;
                (state.connected, state.watches) = (1, self.watches());
                (state.queue, state.awaits_progress) = (Queue::default(), false);
                for watcher in (state.watchers.iter_mut()).filter(|it| it.stage != Stage::Canceled)
                {
                    watcher.stage = Stage::Idle;
                }
                return state.start_second_member(applied);
            }
            Action::Publish => return state.advance(true),
            Action::Advance => return state.advance(false),
            Action::Read => return state.read(),
            Action::Propose(member) => {
                state.proposal = state.due(member);
                return Ok(());
            }
            Action::Second => {
                state.now += 1;
                return Ok(());
            }
            Action::Tick => {
                state.budget.ticks -= 1;
                state.watches.tick(&mut state.queue);
                return Ok(());
            }
            Action::Create(at) => {
                Request::Create(state.watchers[at].request(at as i64 + 1, view.summary.compacted))
            }
            Action::Cancel(at) => {
                state.budget.cancels -= 1;
                let watch_id = at as i64 + 1;
                Request::Cancel(WatchCancelRequest { watch_id })
            }
            Action::RequestProgress => {
                state.budget.progress_requests -= 1;
                state.awaits_progress = true;
                Request::Progress(Empty {})
            }
        };
        let (accounts, caller) = (Accounts::default(), Caller::default());
        (state.watches).request(
            &view,
            accounts.access(&caller),
            STREAM,
            request,
            &mut state.queue,
        );
        state.is_woken = true;
        Ok(())
    }
}

impl State {
    fn clock(&self) -> Duration {
        Duration::from_secs(self.now)
    }

    /// The renewal that this member wants to expire. Repeating an expiry has no effect, and would make the log endless.
    fn due(&self, member: usize) -> Option<u64> {
        let due = self.members[member].deadlines.due(self.clock()).next()?;
        let is_new = self.log.ops().all(|op| op != Op::Expire(due.renewal));
        is_new.then_some(due.renewal)
    }

    fn apply(&mut self, member: usize) -> Verdict {
        let now = self.clock();
        self.is_woken |= member == self.connected && self.watches.watchers() > 0;
        let member = &mut self.members[member];
        member.applied += 1;
        let entry = self.log.at(member.applied);
        let applied = member.deadlines.applied(&entry.view(), &entry.command, now);
        require(applied.is_ok(), "the table is intact")
    }

    fn start_second_member(&mut self, applied: usize) -> Verdict {
        let deadlines = Deadlines::new(&self.log.at(applied).view(), self.clock());
        let deadlines = deadlines.map_err(|_| "the table is intact")?;
        self.members.truncate(1);
        self.members.push(Member { applied, deadlines });
        self.is_woken |= self.connected == 1 && self.watches.watchers() > 0;
        Ok(())
    }

    fn advance(&mut self, has_changes: bool) -> Verdict {
        let entry = self.log.at(self.members[self.connected].applied);
        let (view, accounts, queued) = (entry.view(), Accounts::default(), self.queue.0.len());
        let has_more = match has_changes {
            true => (self.watches).publish(&view, &accounts, &entry.changes, &mut self.queue),
            false => self.watches.advance(&view, &accounts, &mut self.queue),
        };
        self.is_woken = has_more.map_err(|_| "a watcher reads only history that exists")?;
        for frame in self.queue.0.range(queued..) {
            if let Content::Canceled(_) = frame.content {
                let is_swept = self.watchers[frame.watcher as usize - 1].next < view.summary.swept;
                require(is_swept, "a running watcher is canceled only by the sweep")?;
            }
        }
        // etcd drops a request for progress in these cases too.
        let is_in_future =
            |it: &Watcher| it.stage != Stage::Idle && it.start > view.summary.revision;
        if self.watches.watchers() == 0 || self.watchers.iter().any(is_in_future) {
            self.awaits_progress = false;
        }
        Ok(())
    }

    fn read(&mut self) -> Verdict {
        let Some(frame) = self.queue.0.pop_front() else {
            return Ok(());
        };
        self.is_woken |= self.queue.0.is_empty();
        let reference = &self.log.0.reference;
        if frame.watcher > 0 {
            return self.watchers[frame.watcher as usize - 1].receive(&frame, reference);
        }
        self.awaits_progress = false;
        let mut open = self
            .watchers
            .iter_mut()
            .filter(|it| it.stage == Stage::Open);
        open.try_for_each(|watcher| watcher.receive(&frame, reference))
    }
}

impl Model for System {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            log: self.empty.clone(),
            commands_done: 0,
            members: vec![Member::default(); 1 + usize::from(self.scope.has_follower)],
            connected: 0,
            watches: self.watches(),
            is_woken: false,
            queue: Queue::default(),
            watchers: self.scope.watchers.clone(),
            awaits_progress: false,
            now: 0,
            promised_until: 0,
            proposal: None,
            budget: self.scope.budget,
            verdict: Ok(()),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.verdict.is_err() {
            return;
        }
        let mut offer = |action, is_enabled: bool| actions.extend(is_enabled.then_some(action));
        let (log, budget, summary) = (&state.log, state.budget, state.log.0.view().summary);
        let choices = self.scope.commands.get(state.commands_done);
        for choice in 0..choices.map_or(0, Vec::len) {
            offer(Action::Command(choice), true);
        }
        offer(Action::Sweep, summary.swept < summary.compacted);
        offer(Action::Expire, state.proposal.is_some());
        let is_timing =
            |it: &Member| it.deadlines.remaining(LEASE, state.clock()) > Some(Duration::ZERO);
        offer(
            Action::Second,
            self.scope.has_clock && state.members.iter().any(is_timing),
        );
        for (at, member) in state.members.iter().enumerate() {
            offer(
                Action::Propose(at),
                state.proposal.is_none() && state.due(at).is_some(),
            );
            offer(Action::Apply, member.applied < log.len());
            // For watchers, a snapshot is the same as several commands between two calls of `advance`.
            offer(
                Action::Install,
                member.applied < log.len() && self.scope.has_follower,
            );
        }
        for applied in 0..=log.len() {
            offer(Action::Restart(applied), budget.restarts > 0);
        }
        let has_watchers = state.watches.watchers() > 0;
        for (at, watcher) in state.watchers.iter().enumerate() {
            offer(Action::Create(at), watcher.stage == Stage::Idle);
            offer(
                Action::Cancel(at),
                watcher.stage == Stage::Open && budget.cancels > 0,
            );
        }
        offer(
            Action::RequestProgress,
            has_watchers && budget.progress_requests > 0,
        );
        offer(Action::Tick, has_watchers && budget.ticks > 0);
        offer(Action::Publish, state.is_woken && has_watchers);
        offer(Action::Advance, state.is_woken);
        offer(Action::Read, !state.queue.0.is_empty());
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        state.verdict = self.take(&mut state, action);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let safety = Property::always("safety", |_, state: &State| state.verdict.is_ok());
        self.scope
            .expected
            .iter()
            .cloned()
            .chain([safety])
            .collect()
    }
}
