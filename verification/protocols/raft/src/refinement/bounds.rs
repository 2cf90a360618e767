//! The bounds of a refinement check. They are read from the same `.cfg` file that TLC reads, so both sides use the same
//! bounds.

use quorate_refinement::{BoundsError, Constants, constants};

/// The constants of `MCRaft.tla`. Each field's comment begins with the name in the specification. `A <- B` means that
/// the `.cfg` file overrides the definition `A` with `B`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// `Server`: the names of all servers.
    pub servers: Vec<String>,
    /// `Session`: the names of the client sessions.
    pub sessions: Vec<String>,
    /// `PreVote`: whether an election begins with a pre-vote.
    pub pre_vote: bool,
    /// `CheckQuorum`: whether a leader steps down if no majority replies.
    pub check_quorum: bool,
    /// `BatchEntries`: the maximum number of entries in one AppendEntries request.
    pub batch_entries: usize,
    /// `WindowEntries`: the maximum number of unacknowledged entries per follower.
    pub window_entries: usize,
    /// `MaxTerm`: the highest term of an election.
    pub max_term: u64,
    /// `MaxElections`: the maximum number of elections and pre-votes, for all servers together.
    pub max_elections: u8,
    /// `MaxForgets`: the maximum number of timeouts in which a follower forgets its leader.
    pub max_forgets: u8,
    /// `MaxCrashes`: the maximum number of crashes, for all servers together.
    pub max_crashes: u8,
    /// `MaxWrites`: the maximum number of submitted writes, including retries.
    pub max_writes: u8,
    /// `MaxSequence`: the highest sequence number of a session.
    pub max_sequence: u64,
    /// `MaxReads`: the maximum number of submitted reads.
    pub max_reads: u8,
    /// `MaxSnapshots`: the maximum number of snapshots that servers take of their own state.
    pub max_snapshots: u8,
    /// `MaxHandOvers`: the maximum number of leadership transfers.
    pub max_hand_overs: u8,
    /// `MaxChanges`: the maximum number of membership changes.
    pub max_changes: u8,
    /// `Founders`: the initial members.
    pub founders: Vec<String>,
    /// `Wish`: the new set of voters that the operator requests in a membership change.
    pub wish: Vec<String>,
    /// `Leases`: whether leaders use leases.
    pub leases: bool,
    /// `Parts`: the number of parts of a snapshot.
    pub parts: usize,
    /// `MaxUnsynced`: the maximum number of steps per server whose records are not durable yet.
    pub max_unsynced: usize,
    /// `Heartbeats`: whether leaders send heartbeats.
    pub heartbeats: bool,
    /// `MayBeat <- AsksOnce`: if true, the leader of term 1 may send one heartbeat to request a lease. It must first
    /// commit its whole log.
    pub asks_once: bool,
    /// `MayRead <- OnceAsked`: whether reads go only to leaders that have asked for a lease.
    pub once_asked: bool,
    /// `MayReceive`: which messages may be delivered.
    pub may_receive: MayReceive,
    /// `MayStand <- InTurn`: if true, the first two servers alternate as candidates. An election then begins only when
    /// all disks are synced.
    pub in_turn: bool,
    /// The maximum number of lost disks: 1 if the `.cfg` file contains `Fits <- FitsBesideTheLost`, and 0 otherwise. The
    /// `.cfg` files for `MCRaftRefineLost.tla` contain that line.
    pub lost_disks: u8,
}

/// Restricts which messages may be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayReceive {
    /// All messages may be delivered.
    All,
    /// All messages except AppendEntries requests may be delivered.
    NoAppend,
    /// AppendEntries requests of term 1 are delivered only to the second server, so the third falls behind. No message is
    /// delivered until all disks are synced.
    OneIsBehind,
    /// The second server exchanges messages with the first server in term 1, and with the third server in later terms.
    /// No other messages are delivered. Messages are delivered only when all disks are synced.
    SecondMoves,
}

impl Bounds {
    /// Parses the bounds from the text of a `.cfg` file.
    ///
    /// # Errors
    ///
    /// Fails if a bound is missing or invalid, or if the file overrides a definition in a way that the Rust side does
    /// not implement.
    pub fn parse(text: &str) -> Result<Self, BoundsError> {
        let (constants, replaced) = constants(text)?;
        let read = Constants(constants);
        // `defined` reads an optional bound, and returns the default `value` if the `.cfg` file omits it. These bounds
        // are optional because they are TLA+ definitions, not constants.
        let defined = |name, value| match read.number(name) {
            Err(BoundsError::Missing(_)) => Ok(value),
            replaced => replaced,
        };
        let (parts, max_hand_overs) = (defined("Parts", 1)?, defined("MaxHandOvers", 0)?);
        let max_changes = defined("MaxChanges", 0)?;
        let names = |name, default: Vec<String>| match read.names(name) {
            Err(BoundsError::Missing(_)) => Ok(default),
            replaced => replaced,
        };
        let mut may_receive = MayReceive::All;
        let (mut in_turn, mut lost_disks) = (false, 0);
        let (mut asks_once, mut once_asked) = (false, false);
        for (name, by) in replaced {
            match (name.as_str(), by.as_str()) {
                ("MayReceive", "NoAppend") => may_receive = MayReceive::NoAppend,
                ("MayReceive", "OneIsBehind") => may_receive = MayReceive::OneIsBehind,
                ("MayReceive", "SecondMoves") => may_receive = MayReceive::SecondMoves,
                ("MayBeat", "AsksOnce") => asks_once = true,
                ("MayRead", "OnceAsked") => once_asked = true,
                ("MayStand", "InTurn") => in_turn = true,
                ("Fits", "FitsBesideTheLost") => lost_disks = 1,
                _ => return Err(BoundsError::Replaced(name, by)),
            }
        }
        Ok(Bounds {
            servers: read.names("Server")?,
            sessions: read.names("Session")?,
            pre_vote: read.flag("PreVote")?,
            check_quorum: read.flag("CheckQuorum")?,
            batch_entries: read.number("BatchEntries")?,
            window_entries: read.number("WindowEntries")?,
            max_term: read.number("MaxTerm")?,
            max_elections: read.number("MaxElections")?,
            max_forgets: read.number("MaxForgets")?,
            max_crashes: read.number("MaxCrashes")?,
            max_writes: read.number("MaxWrites")?,
            max_sequence: read.number("MaxSequence")?,
            max_reads: read.number("MaxReads")?,
            max_snapshots: read.number("MaxSnapshots")?,
            leases: match read.flag("Leases") {
                Err(BoundsError::Missing(_)) => false,
                replaced => replaced?,
            },
            parts: parts as usize,
            max_hand_overs: max_hand_overs as u8,
            max_changes: max_changes as u8,
            founders: names("Founders", read.names("Server")?)?,
            wish: names("Wish", Vec::new())?,
            max_unsynced: read.number("MaxUnsynced")?,
            heartbeats: read.flag("Heartbeats")?,
            asks_once,
            once_asked,
            may_receive,
            in_turn,
            lost_disks,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\\* A comment = of no value.
SPECIFICATION RefineSpec
CONSTANTS
    Server = {a, b, c}
    Nil = Nil
    Session = {x}
    PreVote = TRUE
    CheckQuorum = FALSE
    BatchEntries = 1
    WindowEntries = 2
    MaxTerm = 3
    MaxElections = 4
    MaxForgets = 5
    MaxCrashes = 6
    MaxWrites = 7
    MaxSequence = 8
    MaxReads = 9
    MaxSnapshots = 2
    MaxUnsynced = 10
    Heartbeats = TRUE
    Sought = {}
";

    #[test]
    fn bounds_are_read() {
        let bounds = Bounds::parse(TEXT).unwrap();
        assert_eq!(bounds.servers, ["a", "b", "c"]);
        assert_eq!(bounds.sessions, ["x"]);
        assert!(bounds.pre_vote && !bounds.check_quorum && bounds.heartbeats);
        assert_eq!((bounds.max_term, bounds.max_unsynced), (3, 10));
        assert_eq!((bounds.max_snapshots, bounds.parts), (2, 1));
        assert_eq!(
            (bounds.may_receive, bounds.lost_disks),
            (MayReceive::All, 0)
        );
        let replaced = format!(
            "{TEXT}    MayReceive <- NoAppend\n    Fits <- FitsBesideTheLost\n    Parts = 3\n"
        );
        let replaced = Bounds::parse(&replaced).unwrap();
        assert_eq!(
            (replaced.may_receive, replaced.lost_disks, replaced.parts),
            (MayReceive::NoAppend, 1, 3)
        );
    }

    #[test]
    fn unsupported_configurations_are_rejected() {
        let error = |text: &str| Bounds::parse(text).unwrap_err();
        let replaced = error(&format!("{TEXT}    Promise <- VoteLeavesAtOnce\n"));
        assert!(matches!(replaced, BoundsError::Replaced(..)));
        let reduced = error(&format!("{TEXT}SYMMETRY Symmetry\n"));
        assert_eq!(reduced, BoundsError::Reduced("SYMMETRY"));
        let missing = error(&TEXT.replace("    MaxReads = 9\n", ""));
        assert_eq!(missing, BoundsError::Missing("MaxReads"));
        let large = error(&TEXT.replace("MaxReads = 9", "MaxReads = 900"));
        assert_eq!(large, BoundsError::Value("MaxReads", "900".to_owned()));
    }
}
