//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{EffectQueue, Effects, Environment, Host, Machine, ManualEnvironment, ManualLog};

// A trait cannot have a type alias.
#[deprecated(since = "0.3.0", note = "renamed to `Environment`")]
pub use crate::Environment as Outside;

/// The former name of [`EffectQueue`].
#[deprecated(since = "0.3.0", note = "renamed to `EffectQueue`")]
pub type Exit<M> = EffectQueue<M>;

/// The former name of [`ManualEnvironment`].
#[deprecated(since = "0.3.0", note = "renamed to `ManualEnvironment`")]
pub type ManualOutside<M> = ManualEnvironment<M>;

impl<M: Machine> Host<M> {
    /// The former name of [`Host::compact`].
    #[deprecated(since = "0.3.0", note = "renamed to `compact`")]
    pub fn restate(
        &mut self,
        config: &M::Config,
        last: Option<&M::Record>,
        fx: &mut Effects<M>,
        env: &mut impl Environment<M>,
    ) -> Option<M::Record> {
        self.compact(config, last, fx, env)
    }
}

impl<M: Machine> ManualLog<M> {
    /// The former name of [`ManualLog::compact`].
    #[deprecated(since = "0.3.0", note = "renamed to `compact`")]
    pub fn restate(&mut self, config: &M::Config, machine: &M) -> bool {
        self.compact(config, machine)
    }
}

#[cfg(test)]
#[allow(deprecated)]
mod tests {
    use crate::{Effects, Event, Host, Machine, ManualLog, ManualOutside, NodeId};

    /// A machine written for release 0.2: it overrides `restate` and not `compact`.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Register(u8);

    impl Machine for Register {
        type Config = ();
        type Command = ();
        type Message = ();
        type Timer = ();
        type Record = u8;
        type Durable = u8;
        type Output = ();

        fn apply(durable: &mut u8, record: &u8) {
            *durable = *record;
        }

        fn start(_: &(), durable: &u8, _: &mut Effects<Self>) -> Self {
            Register(*durable)
        }

        fn step(&mut self, _: &(), _: Event<Self>, _: &mut Effects<Self>) {}

        fn restate(&self, _: &(), last: Option<&u8>) -> Vec<u8> {
            last.map_or(vec![self.0], |_| Vec::new())
        }

        fn backed(_: NodeId, _: &(), _: &u8) -> bool {
            true
        }
    }

    #[test]
    fn host_compacts_a_machine_that_overrides_restate() {
        let (mut env, mut fx) = (ManualOutside::default(), Effects::new());
        let mut host = Host::<Register>::start(NodeId(1), &(), &7, &mut env);
        assert_eq!(host.compact(&(), None, &mut fx, &mut env), Some(7));
        assert_eq!(host.compact(&(), Some(&7), &mut fx, &mut env), None);
        assert_eq!(host.restate(&(), None, &mut fx, &mut env), Some(7));
        assert_eq!(env.unsynced, [[7], [7]]);
    }

    #[test]
    fn manual_log_compacts_a_machine_that_overrides_restate() {
        let mut log = ManualLog::default();
        assert!(log.compact(&(), &Register(7)));
        assert!(!log.restate(&(), &Register(7)));
        assert_eq!(log.found().collect::<Vec<_>>(), [7, 7]);
    }
}
