//! The explorer: a web page on which one takes the steps of a model by hand.
//!
//! Every possible step can be chosen. The bounds apply only to the search, which looks for examples and counterexamples
//! on request. The page's address has the configuration and the steps that lead to the state, in the notation of a
//! [`Counterexample`](crate::Counterexample), so a link still leads to the same state when the order of choices has changed.
//!
//! The page shows a [`Subject`]: the nodes of a protocol, a plain model, or a recorded run.

mod background;
mod lassos;
pub(crate) mod look;
mod menu;
mod nodes;
mod polled;
mod recorded;
mod search;
mod server;
mod settle;

pub(crate) use background::Background;
pub(crate) use lassos::{Lasso, of_liveness};
pub(crate) use menu::Group;
pub(crate) use polled::UNPOLLED_MAX;
pub use recorded::RecordedRun;
pub(crate) use search::Searched;
pub(crate) use server::{Answer, admitted, answer, content, not_found, path};

use self::look::Look;
use self::nodes::Nodes;
use self::polled::Polled;
use self::settle::Settle;
use crate::search::actors::{ActorNetwork, QuorateProtocol};
use crate::system::actor_obstacle::ActorObstacle;
use crate::system::any::AnyProtocol;
use crate::{Bound, Counterexample, Cycle, Expectation, Protocol, System, Tuning};
use serde::Serialize;
use stateright::Model;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

type AnySystem = System<AnyProtocol>;
type AnyAction = <AnySystem as Model>::Action;

/// The number of invariants that the page lists first. `check` names as many in its summary.
pub(crate) const MAIN_INVARIANTS_MAX: usize = 3;

const NO_SEARCH_OF_PLAYGROUND: &str =
    "A playground is too large to search. For examples and verdicts, select another configuration.";
const NO_SEARCH_OF_SIMULATION: &str =
    "The model of a simulated run is not searched, because it may be too large.";

/// Serves a page for `protocol` at `address`, until the process ends: the states, step by step, as one chooses.
///
/// `ready` is called with the address once it is bound; with port 0 it is the one that the system chose.
///
/// # The page
///
/// - *Run until quiet* completes syncs, delivers the oldest messages and fires timers that were armed without a delay. It
///   skips messages that would change nothing, and stops when none is left, an invariant is false, or 100 steps are taken.
/// - In the table of nodes, lists are aligned by index and maps by key, up to 32 entries. The columns come from the
///   machine's `Debug` output, or from the `View` of an adapter, down to three levels of structs. If you implement
///   `Protocol::display_machine`, its line is shown instead.
/// - A step beyond a bound names that bound. A message that arrives but is ignored by its receiver is marked *no effect*.
/// - The list of properties begins with the violated invariants and the first three that the model declares. The
///   `sometimes` properties and the other invariants follow. A playground or a simulated run has no *example* buttons, and
///   lists a `sometimes` property only in the states where it is true.
/// - In a window of up to 850 pixels, the parts of the page are stacked, and the steps are listed below the diagram.
///
/// A search ends early in these cases:
///
/// | cause | result |
/// |---|---|
/// | You click *Stop the search*, or select another configuration. | The page keeps the examples that it has received. |
/// | The program has used three quarters of the memory, or a function of the model panics. | The page gives the reason. |
/// | No page has polled the search for 8 seconds, because you closed or reloaded it. | The search is discarded. |
///
/// A search continues while its tab is in the background. If the browser suspends the tab, the search starts again when you
/// return.
///
/// # Errors
///
/// If the address cannot be bound.
///
/// # Panics
///
/// As [`System::new`].
pub fn explore<P: Protocol>(
    protocol: P,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    let name = protocol.name().to_owned();
    explore_all(&name, vec![Explorable::new(protocol)], address, ready)
}

/// Serves a page for all `configurations` of the protocol called `name`, as [`explore`] does for one. The page opens
/// with the first one.
///
/// # Errors
///
/// If the address cannot be bound, or if there is no configuration.
pub fn explore_all(
    name: &str,
    configurations: Vec<Explorable>,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    explore_with_runs(name, configurations, &|_| None, address, ready)
}

/// [`explore_all`] that also opens the counterexamples of simulations. `run` returns the configuration for the title of
/// one, because each seed has its own.
///
/// # Errors
///
/// As [`explore_all`].
pub fn explore_with_runs(
    name: &str,
    configurations: Vec<Explorable>,
    run: &dyn Fn(&str) -> Option<Explorable>,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    if configurations.is_empty() {
        return Err(io::Error::other("no configuration to explore"));
    }
    let listener = TcpListener::bind(address)?;
    ready(listener.local_addr()?);
    server::serve(name, configurations, run, listener)
}

/// A configuration for [`explore_all`], without the types of its protocol.
pub struct Explorable {
    title: String,
    group: Group,
    heading: Heading,
    subject: Box<dyn Subject>,
    search: Option<Polled>,
    /// The lassos that a search has found or a file has led to. Their steps alone do not say where the cycle begins.
    lassos: Vec<Lasso>,
}

/// The parts of the page that are equal in all states of a configuration.
#[derive(Default, Serialize)]
pub(crate) struct Heading {
    pub(crate) kind: Kind,
    /// See [`Protocol::about`].
    pub(crate) about: String,
    /// See [`Protocol::notation`].
    pub(crate) notation: &'static [(&'static str, &'static str)],
    /// The property that a known-bad design or a recorded run breaks.
    pub(crate) breaks: Option<String>,
    pub(crate) bounds: Vec<Bound>,
    /// The reason why the page offers no search, for a configuration that no check searches.
    pub(crate) no_search: Option<&'static str>,
    /// The invariants that the model declares first. The page lists them above the other properties.
    pub(crate) main_invariants: Vec<&'static str>,
    /// The liveness properties, which the page shows instead of the properties of states.
    pub(crate) promises: Vec<String>,
}

/// The kind of a [`Subject`], which decides the controls that the page offers.
#[derive(Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    #[default]
    Nodes,
    Plain,
    Recorded,
}

/// A model that the page can show.
pub(crate) trait Subject {
    /// Takes the steps of `route` as far as they are possible, and describes the state after them.
    fn view(&self, route: &Route<'_>) -> View;
    /// Starts the search for examples and counterexamples.
    fn search(&self) -> Box<dyn Searching>;
    /// Replaces the bounds that `tuning` has.
    fn tune(&mut self, _: &Tuning) {}
    /// The lasso that the steps of a liveness counterexample still lead to.
    fn lasso(&self, _: &Counterexample) -> Option<Lasso> {
        None
    }
    /// The actor model within the same bounds.
    fn actors(&self, _: ActorNetwork) -> Result<QuorateProtocol, ActorObstacle> {
        Err(ActorObstacle::NoProtocol)
    }
}

/// The way to a state, as the page requests it.
#[derive(Default)]
pub(crate) struct Route<'a> {
    pub(crate) steps: &'a [String],
    /// The property that is false after the steps, if they come from a counterexample's file.
    pub(crate) violates: &'a str,
    /// The cycle, if the steps are a lasso.
    cycle: Option<&'a Cycle>,
    /// Whether the steps may have the names that an earlier release gave them.
    may_be_renamed: bool,
    /// The steps to take automatically afterwards.
    settle: Option<Settle>,
}

/// A state, the steps that led to it, and the steps that may follow.
#[derive(Default, Serialize)]
pub(crate) struct View {
    /// The steps before the state, as a counterexample has them.
    pub(crate) steps: Vec<String>,
    /// The reason why not all requested steps were taken.
    pub(crate) wrong: Option<String>,
    /// Whether the steps go further than a search does, so that an invariant may be false without a check failing.
    pub(crate) beyond: bool,
    /// The first bound that the steps have passed, if it has a name.
    pub(crate) bound: Option<String>,
    pub(crate) now: Look,
    /// The state one step earlier; after a run until quiet, the state in which that run began.
    pub(crate) before: Option<Look>,
    /// The state before the last step that is not a sync, if syncs have followed that step.
    pub(crate) before_syncs: Option<Look>,
    /// The reason why the automatic steps have ended.
    pub(crate) notice: Option<String>,
    /// The sequence diagram; empty for a subject without nodes.
    pub(crate) svg: String,
    /// Each step in the words of the diagram, for a subject with nodes.
    pub(crate) headlines: Vec<String>,
    /// The effect of each step as text. A subject with nodes only marks the steps that have none.
    pub(crate) changes: Vec<String>,
    /// The last step and then its effects, for a subject with nodes.
    pub(crate) details: Vec<String>,
    /// The last step that is not a sync and the syncs after it, each with its effects.
    pub(crate) details_with_syncs: Vec<String>,
}

/// The message for a `step` that cannot follow the `taken` ones.
pub(crate) fn impossible(taken: usize, step: &str) -> String {
    format!("Step {} is not possible here: {step}", taken + 1)
}

/// A search in the background. Dropping it ends its threads.
pub(crate) trait Searching {
    /// The progress so far. This is not called again once the search is done.
    fn progress(&mut self) -> Searched;
}

impl Explorable {
    /// See [`explore_all`].
    ///
    /// # Panics
    ///
    /// As [`System::new`].
    pub fn new<P: Protocol>(protocol: P) -> Self {
        Explorable::of(&AnyProtocol::shared(Arc::new(protocol)))
    }

    /// A configuration whose page shows the liveness properties, and searches for their lassos.
    ///
    /// # Panics
    ///
    /// As [`System::new`].
    pub fn for_liveness<P: Protocol>(protocol: P) -> Self {
        Explorable::with_liveness(AnyProtocol::undamaged(Arc::new(protocol)))
    }

    fn with_liveness(protocol: Arc<AnyProtocol>) -> Self {
        let subject = Box::new(Nodes::for_liveness(&protocol));
        let heading = Heading {
            promises: protocol.liveness().titles(),
            ..nodes::heading(&protocol)
        };
        Explorable::showing(protocol.name(), Group::Liveness, heading, subject)
    }

    pub(crate) fn of(protocol: &Arc<AnyProtocol>) -> Self {
        let (group, heading) = (Group::by_faults(&**protocol), nodes::heading(protocol));
        let subject = Box::new(Nodes::for_safety(protocol));
        Explorable::showing(protocol.name(), group, heading, subject)
    }

    pub(crate) fn showing(
        title: &str,
        group: Group,
        heading: Heading,
        subject: Box<dyn Subject>,
    ) -> Self {
        Explorable {
            title: title.to_owned(),
            group,
            heading,
            subject,
            search: None,
            lassos: Vec::new(),
        }
    }

    /// The configuration's name.
    pub fn title(&self) -> &str {
        &self.title
    }

    /// The reason why stateright's page cannot show the configuration on `network`, if it cannot.
    #[doc(hidden)]
    pub fn actor_obstacle(&self, network: ActorNetwork) -> Option<ActorObstacle> {
        self.actors(network).err()
    }

    /// The configuration with the bounds of `tuning`, as a check with that tuning has them.
    #[doc(hidden)]
    #[must_use]
    pub fn tuned(mut self, tuning: &Tuning) -> Self {
        self.heading.bounds = tuning.replace_limits(self.heading.bounds);
        self.subject.tune(tuning);
        self
    }

    /// Marks the configuration as one for taking steps by hand, with this title and more words about it.
    #[doc(hidden)]
    #[must_use]
    pub fn playground(mut self, title: &str, about: &str) -> Self {
        title.clone_into(&mut self.title);
        self.heading.about += about;
        self.group = Group::Playground;
        self.heading.no_search = Some(NO_SEARCH_OF_PLAYGROUND);
        self
    }

    pub(crate) fn heading(&self) -> &Heading {
        &self.heading
    }

    /// Replaces the description.
    pub(crate) fn described(mut self, about: &str) -> Self {
        about.clone_into(&mut self.heading.about);
        self
    }

    /// Marks the configuration as the model of a simulated run with this title.
    pub(crate) fn simulated(mut self, title: &str) -> Self {
        title.clone_into(&mut self.title);
        self.group = Group::Named("Simulated runs".to_owned());
        self.heading.no_search = Some(NO_SEARCH_OF_SIMULATION);
        self
    }

    /// Marks the configuration as a known-bad design that breaks this property.
    pub(crate) fn refuted_by(mut self, breaks: &'static str) -> Self {
        self.heading.breaks = Some(breaks.to_owned());
        self.group = Group::KnownBad;
        self
    }

    /// See [`Subject::actors`].
    pub(crate) fn actors(&self, network: ActorNetwork) -> Result<QuorateProtocol, ActorObstacle> {
        let model = self.subject.actors(network)?;
        match self.heading.breaks.is_some() && model.is_on_foreign_network() {
            true => Err(ActorObstacle::OtherNetwork),
            false => Ok(model),
        }
    }

    /// See [`Subject::view`]. Without a search there are no examples, so a `sometimes` property is listed only where it is true.
    fn view(&self, route: &Route<'_>) -> View {
        let mut view = self.subject.view(route);
        if self.heading.no_search.is_some() {
            let properties = &mut view.now.properties;
            properties.retain(|one| one.holds || one.expectation == Expectation::Always);
        }
        view
    }

    /// The progress of the search, which the first call begins.
    fn search(&mut self) -> Searched {
        let begin = || Polled::new(self.subject.search());
        let searched = self.search.get_or_insert_with(begin).progress();
        searched
            .lassos
            .iter()
            .for_each(|lasso| self.remember(lasso));
        searched
    }

    fn remember(&mut self, lasso: &Lasso) {
        if !self.lassos.contains(lasso) {
            self.lassos.push(lasso.clone());
        }
    }
}
