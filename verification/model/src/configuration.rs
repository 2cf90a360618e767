//! Configurations of any protocol in one list.

pub(crate) mod known_bad_design;
pub(crate) mod liveness;

use self::known_bad_design::judge_refutation;
use crate::report::Bound;
use crate::search::check::check_any;
use crate::search::replay::replay_except;
use crate::system::any::AnyProtocol;
use crate::{
    CheckError, Counterexample, Covered, Declared, Explorable, Options, Protocol, Replay,
    ReplayMismatch, Report, Tuning,
};
use std::sync::Arc;

/// The general bounds of a playground, at least. A run that is chosen by hand does not reach them.
const ROOM: [(&str, u64); 2] = [("messages in flight", 32), ("unsynced batches a node", 8)];

/// A description of a [`SafetyCheck`]: a [`Protocol`], a [`KnownBadDesign`](crate::KnownBadDesign), or an [`Explained`] one.
pub trait Configuration {
    /// See [`Protocol::name`].
    fn title(&self) -> &str;
    /// Converts the description to the check.
    fn into_check(self: Box<Self>) -> SafetyCheck;
}

impl<P: Protocol> Configuration for P {
    fn title(&self) -> &str {
        self.name()
    }

    fn into_check(self: Box<Self>) -> SafetyCheck {
        SafetyCheck {
            protocol: self,
            description: None,
            breaks: None,
            playground: None,
            tuning: Tuning::default(),
        }
    }
}

/// A configuration with a description of its own, where its protocol has none: a [`Scenario`](crate::Scenario), for example.
pub struct Explained<C> {
    /// The configuration.
    pub configuration: C,
    /// See [`SafetyCheck::description`].
    pub description: &'static str,
}

impl<C: Configuration> Configuration for Explained<C> {
    fn title(&self) -> &str {
        self.configuration.title()
    }

    fn into_check(self: Box<Self>) -> SafetyCheck {
        SafetyCheck {
            description: Some(self.description),
            ..SafetyCheck::new(self.configuration)
        }
    }
}

/// Configurations of one protocol, for the engine that explores states.
pub fn boxed<P: Protocol>(configurations: Vec<P>) -> Vec<Box<dyn Configuration>> {
    let boxed = |one| Box::new(one) as Box<dyn Configuration>;
    configurations.into_iter().map(boxed).collect()
}

/// A [`Protocol`] whose states are explored, without its types.
pub struct SafetyCheck {
    protocol: Box<dyn Erasable>,
    /// Replaces [`Protocol::about`].
    description: Option<&'static str>,
    /// The property that a known-bad design must violate.
    breaks: Option<&'static str>,
    /// The title of a playground, and the words that follow its description.
    playground: Option<(&'static str, &'static str)>,
    /// The changes that apply to the search, the replay and the explorer.
    pub tuning: Tuning,
}

impl SafetyCheck {
    /// The check that `configuration` describes.
    pub fn new(configuration: impl Configuration) -> Self {
        Box::new(configuration).into_check()
    }

    /// Makes this a configuration for taking steps by hand, with wider bounds, another title and more words about it.
    #[doc(hidden)]
    #[must_use]
    pub fn playground(mut self, title: &'static str, about: &'static str) -> Self {
        self.playground = Some((title, about));
        for bound in self.limits() {
            if let Some((name, least)) = ROOM.iter().find(|(name, _)| *name == bound.name) {
                self.tuning.set_bound(name, bound.limit.max(*least));
                self.protocol.change_bound(name, bound.limit.max(*least));
            }
        }
        self
    }

    /// See [`Protocol::name`].
    pub fn title(&self) -> &str {
        self.playground
            .map_or(self.protocol.title(), |(title, _)| title)
    }

    /// The bounds, as in [`Report::bounds`].
    pub fn limits(&self) -> Vec<Bound> {
        self.tuning.replace_limits(self.protocol.limits())
    }

    /// See [`Protocol::about`].
    pub fn description(&self) -> String {
        self.description
            .map_or_else(|| self.protocol.description(), str::to_owned)
    }

    /// The properties that the configuration declares, also those for the liveness search.
    pub fn declared(&self) -> Declared {
        match self.breaks {
            Some(breaks) => Declared {
                safety: vec![breaks.to_owned()],
                must_fail: vec![breaks.to_owned()],
                actor_obstacle: self.protocol.declared().actor_obstacle,
                ..Declared::default()
            },
            None => self.protocol.declared(),
        }
    }

    /// Changes a bound by [`Protocol::set_bound`], or else by the tuning. Returns whether that is possible.
    pub fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        let is_own = self.protocol.change_bound(name, limit);
        // An earlier limit in the tuning would override the protocol's.
        if is_own && self.tuning.limit(name).is_none() {
            return true;
        }
        self.tuning.set_bound(name, limit) || is_own
    }

    /// See [`check_covered`](crate::check_covered).
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    pub fn check(self, options: Options) -> Result<Covered<Report>, CheckError> {
        let mut covered = check_any(self.protocol.erased(), options, &self.tuning)?;
        if let Some(breaks) = self.breaks {
            judge_refutation(&mut covered.report, breaks);
        }
        Ok(covered)
    }

    /// See [`replay()`](crate::replay()).
    ///
    /// # Errors
    ///
    /// See [`ReplayMismatch`].
    pub fn replay(self, counterexample: &Counterexample) -> Result<Replay, ReplayMismatch> {
        replay_except(
            self.protocol.erased(),
            counterexample,
            &self.tuning,
            self.breaks,
        )
    }

    /// The configuration for [`explore_all`](crate::explore_all).
    pub fn explorable(self) -> Explorable {
        let mut explorable = Explorable::of(&self.protocol.erased()).tuned(&self.tuning);
        if let Some(breaks) = self.breaks {
            explorable = explorable.refuted_by(breaks);
        }
        if let Some(description) = self.description {
            explorable = explorable.described(description);
        }
        match self.playground {
            Some((title, about)) => explorable.playground(title, about),
            None => explorable,
        }
    }
}

/// A protocol whose bounds can still be changed. An [`AnyProtocol`] is shared, so its bounds are fixed.
trait Erasable: Configuration {
    fn limits(&self) -> Vec<Bound>;
    fn description(&self) -> String;
    fn declared(&self) -> Declared;
    fn change_bound(&mut self, name: &str, limit: u64) -> bool;
    fn erased(self: Box<Self>) -> Arc<AnyProtocol>;
}

impl<P: Protocol> Erasable for P {
    fn limits(&self) -> Vec<Bound> {
        self.resolved_bounds().list(self.nodes().len())
    }

    fn description(&self) -> String {
        self.about()
    }

    fn declared(&self) -> Declared {
        Declared::of(self)
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.set_bound(name, limit)
    }

    fn erased(self: Box<Self>) -> Arc<AnyProtocol> {
        AnyProtocol::shared(Arc::new(*self))
    }
}
