//! The limits and the progress of a search that looks at them itself, between two states.

use super::LivenessReport;
use crate::watchdog::Watchdog;
use crate::watchdog::memory::rss_bytes;
use crate::{Options, Progress, Stop, Verdict};
use quorate_fair::Size;
use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// How often progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the limits of a search.
pub(crate) struct Watch {
    pub(crate) began: Instant,
    pub(crate) limits: Watchdog,
    pub(crate) initial_rss_bytes: Option<u64>,
    pub(crate) peak_rss_bytes: Cell<Option<u64>>,
    reported: RefCell<(Duration, usize)>,
    /// The depth for progress reports, if the search knows it.
    pub(crate) depth: Cell<usize>,
    /// States and edges.
    found: Cell<(usize, usize)>,
    pub(crate) stopped: Cell<Option<Stop>>,
}

impl Watch {
    pub(crate) fn new(began: Instant, limits: Watchdog) -> Self {
        let rss = rss_bytes();
        Watch {
            began,
            limits,
            initial_rss_bytes: rss,
            peak_rss_bytes: Cell::new(rss),
            reported: RefCell::new((Duration::ZERO, 0)),
            depth: Cell::new(0),
            found: Cell::default(),
            stopped: Cell::new(None),
        }
    }

    /// Reports the progress, and returns `Break` once a limit is reached.
    pub(crate) fn look(
        &self,
        options: &mut Options,
        found: quorate_fair::Progress,
    ) -> ControlFlow<()> {
        let rss = rss_bytes();
        self.peak_rss_bytes.set(self.peak_rss_bytes.get().max(rss));
        self.found.set((found.states, found.edges));
        let elapsed = self.began.elapsed();
        let mut reported = self.reported.borrow_mut();
        if elapsed - reported.0 >= PROGRESS_INTERVAL {
            let seconds = (elapsed - reported.0).as_secs_f64();
            let progress = Progress {
                shortening: false,
                states: found.edges,
                unique: found.states,
                rate: found.edges.saturating_sub(reported.1) as f64 / seconds,
                depth: self.depth.get(),
                rss_bytes: rss,
                elapsed,
            };
            *reported = (elapsed, found.edges);
            if let Some(listener) = &mut options.progress {
                listener(&progress);
            }
        }
        let stop = self.stopped.get().or_else(|| self.limits.limit(elapsed));
        self.stopped.set(stop);
        match stop {
            Some(_) => ControlFlow::Break(()),
            None => ControlFlow::Continue(()),
        }
    }

    /// `report`, whose properties are judged, with the size of its graph and the reason why the search ended.
    pub(crate) fn completed(
        &self,
        report: LivenessReport,
        size: Size,
        cut: bool,
        stop: Option<quorate_fair::Stop>,
    ) -> LivenessReport {
        let mut verdicts = report.properties.iter().map(|finding| finding.verdict);
        let refuted = verdicts.all(|verdict| verdict == Verdict::Refuted);
        let stopped = match stop {
            Some(quorate_fair::Stop::MaxStates | quorate_fair::Stop::MaxEdges) => {
                Some(Stop::States)
            }
            _ => self.stopped.get(),
        };
        // A search that was stopped has found more than it has explored.
        let (states, edges) = self.found.get();
        LivenessReport {
            states: size.states.max(states),
            edges: size.edges.max(edges),
            depth: size.depth,
            cut,
            seconds: self.began.elapsed().as_secs_f64(),
            peak_rss_bytes: self.peak_rss_bytes.get().max(rss_bytes()),
            initial_rss_bytes: self.initial_rss_bytes,
            // A search for a lasso has ended well if it has found one, wherever it stopped.
            stopped: stopped.filter(|_| !refuted),
            ..report
        }
    }
}
