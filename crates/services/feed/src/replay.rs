//! The replay of a member's event logs, of which the first ones may be from a release before 0.9.
//!
//! Those releases wrote other timestamps and positions, and a log does not name its release. But there are no downgrades. So if
//! a log differs, the replay begins again, and takes that log and all before it for those of an earlier release.

use crate::{Machine as Broadcast, member_config};
use quorate::NodeId;
use quorate::protocol::driver::{Divergence, Moment, ReplayReport, Replayer};
use quorate::protocol::views::{self, Views};
use quorate::protocol::{Effects, Event, Machine, View};
use std::convert::identity;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Replays the event logs of member `id`, in the order of its starts. `founders` is empty for a member that joined later.
///
/// Unlike [`quorate::protocol::driver::replay()`] with [`member_config`], this also accepts the effects of releases before 0.9. It then
/// logs a warning that names the last such log.
///
/// # Errors
///
/// The first difference from the recording, or a log that cannot be read.
pub fn replay(
    id: NodeId,
    founders: impl IntoIterator<Item = NodeId>,
    logs: &[PathBuf],
) -> Result<ReplayReport, Divergence> {
    let is_earlier = Arc::new(AtomicBool::new(false));
    let (current, flag) = (member_config(id, founders), is_earlier.clone());
    let config = views::Config::new(id, current.founders, move |view: &View| {
        ((current.within)(view), flag.clone())
    });
    let attempt = |earlier: &[PathBuf]| {
        let mut replayer = Replayer::<Views<Replayed>>::new(&config, logs);
        while let Some(moment) = replayer.advance()? {
            if let Moment::Started { .. } = moment {
                let (file, _) = replayer.place();
                is_earlier.store(earlier.iter().any(|one| one == file), Relaxed);
            }
        }
        Ok(replayer.report())
    };
    // The index of the log and of the step that differ.
    let place = |result: &Result<ReplayReport, Divergence>| match result {
        Err(Divergence::Effects { file, step, .. }) => {
            Some((logs.iter().position(|one| one == file)?, *step))
        }
        _ => None,
    };
    let mut result = attempt(&[]);
    let mut last_earlier = None;
    while let Some(differs @ (log, _)) = place(&result) {
        let next = attempt(&logs[..=log]);
        if place(&next).is_some_and(|again| again <= differs) {
            break;
        }
        result = next;
        last_earlier = Some(&logs[log]);
    }
    if let Some(last) = last_earlier {
        tracing::warn!(
            "the feed's event logs up to {} were compared with the clocks and positions of a release before 0.9, \
             because they differ from this release's",
            last.display()
        );
    }
    result
}

/// The feed's machine, which has the effects of a release before 0.9 while the flag in its configuration is set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Replayed(Broadcast);

impl Machine for Replayed {
    type Config = (<Broadcast as Machine>::Config, Arc<AtomicBool>);
    type Command = <Broadcast as Machine>::Command;
    type Message = <Broadcast as Machine>::Message;
    type Timer = <Broadcast as Machine>::Timer;
    type Record = <Broadcast as Machine>::Record;
    type Durable = <Broadcast as Machine>::Durable;
    type Output = <Broadcast as Machine>::Output;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        Broadcast::apply(durable, record);
    }

    fn start((config, _): &Self::Config, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        let mut inner = Effects::new();
        let machine = Broadcast::start(config, durable, &mut inner);
        fx.enclose(&mut inner, identity, identity, identity, identity);
        Replayed(machine)
    }

    fn step(
        &mut self,
        (config, is_earlier): &Self::Config,
        event: Event<Self>,
        fx: &mut Effects<Self>,
    ) {
        let event = match event {
            Event::Command(command) => Event::Command(command),
            Event::Receive { from, message } => Event::Receive { from, message },
            Event::Timeout(timer) => Event::Timeout(timer),
        };
        let mut inner = Effects::new();
        match is_earlier.load(Relaxed) {
            true => self.0.step_before_0_9(config, event, &mut inner),
            false => self.0.step(config, event, &mut inner),
        }
        fx.enclose(&mut inner, identity, identity, identity, identity);
    }

    fn compact(
        &self,
        (config, is_earlier): &Self::Config,
        last: Option<&Self::Record>,
    ) -> Vec<Self::Record> {
        match is_earlier.load(Relaxed) {
            true => self.0.compact_before_0_9(last),
            false => self.0.compact(config, last),
        }
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        Broadcast::backed(to, message, sender)
    }

    fn restore(
        (config, is_earlier): &Self::Config,
        durable: &Self::Durable,
        peer: &Self::Durable,
    ) -> Option<Vec<Self::Record>> {
        match is_earlier.load(Relaxed) {
            true => Some(Broadcast::restore_before_0_9(config, durable, peer)),
            false => Broadcast::restore(config, durable, peer),
        }
    }
}
