//! Earlier titles of configurations, which stored counterexample files contain.

/// The protocol, the earlier title and the present title of each renamed configuration.
pub(crate) const CONFIGURATIONS: &[(&str, &str, &str)] = &[
    (
        "broadcast",
        "the sender crashes and never comes back, a third has nothing from it",
        "the sender crashes permanently, and one member misses its messages",
    ),
    (
        "broadcast",
        "what is sent again and again is lost again and again",
        "every retransmission may be lost",
    ),
    (
        "commit",
        "a caller that asks, and a crash",
        "an outcome query and a crash",
    ),
    (
        "commit",
        "a caller that asks, nothing remembered, and two crashes",
        "outcome queries, no outcomes retained, and two crashes",
    ),
    (
        "commit",
        "a coordinator that has proposed nothing, and never comes back",
        "a coordinator that has proposed nothing, and never restarts",
    ),
    (
        "commit",
        "a coordinator that has proposed to commit, and never comes back",
        "a coordinator that has proposed to commit, and never restarts",
    ),
    (
        "commit",
        "a coordinator that never comes back, blocking",
        "a coordinator that never restarts, blocking",
    ),
    (
        "commit",
        "decided by consensus, and more on its way",
        "decided by consensus, and three messages in flight",
    ),
    (
        "commit",
        "two participants, a crash, and more on its way",
        "two participants, a crash, and three messages in flight",
    ),
    (
        "known-bad-designs",
        "Paxos whose promises tell no ballots",
        "Paxos whose promises omit the accepted ballot",
    ),
    (
        "known-bad-designs",
        "Paxos with ballots that nobody owns",
        "Paxos with ballots that are not unique",
    ),
    (
        "known-bad-designs",
        "a commit round taken for a failure",
        "a commit timeout reported as a failure",
    ),
    (
        "known-bad-designs",
        "complete once every named parent is there",
        "a trace completed once all named parents have arrived",
    ),
    (
        "paxos",
        "a proposer and a reader in time, but for once",
        "a proposer, a reader and one premature timeout",
    ),
    (
        "paxos",
        "a proposer that asks again",
        "a proposer that retransmits",
    ),
    (
        "paxos",
        "a read that joins another, beside a proposal",
        "two reads at one node, and a proposal",
    ),
    ("paxos", "no majority comes back", "a majority stays down"),
    ("paxos", "no timing", "no timing assumption"),
    (
        "paxos",
        "one proposer, and another node that does not come back",
        "one proposer, and another node that never restarts",
    ),
    (
        "paxos",
        "two proposers in time, and a lost message",
        "two proposers, no premature timeout, and a lost message",
    ),
    (
        "paxos",
        "two proposers of three in time",
        "two proposers of three, no premature timeout",
    ),
    (
        "paxos",
        "two proposers of three in time, but for once",
        "two proposers of three, and one premature timeout",
    ),
    (
        "raft",
        "Figure 8 with a crash and a command",
        "Figure 8 with a crash",
    ),
    (
        "raft",
        "a command as run, and a crash",
        "a command with production settings, and a crash",
    ),
    (
        "raft",
        "a command as run, and a lost message",
        "a command with production settings, and a lost message",
    ),
    (
        "raft",
        "a command, as run",
        "a command with production settings",
    ),
    (
        "raft",
        "elections as run, and a crash",
        "elections with production settings, and a crash",
    ),
    (
        "raft",
        "elections as run, and a lost message",
        "elections with production settings, and a lost message",
    ),
    (
        "raft",
        "elections as run, and a timer out of time",
        "elections with production settings, and a premature timeout",
    ),
    (
        "raft",
        "elections, a lost message and a timer out of time",
        "elections, a lost message and a premature timeout",
    ),
    ("raft", "no majority comes back", "a majority stays down"),
    ("raft", "no timing", "no timing assumption"),
    ("raft", "two timers out of time", "two premature timeouts"),
];
