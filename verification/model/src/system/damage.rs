//! The public names of the fault that damages records. `any/damage.rs` has its steps.

/// Name of the built-in property that a repair completes in the cases that [`Repairs`] names.
pub const REPAIRABLE: &str = "a damaged node can be repaired";
/// Name of the built-in property that a node runs again after its records were damaged.
pub const REPAIRED: &str = "a damaged node is repaired";

/// The name in reports of [`Protocol::damaged_records`](crate::Protocol::damaged_records).
pub const DAMAGED_RECORDS: &str = "damaged records";

/// The kinds of request that damage and repair records, as [`Coverage`](crate::Coverage) lists them.
#[doc(hidden)]
pub const DAMAGE_REQUESTS: [&str; 2] = ["DamageRecords", "RepairRecords"];

/// The cases in which [`Machine::repair`](quorate_machine::Machine::repair) must complete once all nodes have answered.
/// In other cases it may report a loss, and the node then stays stopped.
///
/// Damage is turned on by `Scenario::damaging_records`, or by overriding `damaged_records` and `repairs` of `Protocol`. A
/// `SimulatedModel` takes the setting from its protocol, and any other subject of the simulator overrides
/// `damages_records`. Every search must then reach a repaired node.
///
/// Properties see a damaged node as one that is down, with its disk from before the damage. So a property of the disks
/// fails if a repair loses a committed entry. Traces show damage and repair as requests of client 255.
///
/// The records of every step become part of the state, so the number of steps that write must be bounded. Each damaged
/// record multiplies the states by about twice the number of steps on all disks. Initial disks need `Machine::compact`.
/// Symmetry reduction does not apply, a liveness check has no damage, and the actor engine leaves such configurations
/// out. The simulator does not check the further cases of `FromAnyCopy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repairs {
    /// In no case, because some records of the protocol have only one copy.
    Optionally,
    /// If the node has peers, and none of them is damaged.
    #[default]
    FromIntactPeers,
    /// Also if every damaged node has an exact outline, and each damaged record equals an intact record of some node. The
    /// search must then reach a repair with an absent node and, with several damaged records, a repair from a damaged node
    /// and a loss.
    FromAnyCopy,
}

/// A request that the checker makes to change a node's disk. The node's timers stop, and its step is durable at once.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskFault {
    /// Records are damaged, and the node stops.
    Damage,
    /// The node is repaired with the answers of some nodes. Its earlier messages may still arrive.
    RepairFromSome,
    /// The node is repaired with the answers of all nodes, which have closed their connections to it.
    RepairFromAll,
}
