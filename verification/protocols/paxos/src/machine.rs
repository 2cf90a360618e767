//! The two machines that a [`PaxosModel`](crate::PaxosModel) can run: plain Paxos, and Paxos within the audit.
//!
//! The public functions return models of plain Paxos, so that users' properties can name its types. All built-in checks run
//! [`Audited`], also where the audit is off, so that a program compiles the engines for only one of the two.

use crate::audit::Audited;
use crate::{Key, Member, PaxosModel};
use quorate_machine::Machine;
use quorate_model::State;
use quorate_paxos::{Command, Config, Durable, Message, Output, Record, Timer};
use std::borrow::BorrowMut;

/// A machine that behaves as Paxos does. Other crates cannot name or implement this trait.
pub trait PaxosMachine:
    Machine<
        Config: BorrowMut<Config> + Send + Sync,
        Command = Command<Key, u8>,
        Message = Message<Key, u8>,
        Timer = Timer,
        Record = Record<Key, u8>,
        Durable = Durable<Key, u8>,
        Output = Output<Key, u8>,
    >
{
    /// Whether the machine can audit its steps. If not, a model ignores the option.
    const HAS_AUDIT: bool;

    /// Converts the configuration of Paxos to that of this machine.
    fn config(paxos: Config, is_audited: bool) -> Self::Config;

    /// The production machine.
    fn paxos(&self) -> &Member;

    /// The audit, if the machine has one.
    fn audit(&self) -> Option<&Audited>;
}

impl PaxosMachine for Member {
    const HAS_AUDIT: bool = false;

    fn config(paxos: Config, _: bool) -> Config {
        paxos
    }

    fn paxos(&self) -> &Member {
        self
    }

    fn audit(&self) -> Option<&Audited> {
        None
    }
}

/// Returns the production machines of the running nodes.
pub(crate) fn running<M: PaxosMachine>(
    state: &State<PaxosModel<M>>,
) -> impl Iterator<Item = &Member> {
    state.machines().map(M::paxos)
}

/// Returns the ids of the requests that an audited running node has received since it started, and has not answered.
pub(crate) fn unanswered<M: PaxosMachine>(
    state: &State<PaxosModel<M>>,
) -> impl Iterator<Item = u64> {
    let audits = state.machines().filter_map(M::audit);
    audits.flat_map(Audited::unanswered)
}

#[cfg(test)]
mod tests {
    use crate::{Key, Limits, Op, PaxosModel, audit, audited_scope, scope};
    use quorate_machine::NodeId;
    use quorate_model::{Protocol, Scope};
    use quorate_paxos::{Config, Paxos};

    /// This test stops compiling if `Limits` gains a field, or the public model runs another machine.
    #[test]
    fn public_model_keeps_its_released_types() {
        fn config<P: Protocol<Machine = Paxos<Key, u8>>>(model: &P) -> &Config {
            model.config(NodeId(2))
        }
        let limits = Limits {
            nodes: 2,
            scripts: vec![vec![Op::Read(1)]],
            homes: Vec::new(),
            rounds: 1,
            retries: 0,
            releases: 0,
            kept: 0,
            crashes: 0,
            lost_disks: 0,
            duplications: 0,
            in_flight: 1,
            unsynced: 1,
            repeats: false,
            late_answers: false,
        };
        let model = PaxosModel::new("a read", limits).configured(|config| config.open_max = 7);
        assert_eq!(config(&model).open_max, 7);
    }

    #[test]
    fn only_models_that_run_the_audit_list_its_properties() {
        fn lists_audit(model: &impl Protocol) -> bool {
            let first = audit::properties::<audit::Audited>().next().unwrap();
            (model.properties().iter()).any(|property| property.name() == first.name())
        }
        assert!(audited_scope(Scope::Ci).iter().any(lists_audit));
        assert!(!scope(Scope::Ci).iter().any(lists_audit));
    }
}
