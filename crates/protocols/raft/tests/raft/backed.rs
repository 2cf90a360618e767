//! Tests of [`Machine::backed`], which decides whether the sender's disk has the term, vote or entries that a message
//! reports. The checkers call it for every message in flight, so a mistake in it could hide a durability bug.

use crate::nothing::Nothing;
use quorate_machine::{Machine, NodeId};
use quorate_raft::{Durable, Entry, Index, Log, Message, Payload, Position, Raft, Term};

const TERM: Term = Term(3);
const CANDIDATE: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// Returns a disk with this term and vote, and a log of `entries` entries.
fn disk(term: u64, vote: Option<NodeId>, entries: usize) -> Durable<()> {
    let entry = Entry {
        term: Term(1),
        payload: Payload::Noop,
    };
    let mut log = Log::default();
    log.splice(Index(0), vec![entry; entries]);
    Durable {
        term: Term(term),
        vote,
        log,
        ..Durable::default()
    }
}

fn backed(message: &Message<()>, disk: &Durable<()>) -> bool {
    assert_eq!(message.term(), TERM);
    Raft::<Nothing>::backed(CANDIDATE, message, disk)
}

#[test]
fn a_granted_vote_is_backed_by_the_vote_on_disk() {
    let vote = Message::Voted {
        term: TERM,
        granted: true,
    };
    assert!(backed(&vote, &disk(3, Some(CANDIDATE), 0)));
    assert!(!backed(&vote, &disk(3, None, 0)), "not written yet");
    assert!(!backed(&vote, &disk(3, Some(OTHER), 0)), "a second vote");
    assert!(!backed(&vote, &disk(2, Some(CANDIDATE), 0)), "an old vote");
    // The vote message also counts as backed if the disk has a later term. The vote may have been on disk when the
    // message was sent, and been overwritten in the later term.
    assert!(backed(&vote, &disk(4, None, 0)));
}

#[test]
fn a_refusal_is_backed_by_the_term_alone() {
    let refusal = Message::Voted {
        term: TERM,
        granted: false,
    };
    assert!(backed(&refusal, &disk(3, Some(OTHER), 0)));
    assert!(backed(&refusal, &disk(3, None, 0)));
    assert!(backed(&refusal, &disk(4, None, 0)));
    assert!(!backed(&refusal, &disk(2, None, 0)));
}

#[test]
fn an_acknowledgement_is_backed_by_every_entry_up_to_it() {
    let acknowledgement = Message::Appended {
        term: TERM,
        matched: Index(2),
        round: 0,
    };
    assert!(backed(&acknowledgement, &disk(3, None, 2)));
    assert!(backed(&acknowledgement, &disk(3, None, 5)));
    assert!(!backed(&acknowledgement, &disk(3, None, 1)));
    // The acknowledgement is not backed by a disk that has the entries but an older term. A crash would return the
    // sender to that older term.
    assert!(!backed(&acknowledgement, &disk(2, None, 2)));
    // A disk with a later term backs the acknowledgement even with a shorter log, because a later leader may have
    // replaced the acknowledged entries.
    assert!(backed(&acknowledgement, &disk(4, None, 1)));
}

#[test]
fn a_message_is_backed_only_if_its_term_is_on_disk() {
    let last = Position::default();
    let messages = [
        Message::RequestVote { term: TERM, last },
        Message::Append {
            term: TERM,
            prev: last,
            entries: Vec::new(),
            commit: Index(0),
            round: 0,
        },
        Message::Conflicted {
            term: TERM,
            refused: Index(1),
            hint: last,
            round: 0,
        },
    ];
    for message in messages {
        assert!(backed(&message, &disk(3, None, 0)), "{message:?}");
        assert!(backed(&message, &disk(4, None, 0)), "{message:?}");
        assert!(!backed(&message, &disk(2, None, 0)), "{message:?}");
    }
}

#[test]
fn pre_vote_messages_need_nothing_on_disk() {
    let last = Position::default();
    let (question, granted) = (Message::RequestPreVote { term: TERM, last }, true);
    let answer = Message::PreVoted {
        term: TERM,
        granted,
    };
    assert!(backed(&question, &disk(2, None, 0)));
    assert!(backed(&answer, &disk(2, None, 0)));
}

/// `Message::Installing` requires only the term to be on the follower's disk, not the snapshot parts received so far. A
/// follower that restarts during the transfer discards those parts, and may begin a snapshot of its own.
#[test]
fn a_request_for_a_snapshot_part_is_backed_by_the_term_alone() {
    let installing = Message::Installing {
        term: TERM,
        at: Position {
            term: Term(2),
            index: Index(9),
        },
        next: 1,
    };
    assert!(backed(&installing, &disk(3, None, 0)));
    assert!(!backed(&installing, &disk(2, None, 0)), "an old term");
}
