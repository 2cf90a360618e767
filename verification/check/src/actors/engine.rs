//! The engine `actors`: safety and liveness checks of a protocol's stateright `ActorModel`.
//!
//! The engine has no configurations of its own. It takes those of the other two searches, so every protocol has it.
//! The actor model is much slower than Quorate's, so a short search of Quorate's model first tells which are small enough.
//!
//! On the unordered network, the engine also searches Quorate's own model, and requires that both reach exactly the same machine
//! and disk states. `cargo xtask mutants --actors` requires that both find a mutant.

use crate::{CheckError, Checks, Engine, Evidence, Run, Settings, Task};
use quorate_model::actors::ActorNetwork;
use quorate_model::note::Note;
use quorate_model::{Bound, Category, NO_DEADLOCK_WITHOUT_LOSSES, Stop, Verdict};

/// Separates the name of a configuration from that of its network.
pub(crate) const MARK: &str = " (actors, ";

/// If no configuration is small enough, the limit is multiplied by each of these in turn until one is.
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
    /// Whether it must be refuted. That may depend on reordering, so it uses only the unordered network.
    must_fail: bool,
    /// Whether it checks for deadlock without losses. The ordered network loses messages, and on the duplicating one a
    /// node can answer the same message for ever.
    relies_on_messages: bool,
    /// The network that the protocol requires, if it is not the unordered one.
    required: Option<ActorNetwork>,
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
            let (candidates, of_engine) = candidates(source, engine, selection.transitions_max)?;
            counts.taken += of_engine.taken;
            counts.too_large += of_engine.too_large;
            counts.losing_disks += of_engine.losing_disks;
            let passing = candidates.iter().filter(|one| !one.must_fail);
            // A configuration that is taken in spite of the limit is searched only once.
            let passing = passing.filter(|one| {
                selection
                    .transitions_max
                    .is_none_or(|limit| one.size < limit)
            });
            let smallest = passing.min_by_key(|one| one.size).map(|one| one.index);
            for candidate in &candidates {
                for network in candidate.networks(selection, smallest) {
                    let task = source().tasks_mut().swap_remove(candidate.index);
                    self = self.task(ActorTask::new(task, network));
                }
            }
        }
        Ok((self, counts))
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

/// The configurations of `engine` that are small enough; at least one, unless all are far above the limit.
fn candidates(
    source: &dyn Fn() -> Checks,
    engine: Engine,
    transitions_max: Option<u64>,
) -> Result<(Vec<Candidate>, ActorCounts), CheckError> {
    let (mut taken, mut counts) = (Vec::new(), ActorCounts::default());
    for factor in LIMIT_FACTORS {
        counts = ActorCounts::default();
        // Without a limit, a few steps suffice to see whether disks are lost.
        let limit = transitions_max.map_or(10_000, |limit| limit.saturating_mul(factor));
        let tasks = std::mem::take(source().tasks_mut()).into_iter().enumerate();
        for (index, task) in tasks.filter(|(_, task)| task.engine() == engine) {
            // The actor model has no monitors, so it cannot follow a machine with its rules.
            if crate::link::is_linked_search(&*task) {
                continue;
            }
            let Some((run, is_small)) = measure(task, limit)? else {
                continue;
            };
            let coverage = run.coverage();
            let loses_disks = coverage
                .of(Category::Step)
                .any(|(step, _)| step == "lost disk");
            let damages = coverage
                .of(Category::Request)
                .any(|(kind, _)| quorate_model::DAMAGE_REQUESTS.contains(&kind));
            if loses_disks || damages {
                counts.losing_disks += 1;
            } else if is_small || transitions_max.is_none() {
                taken.push(Candidate::new(index, &run));
            } else {
                counts.too_large += 1;
            }
        }
        if !taken.is_empty() || counts.too_large == 0 {
            break;
        }
    }
    counts.taken = taken.len();
    Ok((taken, counts))
}

/// Searches Quorate's model up to `limit` transitions, and returns whether that was enough. `None` for a task that is no
/// search of a protocol.
fn measure(mut task: Box<dyn Task>, limit: u64) -> Result<Option<(Run, bool)>, CheckError> {
    let limit = match task.engine() {
        Engine::Liveness => limit / TRANSITIONS_PER_STATE,
        _ => limit,
    };
    let Some(tuning) = task.tuning_mut() else {
        return Ok(None);
    };
    tuning.ignore_symmetry();
    tuning.limit_states(usize::try_from(limit).unwrap_or(usize::MAX));
    let settings = Settings {
        threads: 1,
        ..Settings::default()
    };
    let run = task.run(&settings)?;
    // A search may end before it notices the limit, or find a lasso in spite of it. Its count is the same in every shard.
    let is_within = run.count("states") < Some(limit);
    let is_small = is_within && matches!(run.stopped, None | Some(Stop::Violation));
    Ok(Some((run, is_small)))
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
            must_fail: verdicts.any(|verdict| verdict == Verdict::Refuted),
            relies_on_messages: run.finding(NO_DEADLOCK_WITHOUT_LOSSES).is_some(),
            required: required_network(run),
        }
    }

    fn networks(&self, selection: &ActorSelection, smallest: Option<usize>) -> Vec<ActorNetwork> {
        if let Some(network) = self.required {
            return vec![network];
        }
        let mut networks = selection.networks.clone();
        if networks.is_empty() {
            networks.push(ActorNetwork::Unordered);
            if !self.relies_on_messages {
                networks.extend(self.allows_duplicates.then_some(ActorNetwork::Duplicating));
                networks.extend((smallest == Some(self.index)).then_some(ActorNetwork::Ordered));
            }
        }
        if self.must_fail || self.engine == Engine::Liveness {
            networks.retain(|network| *network == ActorNetwork::Unordered);
        }
        networks
    }
}

fn required_network(run: &Run) -> Option<ActorNetwork> {
    run.notes().find_map(|note| match note {
        Note::Duplicating => Some(ActorNetwork::Duplicating),
        note => note.is_ordered().then_some(ActorNetwork::Ordered),
    })
}

/// Makes the property undecided, because its verdict on a network that the protocol does not use can be wrong either way.
fn withdraw_deadlock_without_losses(run: &mut Run) {
    let mut findings = run.findings.iter_mut();
    if let Some(finding) = findings.find(|one| one.property == NO_DEADLOCK_WITHOUT_LOSSES) {
        let reason =
            "this network loses or repeats messages without limit; use `--network unordered`";
        finding.verdict = Verdict::Undecided;
        finding.length = None;
        finding.evidence = Some(Evidence::Text(reason.to_owned()));
    }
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
        // The actors do not record whether a node sends such a message.
        run.assume(Note::OwnMessages);
        let is_foreign =
            self.network != ActorNetwork::Unordered && required_network(&run).is_none();
        if is_foreign {
            withdraw_deadlock_without_losses(&mut run);
        }
        if is_foreign && self.network == ActorNetwork::Ordered {
            run.assumed.push(Note::Ordered.into());
            // Some states can be reached only by reordering or duplicating messages.
            run.findings
                .retain(|finding| finding.verdict != Verdict::NotFound);
        }
        Ok(run)
    }
}
