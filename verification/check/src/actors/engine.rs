//! The engine `actors`: safety and liveness checks of a protocol's stateright `ActorModel`.
//!
//! The engine has no configurations of its own. It takes those of the other two searches, so every protocol has it.
//! The actor model is much slower than Quorate's, so a short search of Quorate's model first tells which are small enough.
//! Every configuration that the engine does not take is recorded as [left out](crate::LeftOut).
//!
//! On the unordered network, the engine also searches Quorate's own model, and requires that both reach exactly the same machine
//! and disk states. `cargo xtask mutants --actors` requires that both find a mutant.

use crate::{CheckError, Checks, Engine, Evidence, Run, Settings, Task};
use quorate_model::actors::{ActorNetwork, ActorObstacle};
use quorate_model::note::Note;
use quorate_model::{Bound, NO_DEADLOCK_WITHOUT_LOSSES, Stop, Verdict};

/// Separates the name of a configuration from that of its network.
pub(crate) const MARK: &str = " (actors, ";

/// If no configuration that must pass is small enough, the limit is multiplied by each of these in turn until one is.
const LIMIT_FACTORS: [u64; 4] = [1, 4, 16, 64];

/// A liveness search limits its states, not its transitions. A state has about this many transitions.
const TRANSITIONS_PER_STATE: u64 = 4;

/// The choice of configurations and networks for [`Checks::with_actors`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ActorSelection {
    /// The largest configuration, in transitions of Quorate's model; `None` for all.
    pub transitions_max: Option<u64>,
    /// The networks of every safety check. By default each configuration uses the unordered one, those that allow
    /// duplications also the duplicating one, and the smallest also the ordered one. A configuration that relies on its
    /// messages to avoid a deadlock uses only the unordered one.
    pub networks: Vec<ActorNetwork>,
}

/// The numbers of configurations that [`Checks::with_actors`] has taken and left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorCounts {
    /// Configurations that are checked.
    pub taken: usize,
    /// Configurations above the limit on transitions.
    pub too_large: usize,
    /// Configurations in which disks are lost, which an `ActorModel` cannot express.
    pub losing_disks: usize,
}

/// A configuration that the engine takes.
struct Candidate {
    /// The position among the tasks of its protocol.
    index: usize,
    engine: Engine,
    /// The transitions of a safety search, or the states of a liveness search.
    size: u64,
    allows_duplicates: bool,
    /// Whether some property is refuted. That may depend on reordering, so it uses only the unordered network.
    is_refuted: bool,
    /// Whether it checks for deadlock without losses. The ordered network loses messages, and on the duplicating one a
    /// node can answer the same message for ever.
    relies_on_messages: bool,
    /// The network that the protocol requires, if it is not the unordered one.
    required: Option<ActorNetwork>,
}

/// The reason why the engine does not take a configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    TooLarge,
    OfModel(ActorObstacle),
}

impl Obstacle {
    /// The obstacle that is known without a search, if there is one.
    fn of(task: &mut dyn Task) -> Option<Self> {
        let is_plain = task.tuning_mut().is_none();
        let obstacle = task.declared().actor_obstacle;
        (obstacle.or(is_plain.then_some(ActorObstacle::NoProtocol))).map(Obstacle::OfModel)
    }

    fn text(self) -> String {
        match self {
            Obstacle::TooLarge => {
                "too large for the actor model unless --configuration names it".to_owned()
            }
            Obstacle::OfModel(obstacle) => obstacle.to_string(),
        }
    }
}

/// A configuration, and whether the engine takes it.
struct Measured {
    part: String,
    /// Whether its properties must hold, as opposed to a design that must be refuted.
    must_pass: bool,
    result: Result<Candidate, Obstacle>,
}

/// A safety or liveness task that searches the actor model.
struct ActorTask {
    task: Box<dyn Task>,
    network: ActorNetwork,
    part: String,
}

impl Checks {
    /// Adds checks of the actor model for the safety and liveness checks that `source` returns. `source` is called several
    /// times, and must return the same checks each time.
    ///
    /// # Errors
    ///
    /// If the search that measures a configuration has no result.
    pub fn with_actors(
        mut self,
        source: &dyn Fn() -> Checks,
        selection: &ActorSelection,
    ) -> Result<(Self, ActorCounts), CheckError> {
        let mut counts = ActorCounts::default();
        for engine in [Engine::Safety, Engine::Liveness] {
            let all = measure_all(source, engine, selection.transitions_max)?;
            let candidates = all.iter().filter_map(|one| one.result.as_ref().ok());
            let passing = candidates.filter(|one| !one.is_refuted);
            // A configuration that is taken in spite of the limit is searched only once.
            let passing = passing.filter(|one| {
                selection
                    .transitions_max
                    .is_none_or(|limit| one.size < limit)
            });
            let smallest = passing.min_by_key(|one| one.size).map(|one| one.index);
            for Measured { part, result, .. } in all {
                let planned =
                    result.and_then(|one| Ok((one.index, one.networks(selection, smallest)?)));
                match planned {
                    Ok((index, networks)) => {
                        counts.taken += 1;
                        let named = selection.networks.iter();
                        for network in named.filter(|one| !networks.contains(one)) {
                            let part = format!("{part}{MARK}{})", network.text());
                            self.leave_out(engine, &part, "it needs another network");
                        }
                        for network in networks {
                            let task = source().tasks_mut().swap_remove(index);
                            self = self.task(ActorTask::new(task, network));
                        }
                    }
                    Err(obstacle) => {
                        counts.too_large += usize::from(obstacle == Obstacle::TooLarge);
                        counts.losing_disks +=
                            usize::from(obstacle == Obstacle::OfModel(ActorObstacle::LosesDisks));
                        self.leave_out(engine, &part, &obstacle.text());
                    }
                }
            }
        }
        Ok((self, counts))
    }

    /// Adds a task for each search of `source` that [`Checks::with_actors`] would measure, and searches nothing. The tasks are
    /// meant to be listed, so their names have no network.
    #[doc(hidden)]
    #[must_use]
    pub fn with_actor_candidates(mut self, mut source: Checks) -> Self {
        for mut task in std::mem::take(source.tasks_mut()) {
            let is_search = matches!(task.engine(), Engine::Safety | Engine::Liveness);
            if is_search && Obstacle::of(&mut *task).is_none() {
                let part = format!("{} (actors)", task.part());
                let task = ActorTask::new(task, ActorNetwork::Unordered);
                self = self.task(ActorTask { part, ..task });
            }
        }
        self
    }

    /// Makes every task search the actor model on the unordered network, whatever its size. All tasks must be searches.
    #[doc(hidden)]
    #[must_use]
    pub fn in_actor_model(mut self) -> Self {
        for task in std::mem::take(self.tasks_mut()) {
            self = self.task(ActorTask::new(task, ActorNetwork::Unordered));
        }
        self
    }
}

/// All configurations of `engine`. One that must pass is taken, unless all of them are far above the limit.
fn measure_all(
    source: &dyn Fn() -> Checks,
    engine: Engine,
    transitions_max: Option<u64>,
) -> Result<Vec<Measured>, CheckError> {
    let is_too_large = |one: &Measured| matches!(one.result, Err(Obstacle::TooLarge));
    let mut all: Vec<Measured> = Vec::new();
    for factor in LIMIT_FACTORS {
        let limit = transitions_max.map(|limit| limit.saturating_mul(factor));
        let mut earlier = std::mem::take(&mut all).into_iter();
        let tasks = std::mem::take(source().tasks_mut()).into_iter().enumerate();
        for (index, task) in tasks.filter(|(_, task)| task.engine() == engine) {
            all.push(match earlier.next().filter(|one| !is_too_large(one)) {
                Some(known) => known,
                None => Measured {
                    part: task.part().to_owned(),
                    must_pass: task.declared().must_fail.is_empty(),
                    result: measure(index, task, limit)?,
                },
            });
        }
        // A refutation shows nothing about the protocol, so it counts only if there is nothing else to check.
        let has_claims = all
            .iter()
            .any(|one| one.must_pass && (one.result.is_ok() || is_too_large(one)));
        let counts = |one: &Measured| one.result.is_ok() && one.must_pass == has_claims;
        if all.iter().any(counts) || !all.iter().any(is_too_large) {
            break;
        }
    }
    Ok(all)
}

/// Searches Quorate's model up to `transitions_max`, to decide whether the engine takes the task.
fn measure(
    index: usize,
    mut task: Box<dyn Task>,
    transitions_max: Option<u64>,
) -> Result<Result<Candidate, Obstacle>, CheckError> {
    if let Some(obstacle) = Obstacle::of(&mut *task) {
        return Ok(Err(obstacle));
    }
    // Without a limit, a few steps suffice to see which networks the configuration needs.
    let limit = transitions_max.unwrap_or(10_000);
    let limit = match task.engine() {
        Engine::Liveness => limit / TRANSITIONS_PER_STATE,
        _ => limit,
    };
    if let Some(tuning) = task.tuning_mut() {
        tuning.ignore_symmetry();
        tuning.limit_states(usize::try_from(limit).unwrap_or(usize::MAX));
    }
    let settings = Settings {
        threads: 1,
        ..Settings::default()
    };
    let run = task.run(&settings)?;
    // A search may end before it notices the limit, or find a lasso in spite of it. Its count is the same in every shard.
    let is_within = run.count("states") < Some(limit);
    let is_small = is_within && matches!(run.stopped, None | Some(Stop::Violation));
    Ok(if is_small || transitions_max.is_none() {
        Ok(Candidate::new(index, &run))
    } else {
        Err(Obstacle::TooLarge)
    })
}

impl Candidate {
    fn new(index: usize, run: &Run) -> Self {
        let is_duplications = |bound: &Bound| bound.name == "duplications" && bound.limit > 0;
        let mut verdicts = run.findings.iter().map(|finding| finding.verdict);
        Candidate {
            index,
            engine: run.engine,
            size: run.count("states").unwrap_or(0),
            allows_duplicates: run.within.iter().any(is_duplications),
            is_refuted: verdicts.any(|verdict| verdict == Verdict::Refuted),
            relies_on_messages: run.finding(NO_DEADLOCK_WITHOUT_LOSSES).is_some(),
            required: required_network(run),
        }
    }

    fn networks(
        &self,
        selection: &ActorSelection,
        smallest: Option<usize>,
    ) -> Result<Vec<ActorNetwork>, Obstacle> {
        if let Some(network) = self.required {
            return Ok(vec![network]);
        }
        let mut networks = selection.networks.clone();
        if networks.is_empty() {
            networks.push(ActorNetwork::Unordered);
            if !self.relies_on_messages {
                networks.extend(self.allows_duplicates.then_some(ActorNetwork::Duplicating));
                networks.extend((smallest == Some(self.index)).then_some(ActorNetwork::Ordered));
            }
        }
        if self.is_refuted || self.engine == Engine::Liveness {
            networks.retain(|network| *network == ActorNetwork::Unordered);
        }
        match networks.is_empty() {
            true => Err(Obstacle::OfModel(ActorObstacle::OtherNetwork)),
            false => Ok(networks),
        }
    }
}

fn required_network(run: &Run) -> Option<ActorNetwork> {
    run.notes().find_map(|note| match note {
        Note::Duplicating => Some(ActorNetwork::Duplicating),
        note => note.is_ordered().then_some(ActorNetwork::Ordered),
    })
}

/// Withdraws the verdicts that say nothing about the protocol, because `network` is not its own.
fn withdraw(run: &mut Run, network: ActorNetwork) {
    run.assumed
        .extend((network == ActorNetwork::Ordered).then(|| Note::Ordered.to_string()));
    run.findings.retain_mut(|finding| {
        match network.objection(&finding.property, finding.verdict) {
            // Another network can have the example, so its absence fails no check.
            Some(reason) if finding.verdict == Verdict::NotFound => {
                run.assumed.push(reason);
                return false;
            }
            Some(reason) => {
                finding.verdict = Verdict::Undecided;
                finding.length = None;
                finding.evidence = Some(Evidence::Text(reason));
            }
            None => {}
        }
        true
    });
}

impl ActorTask {
    fn new(mut task: Box<dyn Task>, network: ActorNetwork) -> Self {
        if let Some(tuning) = task.tuning_mut() {
            tuning.use_actors(network);
        }
        ActorTask {
            part: format!("{}{MARK}{})", task.part(), network.text()),
            task,
            network,
        }
    }

    /// Removes the bound on duplications where the network decides that.
    fn applicable(network: ActorNetwork, mut bounds: Vec<Bound>) -> Vec<Bound> {
        bounds.retain(|bound| network == ActorNetwork::Unordered || bound.name != "duplications");
        bounds
    }
}

impl Task for ActorTask {
    fn engine(&self) -> Engine {
        self.task.engine()
    }

    fn part(&self) -> &str {
        &self.part
    }

    fn within(&self) -> Vec<Bound> {
        Self::applicable(self.network, self.task.within())
    }

    fn description(&self) -> String {
        self.task.description()
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        self.task.set_bound(name, limit)
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let mut run = self.task.run(settings)?;
        run.part = self.part;
        run.within = Self::applicable(self.network, run.within);
        if self.network != ActorNetwork::Unordered && required_network(&run).is_none() {
            withdraw(&mut run, self.network);
        }
        Ok(run)
    }
}
