//! The properties that a configuration declares, known before any search.

use crate::Protocol;
use crate::system::actor_obstacle::ActorObstacle;
use std::collections::HashSet;

/// The names of a configuration's own properties. A check is planned from them, so that a property which no engine has
/// decided cannot pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// Invariants and `sometimes` properties, which a safety check decides.
    pub safety: Vec<String>,
    /// Properties that a liveness check decides.
    pub liveness: Vec<String>,
    /// Those of these properties that the configuration must violate.
    pub must_fail: Vec<String>,
    /// The reason why the actor model cannot repeat the search, if the protocol has one.
    #[doc(hidden)]
    pub actor_obstacle: Option<ActorObstacle>,
}

impl Declared {
    /// The properties of `protocol`, without the built-in ones.
    pub fn of<P: Protocol>(protocol: &P) -> Self {
        let mut safety = Vec::new();
        for property in protocol.properties() {
            safety.push(property.name.to_owned());
        }
        let liveness = protocol.liveness();
        Declared {
            safety,
            liveness: liveness.names(),
            must_fail: match liveness.is_refutation() {
                true => liveness.names(),
                false => Vec::new(),
            },
            actor_obstacle: ActorObstacle::of_safety(protocol),
        }
    }
}

/// An error message if two of the names are equal. Results are stored by name, so one would hide the other.
pub(crate) fn duplicate(names: &[&str]) -> Option<String> {
    let mut seen = HashSet::new();
    let name = names.iter().find(|name| !seen.insert(**name))?;
    Some(format!(
        "two properties have the same name, `{name}`; rename one"
    ))
}
