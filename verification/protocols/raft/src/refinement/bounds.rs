//! The bounds of a configuration of Raft, read from the `.cfg` that TLC reads: so they cannot differ.

use quorate_refinement::{BoundsError, Constants, constants};

/// The constants of `MCRaft.tla`, by the same names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// `Server`.
    pub servers: Vec<String>,
    /// `Session`.
    pub sessions: Vec<String>,
    /// `PreVote`.
    pub pre_vote: bool,
    /// `CheckQuorum`.
    pub check_quorum: bool,
    /// `BatchEntries`.
    pub batch_entries: usize,
    /// `WindowEntries`.
    pub window_entries: usize,
    /// `MaxTerm`.
    pub max_term: u64,
    /// `MaxElections`.
    pub max_elections: u8,
    /// `MaxForgets`.
    pub max_forgets: u8,
    /// `MaxCrashes`.
    pub max_crashes: u8,
    /// `MaxWrites`.
    pub max_writes: u8,
    /// `MaxSequence`.
    pub max_sequence: u64,
    /// `MaxReads`.
    pub max_reads: u8,
    /// `MaxSnapshots`.
    pub max_snapshots: u8,
    /// `MaxHandOvers`.
    pub max_hand_overs: u8,
    /// `MaxChanges`: of members.
    pub max_changes: u8,
    /// `Founders`: the first members.
    pub founders: Vec<String>,
    /// `Wish`: the voters that an operator asks for.
    pub wish: Vec<String>,
    /// `Leases`.
    pub leases: bool,
    /// `Parts`: of a snapshot.
    pub parts: usize,
    /// `MaxUnsynced`.
    pub max_unsynced: usize,
    /// `Heartbeats`.
    pub heartbeats: bool,
    /// `MayBeat <- AsksOnce`: the first leader sends one heartbeat that asks for a lease, when all is committed.
    pub asks_once: bool,
    /// `MayRead <- OnceAsked`: reads go only to leaders that have asked for a lease.
    pub once_asked: bool,
    /// `MayReceive`.
    pub may_receive: MayReceive,
    /// `MayStand <- InTurn`: the first two servers stand in turn, once all disks are synced.
    pub in_turn: bool,
    /// The number of disks that are lost: one in the configurations of `MCRaftRefineLost.tla`.
    pub lost_disks: u8,
}

/// Which messages are received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayReceive {
    /// All.
    All,
    /// All but a leader's appends.
    NoAppend,
    /// The third server receives no appends of the first leader, and nobody receives anything before all disks are
    /// synced.
    OneIsBehind,
    /// The second server exchanges messages with the first one in term 1, and with the third one in later terms.
    SecondMoves,
}

impl Bounds {
    /// The bounds in the text of a `.cfg`.
    ///
    /// # Errors
    ///
    /// If a bound is missing, or the text replaces definitions in ways that have no counterpart.
    pub fn parse(text: &str) -> Result<Self, BoundsError> {
        let (constants, replaced) = constants(text)?;
        let read = Constants(constants);
        // Definitions, which a configuration may replace.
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
    fn what_has_no_counterpart_is_refused() {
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
