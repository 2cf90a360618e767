//! From one view to the next.

use crate::{Config, Output, Part, Record, Timer, View, Views};
use quorate_machine::{Effects, Machine, NodeId};
use std::sync::Arc;

impl<M: Machine> Views<M> {
    /// The number of the latest view that this node has heard of.
    fn heard_of(&self) -> u64 {
        let next = self.next.as_ref();
        next.map_or(self.view.number, |next| next.number)
    }

    /// The view `next` was decided.
    pub(crate) fn on_next(&mut self, config: &Config<M>, next: View, fx: &mut Effects<Self>) {
        if next.number <= self.heard_of() {
            return;
        }
        self.sources.clear();
        if !next.has(config.id) {
            return self.leave(next, fx);
        }
        fx.persist(Record::Next(next.clone()));
        self.next = Some(next);
        self.entered = None;
        self.enter_if_known(config, fx);
        self.fetch(config, fx);
    }

    /// A node that is no member forgets everything: if it is one again later, it may be with another disk.
    fn leave(&mut self, view: View, fx: &mut Effects<Self>) {
        fx.persist(Record::Left(view.clone()));
        fx.output(Output::Left(view.clone()));
        fx.disarm(Timer::Fetch);
        self.view = view;
        self.next = None;
        self.part = None;
        self.entered = None;
    }

    /// Whether what is known includes all that came to be before `next`.
    ///
    /// A member that has not entered the view before never will, as it has heard of this one. So it had no part in that view, and counts
    /// as one that has stopped. One at least must have entered it, and knows of all earlier views.
    fn is_known(&self, config: &Config<M>, next: &View) -> bool {
        let told = self.sources.iter().filter(|(_, source)| source.is_complete);
        let told: Vec<(NodeId, &View)> = told.map(|(node, source)| (*node, &source.of)).collect();
        if told.iter().any(|(_, of)| of.number == next.number) {
            return true; // that one has entered
        }
        let own = self.part.is_some().then_some(&self.view);
        let mut entered = told.iter().map(|(_, of)| *of).chain(own);
        let Some(before) = entered.find(|of| of.number + 1 == next.number) else {
            return false;
        };
        let stopped = told.iter().map(|(node, _)| *node).chain([config.id]);
        before.is_stopped_by(stopped.filter(|node| before.has(*node)).count())
    }

    /// Enters the next view as soon as enough is known of the one before.
    pub(crate) fn enter_if_known(&mut self, config: &Config<M>, fx: &mut Effects<Self>) {
        let Some(next) = self.next.take() else {
            return;
        };
        if !self.is_known(config, &next) {
            self.next = Some(next);
            return;
        }
        if next.name(config.id) != self.view.name(config.id) && self.part.take().is_some() {
            // This member has missed that it was removed for a while.
            fx.persist(Record::Left(self.view.clone()));
        }
        let is_new = self.part.is_none();
        let within = (config.within)(&next);
        let mut durable = self.recorded();
        let mut learned = Vec::new();
        for source in std::mem::take(&mut self.sources).into_values() {
            if !source.is_complete || source.of.number + 1 < next.number {
                continue;
            }
            for record in (config.learn)(&within, &durable, &source.durable) {
                M::apply(&mut durable, &record);
                fx.persist(Record::Part(record.clone()));
                learned.push(record);
            }
        }
        fx.persist(Record::Entered(next.clone()));
        fx.disarm(Timer::Fetch);
        self.view = next.clone();
        let mut inner = Effects::new();
        self.begin(config, &durable, &mut inner);
        self.adopt(inner, fx);
        fx.output(Output::Entered {
            view: next,
            learned,
            is_new,
        });
        self.announce(config, fx);
    }

    /// The durable state that this node's own records produce.
    fn recorded(&self) -> M::Durable {
        let mut durable = M::Durable::default();
        let Some(part) = &self.part else {
            return durable;
        };
        let mut last: Option<M::Record> = None;
        loop {
            let records = part.machine.compact(&part.config, last.as_ref());
            for record in &records {
                M::apply(&mut durable, record);
            }
            match records.into_iter().next_back() {
                Some(record) => last = Some(record),
                None => return durable,
            }
        }
    }

    /// Starts the protocol's machine in the present view, if this node is a member of it.
    pub(crate) fn begin(
        &mut self,
        config: &Config<M>,
        durable: &M::Durable,
        inner: &mut Effects<M>,
    ) {
        self.part = self.view.has(config.id).then(|| {
            let within = Arc::new((config.within)(&self.view));
            Part {
                machine: M::start(&within, durable, inner),
                config: within,
            }
        });
    }
}
