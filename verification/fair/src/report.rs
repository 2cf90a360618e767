//! The result of a check, with the verdict on each property.

use crate::bad::Bad;
use crate::components::Components;
use crate::cycle::Cycles;
use crate::explore::Explored;
use crate::fairness::Fairness;
use crate::lasso::Lasso;
use crate::property::Form;
use crate::replay::CheckError;
use crate::stall::{Progressing, Stall};
use crate::stem;
use stateright::Model;
use std::fmt;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// The result of a check under one assignment of fairness.
#[derive(Clone, Debug)]
pub struct Report<S, A, C> {
    /// The size of the graph.
    pub size: Size,
    /// Whether states outside of the boundary were left out: what holds then holds of the behaviours
    /// that stay inside.
    pub bounded: bool,
    /// Why the exploration ended early, if it did.
    pub stop: Option<Stop>,
    /// Duration of the exploration.
    pub exploration: Duration,
    /// The classes that occur, in order.
    pub classes: Vec<ClassReport<C>>,
    /// The properties, in the order in which they were added.
    pub properties: Vec<PropertyReport<S, A, C>>,
}

/// The size of a graph.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Distinct states.
    pub states: usize,
    /// Edges: distinct in source, class and target, and without those that change nothing.
    pub edges: usize,
    /// States on the longest of all shortest paths from an initial state.
    pub depth: usize,
    /// The most states that waited to be expanded: only these are held whole.
    pub widest_frontier: usize,
    /// Bytes that are kept for the states.
    pub state_bytes: usize,
    /// Bytes that are kept for the edges.
    pub edge_bytes: usize,
}

/// The reason why an exploration ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// There are more states than were allowed for.
    MaxStates,
    /// There are more than 2^32 edges.
    MaxEdges,
    /// The progress callback returned `Break`.
    Interrupted,
}

/// A class of actions that occurs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassReport<C> {
    /// The class.
    pub class: C,
    /// The fairness assumed for the class.
    pub fairness: Fairness,
    /// The number of edges of the class.
    pub edges: usize,
}

/// The result for one property.
#[derive(Clone, Debug)]
pub struct PropertyReport<S, A, C> {
    /// The property's name.
    pub name: String,
    /// The property's temporal form.
    pub form: Form,
    /// The verdict.
    pub verdict: Verdict<S, A, C>,
    /// States of the part of the graph where a violation could be.
    pub region: usize,
    /// Strongly connected components examined in that region, including subcomponents.
    pub components: usize,
    /// Examined components that allow a fair cycle.
    pub fair_components: usize,
    /// Bytes that the decision needed at most, beside the graph.
    pub bytes: usize,
    /// Time taken to decide the property.
    pub time: Duration,
}

/// Whether a property holds.
#[derive(Clone, Debug)]
pub enum Verdict<S, A, C> {
    /// The property holds for all fair behaviours within the boundary.
    Holds,
    /// This fair behaviour violates the property.
    Violated(Box<Lasso<S, A, C>>),
    /// No violation was found, but the exploration ended early ([`Report::stop`]), or the boundary may hide one
    /// ([`Explored::explain`]).
    Undecided,
}

/// The decision of a property of a model.
type Judged<M, C> = PropertyReport<<M as Model>::State, <M as Model>::Action, C>;

/// A decision with the stall that leaves it undecided, if there is one.
type Explained<M, C> = (
    Judged<M, C>,
    Option<Stall<<M as Model>::State, <M as Model>::Action, C>>,
);

impl<M: Model, C: Clone + Eq + Hash + Ord> Explored<'_, M, C>
where
    M::State: Hash,
    M::Action: fmt::Debug,
{
    /// Decides every property, assuming of each class what `fairness` says.
    pub fn check(
        &self,
        fairness: impl Fn(&C) -> Fairness,
    ) -> Result<Report<M::State, M::Action, C>, CheckError> {
        let labels = self.labels(&fairness);
        let properties = (0..self.properties.len())
            .map(|property| self.judge(property, &fairness).map(|(report, _)| report));
        Ok(Report {
            size: self.size,
            bounded: self.bounded,
            stop: self.stop,
            exploration: self.time,
            classes: self.class_reports(&labels),
            properties: properties.collect::<Result<_, _>>()?,
        })
    }

    /// Decides the property of that name, assuming of each class what `fairness` says; none if there is
    /// no such property.
    pub fn decide(
        &self,
        property: &str,
        fairness: impl Fn(&C) -> Fairness,
    ) -> Result<Option<Judged<M, C>>, CheckError> {
        let explained = self.explain(property, &fairness)?;
        Ok(explained.map(|(report, _)| report))
    }

    /// [`Explored::decide`], with the [`Stall`] if the boundary leaves the property undecided.
    pub fn explain(
        &self,
        property: &str,
        fairness: &dyn Fn(&C) -> Fairness,
    ) -> Result<Option<Explained<M, C>>, CheckError> {
        let mut names = self.properties.iter();
        let property = names.position(|known| known.name() == property);
        property
            .map(|property| self.judge(property, fairness))
            .transpose()
    }

    fn judge(
        &self,
        property: usize,
        of_class: &dyn Fn(&C) -> Fairness,
    ) -> Result<Explained<M, C>, CheckError> {
        let start = Instant::now();
        let fairness = &self.labels(of_class);
        let mut stall = None;
        let (form, truths) = (self.properties[property].form(), &self.truths[property]);
        let mut report = PropertyReport {
            name: self.properties[property].name().to_owned(),
            form,
            verdict: Verdict::Undecided,
            region: 0,
            components: 0,
            fair_components: 0,
            bytes: 0,
            time: Duration::ZERO,
        };
        if let Some(bad) = Bad::new(&self.graph, form, truths) {
            let components = Components::search(&bad, fairness);
            report.region = components.states;
            report.components = components.judged;
            report.fair_components = components.fair;
            report.bytes = components.bytes;
            let cycles = Cycles {
                bad: &bad,
                components: &components,
                fairness,
            };
            if components.fair > 0
                && let Some(outline) = stem::shortest(&cycles)
            {
                let lasso = self.replay(&outline, fairness)?;
                report.verdict = Verdict::Violated(Box::new(lasso));
            } else if components.fair == 0 && self.stop.is_none() && self.graph.initial > 0 {
                drop(components);
                let progressing = match self.bounded {
                    true => self.progresses(property, &bad, fairness, of_class)?,
                    false => Progressing::Yes,
                };
                match progressing {
                    Progressing::Yes => report.verdict = Verdict::Holds,
                    Progressing::No(found) => stall = Some(*found),
                    Progressing::Interrupted => {}
                }
            }
        }
        report.time = start.elapsed();
        Ok((report, stall))
    }

    fn class_reports(&self, fairness: &[Fairness]) -> Vec<ClassReport<C>> {
        let mut edges = vec![0; fairness.len()];
        for label in &self.graph.labels {
            edges[usize::from(*label)] += 1;
        }
        let of_labels = fairness.iter().zip(edges).skip(1);
        let mut classes: Vec<ClassReport<C>> = of_labels
            .zip(&self.classes)
            .map(|((fairness, edges), class)| ClassReport {
                class: class.clone(),
                fairness: *fairness,
                edges,
            })
            .collect();
        classes.sort_by(|one, other| one.class.cmp(&other.class));
        classes
    }
}

impl<S, A, C> Report<S, A, C> {
    /// Whether every property holds.
    pub fn holds(&self) -> bool {
        let mut properties = self.properties.iter();
        properties.all(|property| matches!(property.verdict, Verdict::Holds))
    }
}

impl<S, A, C> Verdict<S, A, C> {
    /// The counterexample, if the property is violated.
    pub fn lasso(&self) -> Option<&Lasso<S, A, C>> {
        match self {
            Verdict::Violated(lasso) => Some(lasso),
            Verdict::Holds | Verdict::Undecided => None,
        }
    }
}

impl Size {
    /// Bytes that are kept per state.
    pub fn bytes_per_state(&self) -> f64 {
        self.state_bytes as f64 / self.states.max(1) as f64
    }

    /// Bytes that are kept per edge.
    pub fn bytes_per_edge(&self) -> f64 {
        self.edge_bytes as f64 / self.edges.max(1) as f64
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} states ({:.1} bytes each), {} edges ({:.1} bytes each), depth {}",
            self.states,
            self.bytes_per_state(),
            self.edges,
            self.bytes_per_edge(),
            self.depth,
        )
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stop::MaxStates => "there are more states than allowed for",
            Stop::MaxEdges => "there are more edges than can be kept",
            Stop::Interrupted => "interrupted",
        })
    }
}

impl<S, A, C> fmt::Display for Verdict<S, A, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Holds => "holds",
            Verdict::Violated(_) => "violated",
            Verdict::Undecided => "undecided",
        })
    }
}

impl<S: fmt::Debug, A, C: fmt::Debug> fmt::Display for Report<S, A, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, {:.1?}", self.size, self.exploration)?;
        if self.bounded {
            writeln!(f, "States outside of the boundary were left out.")?;
        }
        if let Some(stop) = self.stop {
            writeln!(f, "Not all was explored: {stop}.")?;
        }
        for class in &self.classes {
            let ClassReport {
                class,
                fairness,
                edges,
            } = class;
            writeln!(f, "  {fairness:<6}  {class:?} ({edges} edges)")?;
        }
        for property in &self.properties {
            writeln!(
                f,
                "{} ({}): {}; {} components of {} states, {} fair, {:.1?}",
                property.name,
                property.form,
                property.verdict,
                property.components,
                property.region,
                property.fair_components,
                property.time,
            )?;
            if let Some(lasso) = property.verdict.lasso() {
                write!(f, "{lasso}")?;
            }
        }
        Ok(())
    }
}
