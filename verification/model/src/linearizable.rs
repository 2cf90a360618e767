//! Linearizability of what the clients of a [`Scenario`](crate::Scenario) saw.

use crate::{History, Seen};
use quorate_machine::Machine;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

impl<M: Machine> History<M> {
    /// Whether some order of the requests explains all answers: each request takes effect at one moment between its
    /// invocation and its answer, on a single copy of the `object`.
    ///
    /// `execute` applies a request to that copy and returns its answer, and `answers` says whether an output is the
    /// answer to a request; if several open requests match, the oldest is answered. A request without an answer may
    /// have taken effect or not. The time that this takes grows fast with the requests that overlap, so it is for short
    /// scripts.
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
        let mut tester = LinearizabilityTester::new(Single::<M, O> {
            object,
            execute: &execute,
        });
        let mut open = Vec::new();
        // Each request is a thread of its own: a client may go on without an answer, and the order in time remains.
        for (number, seen) in self.seen().iter().enumerate() {
            let noted = match seen {
                Seen::Asked { command, .. } => {
                    open.push((number, command));
                    tester.on_invoke(number, command.clone())
                }
                Seen::Told { output, .. } => {
                    let answered = open
                        .iter()
                        .position(|(_, command)| answers(command, output));
                    let Some(at) = answered else { continue };
                    tester.on_return(open.remove(at).0, output.clone())
                }
            };
            if noted.is_err() {
                return false;
            }
        }
        tester.is_consistent()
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
