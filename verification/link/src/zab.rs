//! The mapping from ZAB's machine to its rules.

use crate::Mapping;
use crate::executed::Digest;
use crate::logs::{Applied, EMPTY, Logs};
use crate::mapping::{Mapped, register};
use crate::members::value;
use quorate_machine::NodeId;
use quorate_proof::{Execution, Interpretation, Rules};
use quorate_replicated::{Consensus, Index};
use quorate_zab::{Durable, Epochs, Phase, Record, Zab};
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::zab);

#[derive(Clone, Hash)]
pub(crate) struct ZabMapping {
    rules: Execution<'static>,
    logs: Logs<u64>,
    delivered: Applied,
    /// The longest log that the rules have committed, and the epoch in which they did.
    committed: (u64, u64),
}

impl ZabMapping {
    fn take(&mut self, action: &str, arguments: &[u64]) -> Mapped {
        Ok(self.rules.take(&self.logs, action, arguments)?)
    }

    /// The current epoch and the log that a node had when it promised `epoch`.
    fn reported(&self, n: u64, epoch: u64) -> (u64, u64) {
        let fact = self.rules.facts("reported", &[n, epoch]).next();
        fact.map_or((0, EMPTY), |fact| (fact[2], fact[3]))
    }

    fn follow_promise(&mut self, n: u64, epochs: Epochs) -> Mapped {
        let registers = ["accepted", "current", "log"];
        let [now, own, log] = registers.map(|name| register(&self.rules, name, n));
        let epoch = epochs.accepted.0;
        match epochs.promised.map(value) {
            Some(c) if !self.rules.has("promised", &[n, epoch, c]) => {
                self.take("promise", &[n, now, epoch, c, own, log])
            }
            _ if epoch != now => self.take("accept", &[n, now, epoch]),
            _ => Ok(()),
        }
    }

    fn complete_discovery(&mut self, n: u64, epoch: u64) -> Mapped {
        let (own, log) = self.reported(n, epoch);
        let members = self.logs.members.clone();
        for &m in members.all() {
            let (other, theirs) = self.reported(m, epoch);
            // The rules decide which members count.
            let _ = self.take("count", &[n, epoch, own, log, m, other, theirs]);
        }
        let quorum = members.quorum(|m| self.rules.has("counted", &[n, epoch, m]));
        self.take("lead", &[n, epoch, quorum, own, log])?;
        self.logs.lead(epoch, log);
        Ok(())
    }

    /// Follows the transactions that a leader has proposed in memory.
    fn follow_leader(&mut self, n: u64, zab: &Zab<Digest>) -> Mapped {
        let epoch = zab.epochs().accepted.0;
        if !self.rules.has("won", &[n, epoch]) {
            self.complete_discovery(n, epoch)?;
        }
        let mut old = self.logs.latest(epoch);
        for entry in zab.log().after(Index(self.logs.length(old))) {
            let new = self.logs.extended(old, entry);
            self.take("propose", &[n, epoch, old, new])?;
            self.logs.lead(epoch, new);
            old = new;
        }
        Ok(())
    }

    fn deliver(&mut self, n: u64, new: u64) -> Mapped {
        if !self.logs.is_prefix(new, self.committed.0) {
            let has_acked = |m, epoch, log| self.rules.has("acked", &[m, epoch, log]);
            let has_quorum =
                |epoch, log| self.logs.members.has_majority(|m| has_acked(m, epoch, log));
            let (epoch, whole) = self.logs.committed_by(new, has_quorum);
            let quorum = self.logs.members.quorum(|m| has_acked(m, epoch, whole));
            self.take("commit", &[n, epoch, whole, quorum])?;
            self.committed = (whole, epoch);
        }
        let (whole, epoch) = self.committed;
        self.take("deliver", &[n, new, epoch, whole])
    }
}

impl Mapping for ZabMapping {
    type Machine = Zab<Digest>;

    fn new(members: &[NodeId], _: &[NodeId]) -> Self {
        let logs = Logs::new(members);
        ZabMapping {
            rules: Execution::new(&RULES, &logs),
            logs,
            delivered: Applied::default(),
            committed: (EMPTY, 0),
        }
    }

    fn synced(&mut self, node: NodeId, records: &[Record<u64>], disk: &Durable<u64>) -> Mapped {
        let (n, epoch, end) = (value(node), disk.epochs.accepted.0, disk.log.last().index);
        self.follow_promise(n, disk.epochs)?;
        let unchanged = records.iter().map(|record| match record {
            Record::Append { after, .. } => *after,
            _ => end,
        });
        let unchanged = unchanged.min().unwrap_or(end);
        let [own, old] = ["current", "log"].map(|name| register(&self.rules, name, n));
        let new = self.logs.identify(&disk.log, end, old, unchanged)?;
        if new != old {
            self.take("store", &[n, epoch, own, old, new, self.logs.latest(epoch)])?;
        }
        let current = disk.epochs.current.0;
        if current != own {
            self.take("synchronize", &[n, current, new])?;
        }
        let mut prefix = new;
        while current == epoch
            && self.rules.has("history", &[epoch, prefix])
            && !self.rules.has("acked", &[n, epoch, prefix])
        {
            self.take("acknowledge", &[n, epoch, new, prefix])?;
            prefix = self.logs.parent(prefix);
        }
        Ok(())
    }

    fn stepped(&mut self, node: NodeId, zab: &Zab<Digest>) -> Mapped {
        if zab
            .leading()
            .is_some_and(|one| one.phase() != Phase::Discovery)
        {
            self.follow_leader(value(node), zab)?;
        }
        let (log, commit) = (zab.log(), zab.commit());
        match self.delivered.advance(&mut self.logs, node, log, commit)? {
            Some(new) => self.deliver(value(node), new),
            None => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        std::iter::once((&self.rules, &self.logs as &dyn Interpretation))
    }
}
