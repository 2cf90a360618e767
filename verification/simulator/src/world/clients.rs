//! The requests of the subject's clients, on their way to the nodes.

use super::World;
use crate::fault::Fault;
use crate::queue::What;
use crate::trial::Trials;
use crate::{Subject, Time};

impl<S: Subject> World<S> {
    pub(super) fn client(&mut self, client: usize) {
        let random = &mut self.random.clients;
        let wake = if self.driver.aim().is_some() && self.calm.is_none() {
            let mut trials = Trials {
                nodes: &self.nodes,
                steps: self.steps,
                account: &mut self.aimed.trials,
            };
            self.subject
                .wake_aimed(client, self.now, random, &mut trials)
        } else {
            self.subject.wake(client, self.now, random)
        };
        if let Some((node, command)) = wake.ask {
            self.requests_missing += 1;
            if let Some(log) = &mut self.driver.timers {
                log.request(self.now);
            }
            let takes = Time(random.within(50..=500));
            let lossy = |fault: &usize| match self.faults[*fault].fault {
                Fault::Loss(percent) => random.percent(percent),
                _ => false,
            };
            if self.active.iter().any(lossy) {
                self.counts.lost += 1;
            } else {
                self.queue
                    .push(self.now + takes, What::Command(node, client, command));
            }
        }
        if let Some(again) = wake.again {
            self.queue.push(self.now + again, What::Client(client));
        }
    }
}
