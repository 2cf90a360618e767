//! The configurations with which the explorer opens.

use quorate_check::{Checks, Entry};
use quorate_model::Scope;

/// Adds the playground of `protocol` to its checks.
pub(crate) fn add(checks: Checks, protocol: &'static Entry) -> Checks {
    match protocol.name {
        "raft" => checks
            .playground(quorate_verify_raft::playground)
            .small(quorate_verify_raft::small),
        "zab" => checks.playground(quorate_verify_zab::playground),
        "paxos" => checks
            .playground(quorate_verify_paxos::playground)
            .small(quorate_verify_paxos::small),
        "multi-paxos" => checks.playground(quorate_verify_multi_paxos::playground),
        "broadcast" => checks
            .playground(quorate_verify_broadcast::playground)
            .small(quorate_verify_broadcast::small),
        "commit" => checks
            .playground(quorate_verify_commit::playground)
            .small(quorate_verify_commit::small),
        // Each design is small, and its page leads to its mistake.
        "known-bad-designs" => checks,
        // The tours of the others have several requests already, and need only room for more messages.
        name => checks.described_playground(about(name), || {
            let mut all = (protocol.configurations)(Scope::Ci);
            let tour = all.iter().position(|one| one.title() == protocol.tour);
            all.swap_remove(tour.unwrap_or(0))
        }),
    }
}

/// The description of a tour that is a scenario, which has none of its own.
fn about(protocol: &str) -> &'static str {
    match protocol {
        "views" => {
            "Three members keep notes on a majority. Client 1 gives a member the note 1 to keep, and client 0 tells a member \
             of the next view, in which n3 has left."
        }
        "claims" => {
            "n1 is the lock service, n2 a resource that checks fencing tokens, and n3 and n4 are clients. A client takes its \
             next step when its timer Proceed fires, and its lease ends when Expire fires."
        }
        "saga" => {
            "n1 coordinates a saga of two steps, which n2 and n3 carry out. n3 refuses its step until a client makes room, \
             and n1 then compensates the first step."
        }
        _ => "",
    }
}
