//! Linearizability of what the clients of a [`Scenario`](crate::Scenario) saw.

mod ending;
mod pairing;
mod refute;
mod search;

pub use self::ending::EndedHistory;
use self::pairing::Operations;
use self::search::{Move, Outcome, Prefer, Search, Strategy};
use crate::hash::fixed_hash;
use crate::reads::note_ambiguous_answer;
use crate::{History, Seen};
use quorate_machine::{Machine, NodeId};
use std::cell::Cell;
use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The calls of `execute` after which a search of the whole history gives up. The documentation of `is_linearizable`
/// states the sum of all limits.
const CALLS_MAX: usize = 500_000;

/// The first, exhaustive attempt gets this many calls. That decides most short histories, and most extensions of an earlier order.
const CALLS_QUICK: usize = 100;

/// The attempts to revise an earlier order that cannot be extended, each with the number of last moves that it reverts, and its
/// limit of calls.
const REVISIONS: [(usize, Prefer, usize); 3] = [
    (8, Prefer::Newest, 5_000),
    (24, Prefer::Newest, 200_000),
    (48, Prefer::Oldest, 300_000),
];

/// The order of a history with at least this many events is kept for the next call.
const EVENTS_LONG: usize = 16;

impl<M: Machine> History<M> {
    /// Whether some order of the requests explains all answers: each request takes effect at one moment between its
    /// invocation and its answer, on a single copy of the `object`.
    ///
    /// `execute` applies a request to that copy and returns its answer, and `answers` says whether an output can be the
    /// answer to a request. An output answers an open request to its own node, or one to another node if none of those
    /// matches. If several match, each is tried, and the verdict names that assumption: a request that was lost or given up
    /// can then explain a stale answer to a later one. A request without an answer may have taken effect or not.
    ///
    /// The result is also false if a node with an open request makes an output that matches no request, because `answers`
    /// may have overlooked a wrong answer. Remove notifications with [`History::without_outputs`] first, and declare
    /// refusals and timeouts with [`History::ending_requests`]. [`History::check_linearizable`] gives the reason for a failure.
    ///
    /// A repeated or late answer is ignored if it fits no open request on any node, so it should name its request.
    ///
    /// The search can follow a simulated run with a hundred requests, and passes only if it has found an order and has executed
    /// it. It is fastest for registers and maps, and if each answer names its request. In a long history it also calls `execute`
    /// with requests out of their order, or twice, to see which answers an object would give.
    ///
    /// A search that finds neither an order nor a proof that there is none gives up after about two million calls of `execute`,
    /// or five million with [`History::check_linearizable_hashed`]. The result is then undecided, which is a failure too. Dozens
    /// of overlapping requests with equal answers can cause that. If a run is still undecided after the simulator has shortened
    /// it, the protocol may be correct: let each answer name its request, write distinct values, or use fewer requests.
    ///
    /// # Panics
    ///
    /// If the result is [undecided](LinearizabilityError::Undecided), as it usually is for a violation in a long history. In a
    /// simulation, use [`History::check_linearizable_hashed`].
    ///
    /// ```
    /// # use quorate_machine::{Effects, Event, Machine, NodeId};
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # struct Register(u8);
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # enum Command { Write(u8), Read }
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # enum Output { Written, Value(u8) }
    /// # impl Machine for Register {
    /// #     type Config = ();
    /// #     type Command = Command;
    /// #     type Message = ();
    /// #     type Timer = ();
    /// #     type Record = ();
    /// #     type Durable = ();
    /// #     type Output = Output;
    /// #     fn apply(_: &mut (), _: &()) {}
    /// #     fn start(_: &(), _: &(), _: &mut Effects<Self>) -> Self {
    /// #         Register(0)
    /// #     }
    /// #     fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
    /// #         match event {
    /// #             Event::Command(Command::Write(value)) => {
    /// #                 self.0 = value;
    /// #                 fx.output(Output::Written);
    /// #             }
    /// #             Event::Command(Command::Read) => fx.output(Output::Value(self.0)),
    /// #             _ => {}
    /// #         }
    /// #     }
    /// #     fn backed(_: NodeId, _: &(), _: &()) -> bool {
    /// #         true
    /// #     }
    /// # }
    /// use quorate_model::{Bounds, Options, Scenario, check};
    ///
    /// // Every node has a register of its own.
    /// let registers = |nodes| {
    ///     Scenario::<Register>::new("registers", nodes, |_me, _nodes| ())
    ///         .bounds(Bounds { crashes: 0, ..Bounds::default() })
    ///         .client([Command::Write(1)])
    ///         .client([Command::Read, Command::Read])
    ///         .always("the register is linearizable", |state| {
    ///             state.clients().is_linearizable(
    ///                 0,
    ///                 |register, command| match command {
    ///                     Command::Write(value) => {
    ///                         *register = *value;
    ///                         Output::Written
    ///                     }
    ///                     Command::Read => Output::Value(*register),
    ///                 },
    ///                 |command, output| match command {
    ///                     Command::Write(_) => *output == Output::Written,
    ///                     Command::Read => matches!(output, Output::Value(_)),
    ///                 },
    ///             )
    ///         })
    /// };
    /// assert!(check(registers(1), Options::default())?.violations().next().is_none());
    /// assert!(check(registers(2), Options::default())?.violations().next().is_some());
    /// # Ok::<(), quorate_model::CheckError>(())
    /// ```
    pub fn is_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> bool {
        is_decided_ok(self.check_linearizable(object, execute, answers))
    }

    /// [`History::is_linearizable`] with a reason, whose text suits [`Scenario::always_because`](crate::Scenario::always_because).
    ///
    /// # Errors
    ///
    /// If no pairing of answers with requests is linearizable, or if the search gives up. An unmatched output is reported for
    /// the pairing in which each output answers its oldest request.
    pub fn check_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        let all = Operations::new(self.seen(), &answers, None);
        judge(self.seen(), &all, &object, &execute, &|| false)
    }

    /// [`History::check_linearizable`] for an object that can be compared and hashed. Prefer it in a simulation, because it can
    /// also prove a violation in a long history, such as a stale read.
    ///
    /// Equal objects must give equal answers, and stay equal. `execute` may get a request that it has executed already.
    ///
    /// # Errors
    ///
    /// Those of [`History::check_linearizable`].
    pub fn check_linearizable_hashed<O: Clone + Eq + Hash>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        let all = Operations::new(self.seen(), &answers, None);
        let has_no_order = || refute::has_no_order(&all, &object, &execute);
        judge(self.seen(), &all, &object, &execute, &has_no_order)
    }
}

/// Whether the history is linearizable. Panics if that is undecided.
fn is_decided_ok(result: Result<(), LinearizabilityError>) -> bool {
    match result {
        Err(error @ LinearizabilityError::Undecided) => panic!("{error}"),
        result => result.is_ok(),
    }
}

/// The result for the operations `all` of `history`.
fn judge<M: Machine, O: Clone>(
    history: &[Seen<M>],
    all: &Operations<'_, M>,
    object: &O,
    execute: &dyn Fn(&mut O, &M::Command) -> M::Output,
    has_no_order: &dyn Fn() -> bool,
) -> Result<(), LinearizabilityError> {
    if all.is_ambiguous {
        note_ambiguous_answer();
    }
    let earlier = Solved::take(history).filter(|order| order.iter().all(|it| it.is_of(all)));
    let error = match find_order(
        all,
        object,
        execute,
        &earlier.unwrap_or_default(),
        has_no_order,
    ) {
        Outcome::Found(order) => {
            Solved::keep(history, order);
            return Ok(());
        }
        Outcome::NotFound => LinearizabilityError::NoOrder,
        Outcome::LimitReached => LinearizabilityError::Undecided,
    };
    Err(match all.first_unmatched() {
        Some(answer) => LinearizabilityError::UnmatchedOutput {
            node: answer.node,
            output: format!("{:?}", answer.output),
        },
        None => error,
    })
}

/// Tries the strategies, the cheapest first. `earlier` is an order for a prefix of the history. The outcome is `NotFound` only if
/// there is no order. `has_no_order` tries to prove that.
fn find_order<M: Machine, O: Clone>(
    all: &Operations<'_, M>,
    object: &O,
    execute: &dyn Fn(&mut O, &M::Command) -> M::Output,
    earlier: &[Move],
    has_no_order: &dyn Fn() -> bool,
) -> Outcome {
    let run = |strategy, prefer, kept: usize, calls| {
        Search::new(all, execute, strategy, prefer).run(object.clone(), &earlier[..kept], calls)
    };
    match run(
        Strategy::Exhaustive,
        Prefer::Newest,
        earlier.len(),
        CALLS_QUICK,
    ) {
        Outcome::Found(order) => return Outcome::Found(order),
        Outcome::NotFound if earlier.is_empty() => return Outcome::NotFound,
        Outcome::NotFound | Outcome::LimitReached => {}
    }
    let revisions = REVISIONS.into_iter().filter(|_| !earlier.is_empty());
    let revisions = revisions.map(|(reverted, prefer, calls)| {
        let kept = earlier.len().saturating_sub(reverted);
        (Strategy::Overwriting, prefer, kept, calls)
    });
    // The profiles along a single path take a quadratic number of calls.
    let calls = CALLS_MAX + all.requests.len() * all.answers.len();
    let whole = [Strategy::Overwriting, Strategy::Merging].map(|it| (it, Prefer::Newest, 0, calls));
    // The first revision is cheaper than a refutation, and usually succeeds if there is an order.
    let cheaper = usize::from(!earlier.is_empty());
    for (index, (strategy, prefer, kept, calls)) in revisions.chain(whole).enumerate() {
        // `execute` may reject a request that is out of its order, such as the use of a handle before its creation.
        if index == cheaper && catch_unwind(AssertUnwindSafe(has_no_order)).unwrap_or(false) {
            return Outcome::NotFound;
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| run(strategy, prefer, kept, calls)));
        if let Ok(found @ Outcome::Found(_)) = outcome {
            return found;
        }
    }
    run(Strategy::Exhaustive, Prefer::Newest, 0, calls)
}

/// The order that was found for a long history.
struct Solved {
    events: usize,
    hash: u64,
    order: Vec<Move>,
}

thread_local! {
    /// A simulation checks its history after each event, and the previous order is usually nearly right. The search executes and
    /// checks that order again, so it cannot cause a wrong verdict.
    static LATEST: Cell<Option<Solved>> = const { Cell::new(None) };
}

impl Solved {
    /// Takes the latest order of this thread, if it is for a prefix of `history`. One of another run could decide whether the
    /// search gives up, and the result would depend on the number of threads.
    fn take<M: Machine>(history: &[Seen<M>]) -> Option<Vec<Move>> {
        let latest = LATEST.take()?;
        (fixed_hash(history.get(..latest.events)?) == latest.hash).then_some(latest.order)
    }

    fn keep<M: Machine>(history: &[Seen<M>], order: Vec<Move>) {
        LATEST.set((history.len() >= EVENTS_LONG).then(|| Solved {
            events: history.len(),
            hash: fixed_hash(history),
            order,
        }));
    }
}

/// The reason why a [`History`] is not linearizable, or is not known to be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinearizabilityError {
    /// Every order of the requests gives other answers.
    #[error("no order of the requests explains their answers")]
    NoOrder,
    /// A node with an open request has made an output that answers no request.
    #[error(
        "{node} outputs {output}, which answers no request; if it is not meant to, remove it with `History::without_outputs`, \
         or declare a refusal or a timeout with `History::ending_requests`"
    )]
    UnmatchedOutput {
        /// The node.
        node: NodeId,
        /// The output as text.
        output: String,
    },
    /// The search has found no order, and has given up before it had tried all of them.
    #[error(
        "undecided: no order of the requests was found that explains their answers, but there are too many to try all; \
         `History::check_linearizable_hashed` decides more histories, as do fewer requests and answers that name their request"
    )]
    Undecided,
}
