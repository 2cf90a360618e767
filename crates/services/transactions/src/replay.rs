//! The replay of a member's event logs, of which the first ones may be from earlier releases.
//!
//! Releases before 0.9 passed an abort to the store before it was durable, and 0.9 reported one without a majority. So their
//! steps have other effects. A log does not name its release, but there are no downgrades: the logs of earlier releases come first.

use bytes::Bytes;
use quorate::Wire;
use quorate::protocol::View;
use quorate::protocol::driver::{Divergence, Moment, ReplayReport, Replayer};
use quorate::protocol::machine::{Effects, Event, Machine, NodeId};
use quorate::protocol::views::{self, Views};
use quorate_commit::{self as commit, Commit, Work};
use std::convert::identity;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Replays the event logs of member `id`, in the order of its starts. `founders` is empty for a member that joined later.
///
/// Unlike [`quorate::protocol::driver::replay()`] with [`member_config`](crate::member_config), this also accepts the aborts of releases
/// up to 0.9, and of a store that [outlives its member](crate::Participant::outlives_member). It logs a warning that names the last
/// log whose aborts did not wait for the disk.
///
/// # Errors
///
/// The first difference from the recording, or a log that cannot be read.
pub fn replay(
    id: NodeId,
    founders: impl IntoIterator<Item = NodeId>,
    logs: &[PathBuf],
) -> Result<ReplayReport, Divergence> {
    History::<Bytes>::new(id, founders, logs)
        .best_attempt()
        .result
}

/// The releases with different effects, as indexes of [`Ends`].
const BEFORE_0_9: usize = 0;
const RELEASE_0_9: usize = 1;
const CURRENT: usize = 2;

/// For each earlier release, the number of moments that it or an older one has recorded.
pub(crate) type Ends = [u64; CURRENT];

/// The event logs of a member with the default configuration.
pub(crate) struct History<'a, W: Work> {
    config: views::Config<Replayed<W>>,
    /// The release whose effects a machine has that starts now.
    release: Arc<AtomicUsize>,
    logs: &'a [PathBuf],
}

/// One replay of a [`History`].
pub(crate) struct Attempt {
    /// The moments that were attributed to earlier releases.
    pub(crate) ends: Ends,
    pub(crate) result: Result<ReplayReport, Divergence>,
    /// The number of moments that matched the recording.
    matched: u64,
    /// The number of moments before the last start of the process that was reached.
    before_last_start: u64,
    /// The number of logs that were attributed to a release before 0.9.
    earlier_logs: usize,
}

impl<'a, W: Work + Wire> History<'a, W> {
    pub(crate) fn new(
        id: NodeId,
        founders: impl IntoIterator<Item = NodeId>,
        logs: &'a [PathBuf],
    ) -> Self {
        let release = Arc::new(AtomicUsize::new(CURRENT));
        let (current, shared) = (crate::member_config(id, founders), release.clone());
        let within = move |view: &View| {
            let (mut config, release) = ((current.within)(view), shared.load(Relaxed));
            config.is_removable = release == CURRENT;
            (config, release == BEFORE_0_9)
        };
        let config = views::Config::<Replayed<W>> {
            learn: |(config, _), durable, peer| commit::take_over(config, durable, peer),
            ..views::Config::new(id, current.founders, within)
        };
        History {
            config,
            release,
            logs,
        }
    }

    /// Returns the attempt that matches most of the recording. It tries ever older releases for the first log, and keeps each
    /// release until the log that cannot be from it.
    pub(crate) fn best_attempt(&self) -> Attempt {
        let mut best = self.attempt([0; CURRENT], &mut drop);
        for oldest in [RELEASE_0_9, BEFORE_0_9] {
            let mut ends = [0; CURRENT];
            ends[oldest..].fill(u64::MAX);
            for newest in oldest..=CURRENT {
                if !matches!(best.result, Err(Divergence::Effects { .. })) {
                    break;
                }
                let next = self.attempt(ends, &mut drop);
                if let Some(end) = ends.get_mut(newest) {
                    *end = next.before_last_start;
                }
                if next.matched > best.matched {
                    best = next;
                }
            }
        }
        if let Some(last) = self.logs[..best.earlier_logs].last() {
            tracing::warn!(
                "the event logs of transactions up to {} have aborts that did not wait for the disk, which is expected \
                 only of a release before 0.9, or of a store that outlives its member",
                last.display()
            );
        }
        best
    }

    /// Replays the logs, and passes each moment to `each`.
    pub(crate) fn attempt(
        &self,
        ends: Ends,
        each: &mut dyn FnMut(Moment<Views<Replayed<W>>>),
    ) -> Attempt {
        let mut replayer = Replayer::<Views<Replayed<W>>>::new(&self.config, self.logs);
        let (mut matched, mut before_last_start, mut earlier_logs) = (0, 0, 0);
        let result = loop {
            let release = ends.iter().position(|end| matched < *end);
            self.release.store(release.unwrap_or(CURRENT), Relaxed);
            match replayer.advance() {
                Ok(Some(moment)) => {
                    if let Moment::Started { .. } = moment {
                        before_last_start = matched;
                        if release == Some(BEFORE_0_9) {
                            let (file, _) = replayer.place();
                            let index = self.logs.iter().position(|one| one == file);
                            earlier_logs = index.map_or(0, |index| index + 1);
                        }
                    }
                    matched += 1;
                    each(moment);
                }
                Ok(None) => break Ok(replayer.report()),
                Err(divergence) => break Err(divergence),
            }
        };
        Attempt {
            ends,
            result,
            matched,
            before_last_start,
            earlier_logs,
        }
    }
}

/// The machine of transactions, which has the effects of a release before 0.9 if the flag in its configuration is set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replayed<W>(Commit<W>);

impl<W: Work> Machine for Replayed<W> {
    type Config = (commit::Config, bool);
    type Command = commit::Command<W>;
    type Message = commit::Message<W>;
    type Timer = commit::Timer;
    type Record = commit::Record;
    type Durable = commit::Durable;
    type Output = commit::Output<W>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        Commit::<W>::apply(durable, record);
    }

    fn start(
        (config, is_earlier): &Self::Config,
        durable: &Self::Durable,
        fx: &mut Effects<Self>,
    ) -> Self {
        let mut inner = Effects::new();
        let machine = match is_earlier {
            true => Commit::start_aborting_at_once(config, durable, &mut inner),
            false => Commit::start(config, durable, &mut inner),
        };
        fx.enclose(&mut inner, identity, identity, identity, identity);
        Replayed(machine)
    }

    fn step(&mut self, (config, _): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let event = match event {
            Event::Command(command) => Event::Command(command),
            Event::Receive { from, message } => Event::Receive { from, message },
            Event::Timeout(timer) => Event::Timeout(timer),
        };
        let mut inner = Effects::new();
        self.0.step(config, event, &mut inner);
        fx.enclose(&mut inner, identity, identity, identity, identity);
    }

    fn compact(
        &self,
        (config, _): &Self::Config,
        last: Option<&Self::Record>,
    ) -> Vec<Self::Record> {
        self.0.compact(config, last)
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        Commit::backed(to, message, sender)
    }
}
