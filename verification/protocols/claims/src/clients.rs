//! A client: it acquires, writes and releases, it enters and leaves a barrier, or it adds to a counter.

use crate::system::{Message, NAME, Node, Record, SERVICE, System, Timer};
use quorate_claims::counter::{Addition, Swap};
use quorate_claims::{ClaimId, Command, LeaseId, Outcome, Place};
use quorate_machine::{Effects, Event};
use std::collections::BTreeMap;

/// The work of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// A lock that allows so many holders at a time.
    Lock(u32),
    /// A barrier for so many parties.
    Barrier(u32),
    /// An addition of this positive amount.
    Counter(i64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    #[default]
    Idle,
    Acquiring,
    /// With this token, as far as the client knows.
    Holding(u64),
    Releasing,
    /// With the round, once the service has named it.
    Entering(Option<u64>),
    GivingUp(u64),
    Leaving(u64),
    Adding(Addition),
}

/// The state of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    pub(crate) phase: Phase,
    /// The number of times that it has begun its task, which is also the number of its claim.
    begun: u64,
    /// The outcome of entering, by round.
    pub(crate) entered: BTreeMap<u64, Outcome>,
    /// The outcome of leaving, by round.
    pub(crate) left: BTreeMap<u64, Outcome>,
    /// The results of its additions.
    pub(crate) added: Vec<Addition>,
    /// The number of its latest request to the counter.
    request: u64,
}

impl Client {
    pub(crate) fn is_finished(&self, system: &System) -> bool {
        self.phase == Phase::Idle && self.begun > system.repeats
    }

    pub(crate) fn last_round(&self) -> u64 {
        self.entered.last_key_value().map_or(0, |(round, _)| *round)
    }

    pub(crate) fn step(
        &mut self,
        system: &System,
        lease: LeaseId,
        event: Event<Node>,
        fx: &mut Effects<Node>,
    ) {
        let before = self.phase;
        let task = system.tasks[lease.0 as usize - 1];
        match event {
            Event::Timeout(Timer::Retry) => {
                self.request(task, lease, self.phase, fx);
                return fx.arm(Timer::Retry, 20..=40);
            }
            Event::Receive {
                message: Message::Expired,
                ..
            } => return fx.disarm(Timer::Retry),
            Event::Timeout(timer) => self.timeout(task, timer),
            Event::Receive { message, .. } => self.receive(system, task, &message),
            Event::Command(()) if before == Phase::Idle && !self.is_finished(system) => {
                self.timeout(task, Timer::Proceed)
            }
            Event::Command(()) => {}
        }
        let phase = self.phase;
        if phase == before {
            return;
        }
        if let Phase::Adding(_) = phase {
            self.request += 1;
        }
        if phase == Phase::Releasing && !system.retries {
            self.phase = Phase::Idle;
        }
        if system.crashes {
            fx.persist(Record::Client(self.clone()));
        }
        // The model delays a write without limit. A simulation needs a holder that writes late.
        if let (Phase::Holding(token), Some(to)) = (
            if system.retries { before } else { phase },
            system.writes_to,
        ) {
            fx.send(to, Message::Write(token));
        }
        match phase {
            Phase::Entering(Some(_)) => {}
            Phase::Holding(_) if !system.election => {}
            _ => self.request(task, lease, phase, fx),
        }
        self.set_timers(system, lease, fx);
    }

    fn timeout(&mut self, task: Task, timer: Timer) {
        self.phase = match (self.phase, timer) {
            (Phase::Idle, Timer::Proceed) => {
                self.begun += 1;
                match task {
                    Task::Lock(_) => Phase::Acquiring,
                    Task::Barrier(_) => Phase::Entering(None),
                    Task::Counter(_) => Phase::Adding(Addition::Read),
                }
            }
            (Phase::Holding(_), Timer::Proceed) | (Phase::Acquiring, Timer::Deadline) => {
                Phase::Releasing
            }
            (Phase::Entering(Some(round)), Timer::Deadline) => Phase::GivingUp(round),
            (Phase::Adding(addition), Timer::Deadline) => {
                self.adding(addition.after_swap(Swap::Unknown))
            }
            (phase, _) => phase,
        };
    }

    fn receive(&mut self, system: &System, task: Task, message: &Message) {
        self.phase = match (self.phase, message) {
            (Phase::Acquiring, &Message::Granted { number, token }) if number == self.begun => {
                Phase::Holding(token)
            }
            (Phase::Releasing, &Message::Released(number)) if number == self.begun => Phase::Idle,
            (Phase::Entering(None), &Message::Entering(Place::Waiting { round, .. }))
                if round > self.last_round() =>
            {
                Phase::Entering(Some(round))
            }
            (
                Phase::Entering(_) | Phase::GivingUp(_),
                &Message::Entering(Place::Ended { round, outcome }),
            ) if round > self.last_round() => {
                self.entered.insert(round, outcome);
                match outcome {
                    Outcome::Open if system.double => Phase::Leaving(round),
                    _ => Phase::Idle,
                }
            }
            (Phase::Leaving(own), &Message::Leaving(Place::Ended { round, outcome }))
                if round == own =>
            {
                self.left.insert(round, outcome);
                Phase::Idle
            }
            (Phase::Adding(_), &Message::Value(request, reading)) if request == self.request => {
                let Task::Counter(amount) = task else { return };
                self.adding(Addition::after_read(amount, reading))
            }
            (Phase::Adding(addition), &Message::Swapped(request, swap))
                if request == self.request =>
            {
                self.adding(addition.after_swap(swap))
            }
            (phase, _) => phase,
        };
    }

    fn adding(&mut self, addition: Addition) -> Phase {
        if matches!(addition, Addition::Read | Addition::Swap { .. }) {
            return Phase::Adding(addition);
        }
        self.added.push(addition);
        Phase::Idle
    }

    /// Sends the request that belongs to a phase.
    fn request(&self, task: Task, lease: LeaseId, phase: Phase, fx: &mut Effects<Node>) {
        if let Phase::Adding(addition) = phase {
            return fx.send(SERVICE, Message::Counter(self.request, addition));
        }
        let (Task::Lock(count) | Task::Barrier(count)) = task else {
            return;
        };
        let (name, number) = (NAME.clone(), self.begun);
        let id = ClaimId { lease, number };
        let command = match phase {
            Phase::Idle | Phase::Adding(_) => return,
            Phase::Acquiring => Command::Claim {
                id,
                name,
                holders: count,
                value: lease.0.to_string().into(),
                waits: true,
            },
            Phase::Holding(_) => Command::Proclaim {
                id,
                value: format!("{} is ready", lease.0).into(),
            },
            Phase::Releasing => Command::Release { id },
            Phase::Entering(_) => Command::Arrive {
                lease,
                name,
                parties: count,
                after: self.last_round(),
            },
            Phase::GivingUp(round) => Command::GiveUp { lease, name, round },
            Phase::Leaving(round) => Command::Leave { lease, name, round },
        };
        fx.send(SERVICE, Message::Request(command));
    }

    pub(crate) fn set_timers(&self, system: &System, lease: LeaseId, fx: &mut Effects<Node>) {
        let is_active = matches!(self.phase, Phase::Idle | Phase::Holding(_));
        let may_give_up = matches!(
            self.phase,
            Phase::Acquiring | Phase::Entering(Some(_)) | Phase::Adding(Addition::Swap { .. })
        );
        let proceeds = match self.phase {
            // In a simulation a request begins the task.
            Phase::Idle => !system.retries && !self.is_finished(system),
            _ => is_active,
        };
        let timers = [
            (Timer::Proceed, proceeds, 1..=80),
            (
                Timer::Deadline,
                may_give_up && lease.0 <= system.giving_up,
                1..=200,
            ),
            (Timer::Retry, !is_active && system.retries, 20..=40),
        ];
        for (timer, armed, ticks) in timers {
            match armed {
                true => fx.arm(timer, ticks),
                false => fx.disarm(timer),
            }
        }
    }
}
