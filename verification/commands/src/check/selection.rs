//! The checks that the options of `check` select, and the record of those that they leave out.

use super::{CheckArgs, EngineName};
use crate::Failure;
use crate::protocols::{Protocols, chosen, some_titles};
use quorate_check::{Checks, Engine, LeftOut, Outputs};
use std::collections::BTreeSet;

const OTHER_CONFIGURATION: &str = "not selected by --configuration";
const OTHER_ENGINE: &str = "not selected by --engine";
const OPTIONAL: &str = "runs only if its protocol is named";

impl CheckArgs {
    /// The protocols with the tasks that the options select. Adds all other tasks to `left_out`.
    pub(super) fn wanted(&mut self, protocols: Protocols<'_>) -> Result<Vec<Checks>, Failure> {
        let all = self.chosen(protocols)?.into_iter();
        let all = all.map(|checks| self.with_actors(self.selected(checks), protocols));
        let mut all = all.collect::<Result<Vec<_>, _>>()?;
        if all.iter().all(|checks| checks.tasks().is_empty()) {
            return Err(self.nothing(&all, protocols));
        }
        self.bounds.apply(&mut all)?;
        if self.no_symmetry {
            all.iter_mut().for_each(Checks::ignore_symmetry);
        }
        self.checkpoint
            .apply(&mut all, self.scope, self.protocol.as_deref());
        // The shards of the engine `actors` depend on sizes, which a list does not measure.
        if !self.lists_actors() {
            self.shard.unwrap_or_default().restrict(&mut all);
        }
        if self.protocol.is_none() {
            let optional = protocols(self.scope.into()).into_iter();
            let optional = optional.filter(Checks::is_optional);
            all.extend(optional.map(|checks| checks.only_because(OPTIONAL, |_| false)));
        }
        self.left_out = all.iter().flat_map(Checks::left_out).cloned().collect();
        all.retain(|checks| !checks.tasks().is_empty());
        Ok(all)
    }

    pub(super) fn chosen(&self, protocols: Protocols<'_>) -> Result<Vec<Checks>, Failure> {
        chosen(protocols(self.scope.into()), self.protocol.as_deref())
    }

    /// The tasks of a protocol that the options select, without those of the engine `actors`.
    fn selected(&self, checks: Checks) -> Checks {
        let part = self.configuration.as_deref().unwrap_or_default();
        let is_selected = |engine| {
            let mut names = self.engine.iter();
            self.engine.is_empty() || names.any(|name| name.engine() == Some(engine))
        };
        // If it replaces both searches, the engine `actors` takes each of them or gives its own reason.
        let is_for_actors = |engine| {
            self.engine.contains(&EngineName::Actors)
                && !is_selected(Engine::Safety)
                && !is_selected(Engine::Liveness)
                && matches!(engine, Engine::Safety | Engine::Liveness)
        };
        checks
            .only_because(OTHER_CONFIGURATION, |task| task.part().contains(part))
            .only(|task| is_selected(task.engine()) || !is_for_actors(task.engine()))
            .only_because(OTHER_ENGINE, |task| is_selected(task.engine()))
    }

    /// The error for options that select no task. Prints the reasons that the options themselves do not show.
    fn nothing(&self, selected: &[Checks], protocols: Protocols<'_>) -> Failure {
        let is_obvious =
            |one: &LeftOut| [OTHER_CONFIGURATION, OTHER_ENGINE].contains(&&*one.reason);
        let left_out = selected.iter().flat_map(Checks::left_out);
        let left_out = Vec::from_iter(left_out.filter(|one| !is_obvious(one)).cloned());
        eprint!("{}", Outputs::new(&[], &left_out).left_out_text(true));
        let known = self.chosen(protocols).unwrap_or_default();
        let unlinked = String::from_iter(known.iter().map(Checks::unlinked_notes));
        eprint!("{unlinked}");
        let known = known.iter().flat_map(Checks::tasks);
        let mut known: Vec<&str> = known.map(|task| task.part()).collect();
        let mut seen = BTreeSet::new();
        known.retain(|title| seen.insert(*title));
        Failure::Usage(format!(
            "no check in this scope matches these options; configurations are: {}",
            some_titles(&known, self.protocol.as_deref(), self.scope)
        ))
    }
}
