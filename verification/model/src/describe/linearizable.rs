//! Linearizability of what the clients of a [`Scenario`](crate::Scenario) saw.

use crate::{History, Seen};
use quorate_machine::{Machine, NodeId};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

impl<M: Machine> History<M> {
    /// Whether some order of the requests explains all answers: each request takes effect at one moment between its
    /// invocation and its answer, on a single copy of the `object`.
    ///
    /// `execute` applies a request to that copy and returns its answer, and `answers` says whether an output can be the
    /// answer to a request. An output answers an open request to its own node, or one to another node if none of those
    /// matches. If several match, each is tried. A request without an answer may have taken effect or not.
    ///
    /// The result is also false if a node with an open request makes an output that matches no request, because `answers`
    /// may have overlooked a wrong answer. Remove notifications and refusals with [`History::without_outputs`] first.
    /// [`History::check_linearizable`] gives the reason for a failure.
    ///
    /// The time that this takes grows fast with the requests that overlap, so it is for short scripts.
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
        self.check_linearizable(object, execute, answers).is_ok()
    }

    /// [`History::is_linearizable`] with a reason, whose text suits [`Scenario::always_because`](crate::Scenario::always_because).
    ///
    /// # Errors
    ///
    /// If no pairing of answers with requests is linearizable. The error is that of the first pairing.
    pub fn check_linearizable<O: Clone>(
        &self,
        object: O,
        execute: impl Fn(&mut O, &M::Command) -> M::Output,
        answers: impl Fn(&M::Command, &M::Output) -> bool,
    ) -> Result<(), LinearizabilityError> {
        let pairings = Pairings {
            seen: self.seen(),
            answers: &answers,
        };
        let execute = &execute;
        let tester = LinearizabilityTester::new(Single::<M, O> { object, execute });
        pairings.check(0, tester, Vec::new())
    }
}

/// The reason why a [`History`] is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinearizabilityError {
    /// Every order of the requests gives other answers.
    #[error("no order of the requests explains their answers")]
    NoOrder,
    /// A node with an open request has made an output that answers no request.
    #[error(
        "{node} outputs {output}, which answers no request; if it is not meant to, remove it with `History::without_outputs`"
    )]
    UnmatchedOutput {
        /// The node.
        node: NodeId,
        /// The output as text.
        output: String,
    },
}

/// Each request is a thread of its own, named by its position in the history, because a client may continue without an
/// answer.
type Tester<'a, M, O> = LinearizabilityTester<usize, Single<'a, M, O>>;

/// The ways to pair the outputs of a history with its requests.
struct Pairings<'a, M: Machine> {
    seen: &'a [Seen<M>],
    answers: &'a dyn Fn(&M::Command, &M::Output) -> bool,
}

impl<M: Machine> Pairings<'_, M> {
    /// Checks the history from the position `first` on. `tester` has the earlier events, and `open` the positions of the
    /// earlier requests that have no answer yet.
    fn check<O: Clone>(
        &self,
        first: usize,
        mut tester: Tester<'_, M, O>,
        mut open: Vec<usize>,
    ) -> Result<(), LinearizabilityError> {
        for (at, seen) in self.seen.iter().enumerate().skip(first) {
            let (node, output) = match seen {
                Seen::Asked { command, .. } => {
                    open.push(at);
                    let invoked = tester.on_invoke(at, command.clone());
                    invoked.expect("each request has a thread of its own");
                    continue;
                }
                Seen::Told { node, output } => (*node, output),
            };
            let answer = |request: usize, tester: &mut Tester<'_, M, O>, open: &mut Vec<usize>| {
                open.retain(|other| *other != request);
                let returned = tester.on_return(request, output.clone());
                returned.expect("an open request has been invoked");
            };
            match self.candidates(&open, node, output)[..] {
                [] if self.is_unmatched(at, &open, node, output) => {
                    let output = format!("{output:?}");
                    return Err(LinearizabilityError::UnmatchedOutput { node, output });
                }
                [] => {}
                [request] => answer(request, &mut tester, &mut open),
                [oldest, ref others @ ..] => {
                    let check = |request| {
                        let (mut tester, mut open) = (tester.clone(), open.clone());
                        answer(request, &mut tester, &mut open);
                        self.check(at + 1, tester, open)
                    };
                    let result = check(oldest);
                    let fits = result.is_ok() || others.iter().any(|one| check(*one).is_ok());
                    return if fits { Ok(()) } else { result };
                }
            }
        }
        match tester.is_consistent() {
            true => Ok(()),
            false => Err(LinearizabilityError::NoOrder),
        }
    }

    /// The open requests that `output` can answer: those to its own node, or those to other nodes if there are none.
    fn candidates(&self, open: &[usize], node: NodeId, output: &M::Output) -> Vec<usize> {
        let matching = open.iter().filter(|at| self.is_answer(**at, output));
        let (own, others): (Vec<_>, _) = matching.partition(|at| self.is_request_to(**at, node));
        if own.is_empty() { others } else { own }
    }

    /// Whether the output at `at`, which answers no open request, may be an answer that `answers` has overlooked. One that
    /// matches an earlier request is a repeated answer.
    fn is_unmatched(&self, at: usize, open: &[usize], node: NodeId, output: &M::Output) -> bool {
        open.iter()
            .any(|request| self.is_request_to(*request, node))
            && !(0..at).any(|earlier| self.is_answer(earlier, output))
    }

    fn is_answer(&self, at: usize, output: &M::Output) -> bool {
        matches!(&self.seen[at], Seen::Asked { command, .. } if (self.answers)(command, output))
    }

    fn is_request_to(&self, at: usize, receiver: NodeId) -> bool {
        matches!(self.seen[at], Seen::Asked { node, .. } if node == receiver)
    }
}

/// The single copy of an object, to which requests are done one after the other.
struct Single<'a, M: Machine, O> {
    object: O,
    execute: &'a dyn Fn(&mut O, &M::Command) -> M::Output,
}

impl<M: Machine, O: Clone> Clone for Single<'_, M, O> {
    fn clone(&self) -> Self {
        Single {
            object: self.object.clone(),
            execute: self.execute,
        }
    }
}

impl<M: Machine, O> SequentialSpec for Single<'_, M, O> {
    type Op = M::Command;
    type Ret = M::Output;

    fn invoke(&mut self, command: &M::Command) -> M::Output {
        (self.execute)(&mut self.object, command)
    }
}
