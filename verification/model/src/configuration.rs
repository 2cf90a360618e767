//! Configurations of any protocol in one list.
//!
//! There is a trait for each engine, because a protocol that implements one directly has its liveness search compiled
//! for its own types in an optimised build. [`boxed`] and [`liveness_checks`] use only code that is compiled once for all
//! protocols.

pub(crate) mod any;
pub(crate) mod known_bad_design;
pub(crate) mod typed;

use crate::configuration::any::AnyConfiguration;
use crate::report::Bound;
use crate::search::replay::replay_any;
use crate::system::any::AnyProtocol;
use crate::{
    CheckError, Counterexample, Covered, Declared, Explorable, LivenessReport, Options, Protocol,
    Replay, ReplayMismatch, Report, Tuning,
};
use crate::{check, check_covered, check_liveness, check_liveness_covered, explore_all, replay};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// A [`Protocol`] whose states are explored, without its types.
pub trait Configuration {
    /// See [`Protocol::name`].
    fn title(&self) -> &str;
    /// The bounds, as in [`Report::bounds`].
    fn limits(&self) -> Vec<Bound>;
    /// See [`Protocol::about`].
    fn description(&self) -> String {
        String::new()
    }
    /// The properties that the configuration declares, also those for the other engine; none by default.
    fn declared(&self) -> Declared {
        Declared::default()
    }
    /// See [`check()`](crate::check()).
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check(self: Box<Self>, options: Options) -> Result<Report, CheckError>;
    /// See [`check_covered`]. The default ignores `tuning`, and reports no coverage.
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check_covered(
        self: Box<Self>,
        options: Options,
        _tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError> {
        self.check(options).map(Covered::from)
    }
    /// See [`Protocol::set_bound`].
    fn change_bound(&mut self, _name: &str, _limit: u64) -> bool {
        false
    }
    /// The configuration for [`explore_all`].
    fn explorable(self: Box<Self>) -> Explorable;
    /// See [`explore()`](crate::explore()).
    ///
    /// # Errors
    ///
    /// If the address cannot be bound.
    fn explore(
        self: Box<Self>,
        address: SocketAddr,
        ready: Box<dyn FnOnce(SocketAddr)>,
    ) -> io::Result<()> {
        let name = self.title().to_owned();
        explore_all(&name, vec![self.explorable()], address, ready)
    }
    /// See [`replay()`](crate::replay()).
    ///
    /// # Errors
    ///
    /// See [`ReplayMismatch`].
    fn replay(self: Box<Self>, counterexample: &Counterexample) -> Result<Replay, ReplayMismatch>;
    /// [`Configuration::replay`] within the bounds of a tuning, which the default ignores.
    #[doc(hidden)]
    fn replay_tuned(
        self: Box<Self>,
        counterexample: &Counterexample,
        _tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        self.replay(counterexample)
    }
}

impl<P: Protocol> Configuration for P {
    fn title(&self) -> &str {
        Protocol::name(self)
    }

    fn limits(&self) -> Vec<Bound> {
        Protocol::bounds(self).list(self.nodes().len())
    }

    fn description(&self) -> String {
        Protocol::about(self)
    }

    fn declared(&self) -> Declared {
        Declared::of(self)
    }

    fn check(self: Box<Self>, options: Options) -> Result<Report, CheckError> {
        check(*self, options)
    }

    fn check_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError> {
        check_covered(*self, options, tuning)
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.set_bound(name, limit)
    }

    fn explorable(self: Box<Self>) -> Explorable {
        Explorable::new(*self)
    }

    fn replay(self: Box<Self>, counterexample: &Counterexample) -> Result<Replay, ReplayMismatch> {
        replay(*self, counterexample)
    }

    fn replay_tuned(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        replay_any(AnyProtocol::shared(Arc::new(*self)), counterexample, tuning)
    }
}

/// A configuration with a description of its own, where its protocol has none: a [`Scenario`](crate::Scenario), for example.
pub struct Explained<C> {
    /// The configuration.
    pub configuration: C,
    /// See [`Configuration::description`].
    pub description: &'static str,
}

impl<C: Configuration> Configuration for Explained<C> {
    fn title(&self) -> &str {
        self.configuration.title()
    }

    fn limits(&self) -> Vec<Bound> {
        self.configuration.limits()
    }

    fn description(&self) -> String {
        self.description.to_owned()
    }

    fn declared(&self) -> Declared {
        self.configuration.declared()
    }

    fn check(self: Box<Self>, options: Options) -> Result<Report, CheckError> {
        Box::new(self.configuration).check(options)
    }

    fn check_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError> {
        Box::new(self.configuration).check_covered(options, tuning)
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.configuration.change_bound(name, limit)
    }

    fn explorable(self: Box<Self>) -> Explorable {
        let explorable = Box::new(self.configuration).explorable();
        explorable.described(self.description)
    }

    fn replay(self: Box<Self>, counterexample: &Counterexample) -> Result<Replay, ReplayMismatch> {
        Box::new(self.configuration).replay(counterexample)
    }

    fn replay_tuned(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        Box::new(self.configuration).replay_tuned(counterexample, tuning)
    }
}

/// A [`Protocol`] whose liveness is decided, without its types.
pub trait LivenessCheck {
    /// See [`Protocol::name`].
    fn title(&self) -> &str;
    /// The bounds, as in [`LivenessReport::bounds`].
    fn limits(&self) -> Vec<Bound>;
    /// The properties that the configuration declares, also those for the other engine; none by default.
    fn declared(&self) -> Declared {
        Declared::default()
    }
    /// See [`check_liveness`].
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check_liveness(self: Box<Self>, options: Options) -> Result<LivenessReport, CheckError>;
    /// See [`check_liveness_covered`]. The default ignores `tuning`, and reports no coverage.
    ///
    /// # Errors
    ///
    /// See [`CheckError`].
    fn check_liveness_covered(
        self: Box<Self>,
        options: Options,
        _tuning: &Tuning,
    ) -> Result<Covered<LivenessReport>, CheckError> {
        self.check_liveness(options).map(Covered::from)
    }
    /// The configuration for [`explore_all`]; see [`Explorable::for_liveness`].
    fn liveness_explorable(self: Box<Self>) -> Option<Explorable> {
        None
    }
    /// Looks for the violation of a liveness property along the steps of `counterexample` and around them.
    ///
    /// # Errors
    ///
    /// See [`ReplayMismatch`]. By default, no counterexample fits.
    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        _tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        Err(ReplayMismatch::Property(counterexample.violates.clone()))
    }
    /// See [`Protocol::set_bound`].
    fn change_bound(&mut self, _name: &str, _limit: u64) -> bool {
        false
    }
}

impl<P: Protocol> LivenessCheck for P {
    fn title(&self) -> &str {
        Protocol::name(self)
    }

    fn limits(&self) -> Vec<Bound> {
        Protocol::bounds(self).list(self.nodes().len())
    }

    fn check_liveness(self: Box<Self>, options: Options) -> Result<LivenessReport, CheckError> {
        check_liveness(*self, options)
    }

    fn check_liveness_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<LivenessReport>, CheckError> {
        check_liveness_covered(*self, options, tuning)
    }

    fn liveness_explorable(self: Box<Self>) -> Option<Explorable> {
        Some(Explorable::for_liveness(*self))
    }

    fn declared(&self) -> Declared {
        Declared::of(self)
    }

    fn replay_liveness(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        crate::liveness::replay(
            AnyProtocol::undamaged(Arc::new(*self)),
            counterexample,
            tuning,
        )
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.set_bound(name, limit)
    }
}

/// Configurations of one protocol, for the engine that explores states.
pub fn boxed<P: Protocol>(configurations: Vec<P>) -> Vec<Box<dyn Configuration>> {
    let boxed = |one| AnyConfiguration::new(one) as Box<dyn Configuration>;
    configurations.into_iter().map(boxed).collect()
}

/// Configurations of one protocol, for the engine that decides liveness.
///
/// These build several times faster than configurations that are boxed directly, and search more slowly.
pub fn liveness_checks<P: Protocol>(configurations: Vec<P>) -> Vec<Box<dyn LivenessCheck>> {
    let boxed = |one| AnyConfiguration::new(one) as Box<dyn LivenessCheck>;
    configurations.into_iter().map(boxed).collect()
}
