//! The table of protocols that every engine, command and report reads.
//!
//! A protocol is described in a crate of its own in `verification/protocols`; a further one adds its name below, and
//! its crate to `Cargo.toml`.

mod earlier_names;
mod mutants;
mod playgrounds;

use self::mutants::Mutants;
use quorate_check::{Checks, Entry};
use quorate_model::Scope;

/// Every protocol that is checked, in the order in which they are listed.
pub static PROTOCOLS: &[&Entry] = &[
    &quorate_verify_raft::ENTRY,
    &quorate_verify_zab::ENTRY,
    &quorate_verify_paxos::ENTRY,
    &quorate_verify_multi_paxos::ENTRY,
    &quorate_verify_stored::ENTRY,
    &quorate_verify_assembly::ENTRY,
    &quorate_verify_broadcast::ENTRY,
    &quorate_verify_commit::ENTRY,
    &quorate_verify_views::ENTRY,
    &quorate_verify_claims::ENTRY,
    &quorate_verify_saga::ENTRY,
    &quorate_verify_ledger::ENTRY,
    &quorate_verify_ownership::ENTRY,
    &quorate_verify_outbox::ENTRY,
    &quorate_verify_swim::ENTRY,
    &quorate_verify_gossip::ENTRY,
    &quorate_known_bad_designs::ENTRY,
];

/// Everything that is checked in a scope, for the commands of `quorate-commands`: the table, and each protocol's rules
/// and mutants.
pub fn checks(scope: Scope) -> Vec<Checks> {
    let each = PROTOCOLS.iter().map(|protocol| {
        let checks = protocol.checks(scope, |_| true);
        let renamed = earlier_names::CONFIGURATIONS.iter();
        let renamed = renamed.filter(|(name, ..)| *name == protocol.name);
        let checks = renamed.fold(checks, |checks, (_, earlier, present)| {
            checks.renamed(*earlier, *present)
        });
        let checks = quorate_link::add(playgrounds::add(checks, protocol), scope);
        Mutants::add(checks, protocol.name, scope)
    });
    each.collect()
}
