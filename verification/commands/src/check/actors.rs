//! `check --engine actors`: the choice of configurations for the actor model.

use super::{CheckArgs, EngineName};
use crate::Failure;
use crate::protocols::{Protocols, ScopeName};
use clap::ValueEnum;
use quorate_check::{ActorSelection, Checks, grouped};
use quorate_model::actors::ActorNetwork;

/// One of stateright's networks, as a word of the command line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum NetworkName {
    /// Reorders messages, and duplicates as many as the bounds allow.
    #[default]
    Unordered,
    /// Reorders messages, and duplicates them without limit.
    Duplicating,
    /// Keeps the order of messages between two nodes.
    Ordered,
}

impl From<NetworkName> for ActorNetwork {
    fn from(name: NetworkName) -> Self {
        match name {
            NetworkName::Unordered => ActorNetwork::Unordered,
            NetworkName::Duplicating => ActorNetwork::Duplicating,
            NetworkName::Ordered => ActorNetwork::Ordered,
        }
    }
}

/// The largest configuration that the actor model checks, in transitions of Quorate's model.
fn transitions_max(scope: ScopeName) -> u64 {
    match scope {
        ScopeName::Quick => 100_000,
        ScopeName::Ci => 1_000_000,
        ScopeName::Deep => 100_000_000,
    }
}

impl CheckArgs {
    /// Adds the checks of the actor model to those of a protocol, if the options name that engine.
    pub(super) fn with_actors(
        &self,
        checks: Checks,
        protocols: Protocols<'_>,
    ) -> Result<Checks, Failure> {
        if !self.engine.contains(&EngineName::Actors) {
            return match self.network.is_empty() {
                true => Ok(checks),
                false => Err(Failure::Usage("--network needs --engine actors".to_owned())),
            };
        }
        // This engine gets its bounds twice: before it measures the configurations, and with all other checks.
        if self.bounds.adds() {
            let text = "--engine actors needs --bound with = instead of +=";
            return Err(Failure::Usage(text.to_owned()));
        }
        let name = checks.name().to_owned();
        let source = || {
            let mut all = protocols(self.scope.into()).into_iter();
            let all = all.find(|checks| checks.name() == name);
            let all = all.unwrap_or_else(|| Checks::new(&name));
            let part = self.configuration.as_deref().unwrap_or_default();
            let mut named = vec![all.only(|task| task.part().contains(part))];
            // A bound can make a configuration lose disks. An invalid one is reported when it is applied to the checks.
            let _ = self.bounds.apply(&mut named);
            named.swap_remove(0)
        };
        if self.list {
            return Ok(checks.with_actor_candidates(source()));
        }
        let mut selection = ActorSelection::default();
        selection.transitions_max = self.actor_transitions_max();
        selection.networks = self.network.iter().map(|name| (*name).into()).collect();
        let added = checks.with_actors(&source, &selection);
        let (checks, _) = added.map_err(|error| Failure::Fault(error.to_string()))?;
        Ok(checks)
    }

    fn actor_transitions_max(&self) -> Option<u64> {
        let is_limited = self.configuration.is_none();
        is_limited.then(|| transitions_max(self.scope))
    }

    pub(super) fn lists_actors(&self) -> bool {
        self.list && self.engine.contains(&EngineName::Actors)
    }

    /// The lines that say how a check will differ from the list of the engine `actors`; empty for other lists.
    pub(super) fn actor_list_note(&self) -> String {
        if !self.lists_actors() {
            return String::new();
        }
        let too_large = self.actor_transitions_max().map(grouped);
        let too_large = too_large.map(|limit| {
            format!("note: the engine `actors` first measures its configurations, and leaves out those that have over {limit} transitions\n")
        });
        let shards = self.shard.map(
            |_| "note: the engine `actors` divides its configurations by their sizes, so this list has all shards\n",
        );
        too_large.unwrap_or_default() + shards.unwrap_or_default()
    }
}
