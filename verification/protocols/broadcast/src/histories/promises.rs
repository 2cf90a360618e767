//! The names of the properties of a history, and of the situations that histories must reach.

/// A broken promise.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) promise: &'static str,
    pub(super) reason: String,
}

pub(super) type Checked = Result<(), Failure>;

/// Returns a failure of `$promise` from the calling function unless `$holds`. The other arguments format the reason.
macro_rules! require {
    ($promise:ident, $holds:expr, $($reason:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::histories::promises::Failure {
                promise: $crate::histories::promises::$promise,
                reason: format!($($reason)+),
            });
        }
    };
}

pub(super) use require;

macro_rules! promises {
    ($($constant:ident = $name:literal,)+) => {
        $(pub(super) const $constant: &str = $name;)+
        pub(super) const ALL: &[&str] = &[$($constant),+];
    };
}

promises! {
    CAUSAL = "a message is delivered after each cause that was not reported lost",
    CLOCK = "the clock of a delivery equals the causes that the applications recorded",
    OWN = "an own message waits only for an earlier own message",
    ONCE = "no message is delivered twice",
    ACCEPTED = "only accepted messages are delivered, with their numbers",
    NUMBERS = "a number is reused only if no member has its message",
    POSITIONS = "positions are consecutive, and a restart keeps them",
    REDELIVERY = "a restart delivers the unconsumed messages again",
    ANSWERS = "each broadcast is answered once, in its turn",
    REFUSALS = "a broadcast is refused exactly if it is empty, too large or beyond the window",
    WAITING_FOR = "a full window names the member that it waits for",
    SIZES = "batches and supplies are within their limits",
    BATCHING = "the commands of a turn share a batch if they fit",
    STABLE = "a message is reported stable once every member has acknowledged it",
    LOST = "a message that a member has is not reported lost",
    PROMPT = "connected members exchange their messages without a further timeout",
    HEALS = "a connected group delivers and discards every message, and becomes quiet",
    COMPACTION = "a compaction can be continued after any of its records",
    SKIPPED = "a recovery skips only messages that an application has consumed",
    RESTORED = "a restore copies every message that a peer has",
    NEW_POSITIONS = "a recovery raises the positions, or their reuse is reported",
    KEPT_POSITIONS = "a repair of one gap with one sender keeps the positions",
    REPAIR_KEEPS = "a repair skips no unconsumed message that has an intact copy",
    REPAIR_DISCARDS = "a repair does not bring back discarded messages",
    REPAIR_REPORTS = "a repair reports every loss that the logs show",
    REPAIR_COMPLETES = "a repair reports only messages without an intact copy",
    INVALID = "an invalid message has no effect",
    HOLD = "a member accepts and requests messages exactly up to its limit",
    RETRANSMISSION = "only a repeated supply counts as a retransmission",
}

pub(super) const WAITS_FOR_SECOND_CAUSE: &str = "a message waits for its second cause";
pub(super) const OWN_WAITS: &str = "a restored member broadcasts while an own message waits";
pub(super) const REPORTED_LOST: &str = "a message is reported lost";
pub(super) const LOST_NUMBER_REUSED: &str = "a member returns and reuses a lost message's number";
pub(super) const SKIPS_A_CAUSE: &str =
    "a recovered member delivers a message whose cause it skipped";
pub(super) const RAISED_TWICE: &str = "a second recovery raises the positions again";
pub(super) const REUSE_REPORTED: &str = "a reuse of positions is reported";
pub(super) const FULL_IN_BYTES: &str = "a window is full in bytes";
pub(super) const WAITS_FOR_ITSELF: &str = "a full window waits for its own application";
pub(super) const POSITIONS_KEPT: &str = "a repair keeps the positions";
pub(super) const REPAIRED_WITHOUT_PEER: &str = "a repair completes without one peer";
pub(super) const REPAIRED_TOGETHER: &str = "two damaged members are repaired";
pub(super) const REPAIR_SKIPS: &str = "a repair skips a message without an intact copy";
pub(super) const REPAIR_FAILS: &str = "a repair reports a loss";
