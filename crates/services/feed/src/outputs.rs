//! The machine's outputs: responses to requests, messages for readers, and membership changes.

use crate::feed::{Machine, Options, PublishError};
use crate::kept::{Kept, Requests};
use crate::post::{Invalid, Origin, Post};
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::protocol::{Pending, View, views};
use quorate_broadcast::{Clock, Delivery, Ledger, Output, Refusal};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// How long a member that is to be removed publishes nothing. Longer than a change of members takes as a rule.
const HAND_OVER: Duration = Duration::from_secs(10);

/// The answer to a request; none if the request is to be made again.
type Answer = Option<Result<u64, PublishError>>;

/// Where the answer to a request will be.
pub(crate) type Waiting = oneshot::Receiver<Answer>;

/// State shared by requests, readers and the driver's task.
pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) pending: Pending<Origin, Answer>,
    /// The position of the last delivery; closed when the group stops.
    pub(crate) position: watch::Receiver<u64>,
    /// The number of the latest view that a majority has entered.
    pub(crate) settled: watch::Sender<u64>,
}

pub(crate) struct State {
    me: NodeId,
    /// The members as of the last change that this one has followed.
    view: View,
    /// See [`State::hand_over`].
    hands_over_until: Option<Instant>,
    /// A view in which this member has a lower name is from before its removal.
    pub(crate) lowest_name: NodeId,
    pub(crate) kept: Kept,
    pub(crate) requests: Requests,
    /// Requests submitted to the machine, by the id that it answers with.
    pub(crate) asked: HashMap<u64, Origin>,
    pub(crate) next_id: u64,
    /// The name of this member at its start, if it had one, and the number of its own messages then.
    at_start: Option<(NodeId, u64)>,
    /// The number of messages submitted to the machine since the start, which includes refused ones.
    pub(crate) submitted: u64,
}

impl State {
    /// The name under which this member publishes.
    pub(crate) fn name(&self) -> NodeId {
        self.view.name(self.me)
    }

    /// Whether the member with this name is one now.
    pub(crate) fn has(&self, name: NodeId) -> bool {
        self.view.member(name).is_some()
    }

    /// Whether there may be messages of `name`: of a member, or a former one.
    pub(crate) fn may_have_published(&self, name: NodeId) -> bool {
        self.view.number > 0 || self.has(name)
    }

    /// Lowers a count of this member's messages that exceeds all that it can have published. The member has lost those with its
    /// disk, and gives their numbers to the messages since its start.
    pub(crate) fn without_lost(&self, mut seen: Clock) -> Clock {
        if let Some((name, count)) = self.at_start
            && seen.get(name) > count.saturating_add(self.submitted)
        {
            seen.set(name, count);
        }
        seen
    }

    /// Publishes nothing for a while: this member is to be removed.
    pub(crate) fn hand_over(&mut self) {
        self.hands_over_until = Some(Instant::now() + HAND_OVER);
    }

    /// Whether clients have to publish elsewhere.
    pub(crate) fn is_away(&self) -> bool {
        let hands_over = self
            .hands_over_until
            .is_some_and(|until| Instant::now() < until);
        hands_over || !self.view.has(self.me) || self.name() < self.lowest_name
    }
}

/// The driver's callback. It is dropped when the driver stops, for whatever reason; readers learn of it by `told`.
pub(crate) struct Outputs {
    shared: Arc<Shared>,
    options: Options,
    told: watch::Sender<u64>,
    ends: Ends,
}

/// Where tasks beside the driver hear of something.
pub(crate) struct Ends {
    /// The position up to which messages are not kept any more.
    pub(crate) consume: watch::Sender<u64>,
    /// The number of the latest view that this member has entered.
    pub(crate) entered: watch::Sender<u64>,
}

impl Outputs {
    /// The callback of member `me`, which has `ledger` on its disk.
    pub(crate) fn new(
        me: NodeId,
        view: View,
        ledger: &Ledger<Post>,
        options: &Options,
        acknowledged: Option<Clock>,
        ends: Ends,
    ) -> Self {
        let kept = Kept::recovered(
            ledger,
            options.kept_messages,
            options.kept_bytes,
            acknowledged,
        );
        repeat_consumed(&kept, &ends.consume);
        let requests = Requests::recovered(view.name(me), ledger, options.remembered);
        let (told, position) = watch::channel(kept.position());
        let name = view.has(me).then(|| view.name(me));
        let state = State {
            me,
            view,
            hands_over_until: None,
            lowest_name: me,
            kept,
            requests,
            asked: HashMap::new(),
            next_id: 0,
            at_start: name.map(|name| (name, ledger.received().get(name))),
            submitted: 0,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            pending: Pending::new(options.max_waiting, options.max_waiting_bytes),
            position,
            settled: watch::Sender::new(0),
        });
        Outputs {
            shared,
            options: options.clone(),
            told,
            ends,
        }
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    pub(crate) fn take(&mut self, output: views::Output<Machine>) {
        match output {
            views::Output::Part(output) => self.take_part(output),
            views::Output::Entered {
                view,
                learned,
                is_new,
            } => {
                tracing::info!(
                    ?view,
                    records = learned.len(),
                    "the feed has entered a new membership view"
                );
                let number = view.number;
                self.shared.state.lock().view = view;
                if is_new {
                    self.begin(&learned);
                }
                repeat_consumed(&self.shared.state.lock().kept, &self.ends.consume);
                self.ends.entered.send_replace(number);
            }
            views::Output::Settled(view) => {
                self.shared.settled.send_replace(view);
            }
            views::Output::Left(view) => {
                let mut state = self.shared.state.lock();
                state.view = view;
                state.asked.clear();
                self.shared.pending.abandon();
            }
        }
    }

    /// Initializes a new member from the records that it received from others.
    fn begin(&self, learned: &[quorate_broadcast::Record<Post>]) {
        let mut ledger = Ledger::default();
        for record in learned {
            <Machine as quorate::protocol::Machine>::apply(&mut ledger, record);
        }
        let Options {
            kept_messages,
            kept_bytes,
            remembered,
            ..
        } = self.options;
        let position = {
            let mut state = self.shared.state.lock();
            let acknowledged = state.kept.acknowledged().cloned();
            state.kept = Kept::recovered(&ledger, kept_messages, kept_bytes, acknowledged);
            state.requests = Requests::recovered(state.name(), &ledger, remembered);
            state.kept.position()
        };
        self.told.send_replace(position);
    }

    fn take_part(&self, output: Output<Post>) {
        match output {
            Output::Accepted { id, first } => self.answer(id, Ok(first)),
            Output::Refused { id, refusal } => {
                let error = match refusal {
                    Refusal::Full { waiting_for } => {
                        let member = self.shared.state.lock().view.member(waiting_for);
                        let waiting_for = member.unwrap_or(waiting_for);
                        PublishError::Full { waiting_for }
                    }
                    // Neither can be: requests are smaller than batches.
                    Refusal::TooLarge | Refusal::Empty => Invalid::Empty.into(),
                };
                self.answer(id, Err(error));
            }
            Output::Delivered(delivery) => self.deliver(delivery),
            // Refused callers ask again without being notified.
            Output::Stable { .. } => {}
            Output::Lost { sender, first } => tracing::warn!(
                "messages of member {} from number {first} on are lost: only members that have left had them",
                sender.0
            ),
        }
    }

    fn answer(&self, id: u64, answer: Result<u64, PublishError>) {
        let mut state = self.shared.state.lock();
        let Some(origin) = state.asked.remove(&id) else {
            return;
        };
        if let Ok(first) = answer {
            state.requests.carried_out(origin, first);
        }
        self.shared.pending.answer(&origin, Some(answer));
    }

    fn deliver(&self, delivery: Arc<Delivery<Post>>) {
        let position = {
            let mut state = self.shared.state.lock();
            if !state.kept.push(delivery) {
                return; // known since the start
            }
            report_consumed(&state.kept, &self.ends.consume);
            state.kept.position()
        };
        self.told.send_replace(position);
    }
}

/// Lets the machine discard the messages that are no longer kept. The lock around `kept` keeps the reports in order.
pub(crate) fn report_consumed(kept: &Kept, consume: &watch::Sender<u64>) {
    let gone_to = kept.gone_to();
    consume.send_if_modified(|reported| gone_to > std::mem::replace(reported, gone_to));
}

/// Repeats the latest report after a restart or a change of members, which may have lost it. An acknowledging reader can fill the
/// window, and then no further delivery causes a report.
fn repeat_consumed(kept: &Kept, consume: &watch::Sender<u64>) {
    if kept.acknowledged().is_some() {
        consume.send_replace(kept.gone_to());
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.shared.pending.stop();
    }
}
