//! Probes of the limits on the entries that a leader sends. The clients of a check send too few commands to reach them.

use super::Probe;
use crate::members::progress;
use quorate_machine::Event;
use quorate_model::ensure;
use quorate_raft::{Command, Config, Flow, Message, Output, Payload, Raft, Role, SessionId, Timer};
use quorate_replicated::batch::WINDOW_BATCHES;
use quorate_verify_consensus::simulation::Ledger;

pub(crate) const WINDOW: &str = "a leader fills the window of a follower, and does not exceed it";

/// The number of commands in a burst. It exceeds the window of bytes if each request carries one command.
const BURST: u64 = 20;

/// Gives a leader a burst of commands, once with small limits on entries and once with small limits on bytes. Each follower
/// whose log is known to match must be sent as many commands as the limits allow, and more once it has acknowledged
/// them. A command beyond the limit of the queue must be refused.
pub(crate) fn window(config: &Config<Ledger>, raft: &Raft<Ledger>) -> Result<(), String> {
    if !matches!(raft.role(), Role::Leader(leader) if leader.successor().is_none()) {
        return Ok(());
    }
    let wide = Config {
        batch_entries: 1024,
        window_entries: 1024,
        max_waiting: 1024,
        ..config.clone()
    };
    let by_entries = Config {
        batch_entries: 3,
        window_entries: 7,
        ..wide.clone()
    };
    let by_bytes = Config {
        batch_bytes: size_of::<u64>(),
        ..wide
    };
    burst(&by_entries, raft, (3, 7))?;
    burst(&by_bytes, raft, (1, WINDOW_BATCHES))?;
    let full = Config {
        max_waiting: 1,
        ..config.clone()
    };
    let mut probe = Probe::new(&full, raft, write(0));
    probe.step(write(1));
    let is_refused = probe
        .outputs()
        .any(|output| matches!(output, Output::Refused { .. }));
    ensure(is_refused, || {
        format!("{} does not refuse a command beyond its limit", config.id)
    })
}

fn write(sequence: u64) -> Event<Raft<Ledger>> {
    Event::Command(Command::Write {
        session: SessionId(u64::MAX),
        sequence,
        command: sequence,
    })
}

/// `batch` and `window` are the limits of `config`, as numbers of commands.
fn burst(
    config: &Config<Ledger>,
    raft: &Raft<Ledger>,
    (batch, window): (usize, usize),
) -> Result<(), String> {
    let mut probe = Probe::new(config, raft, write(0));
    (1..BURST).for_each(|sequence| probe.step(write(sequence)));
    probe.step(Event::Timeout(Timer::Replicate));
    let log = probe.raft.log();
    for of in progress(raft).iter().filter(|of| of.member != config.id) {
        // The two limits count alike only if all entries are writes.
        let mut entries = log.after(of.matched);
        let are_writes = entries.all(|entry| matches!(entry.payload, Payload::Write { .. }));
        if of.flow != Flow::Stream || of.matched < log.base().index || !are_writes {
            continue;
        }
        let in_flight = (of.next.previous().0 - of.matched.0) as usize;
        let sizes = Vec::from_iter(
            probe
                .sent_to(of.member)
                .filter_map(|message| match message {
                    Message::Append { entries, .. } if !entries.is_empty() => Some(entries.len()),
                    _ => None,
                }),
        );
        let room = window.saturating_sub(in_flight);
        let is_right = sizes.iter().sum::<usize>() == room && sizes.len() == room.div_ceil(batch);
        ensure(is_right && sizes.iter().all(|size| *size <= batch), || {
            let (id, to) = (config.id, of.member);
            format!(
                "{id} has room for {room} entries in batches of {batch}, and sends {to} {sizes:?}"
            )
        })?;
        let (from, matched) = (of.member, of.matched.plus(window));
        let message = Message::Appended {
            term: raft.term(),
            matched,
            round: of.round.max(of.since),
        };
        let next = Probe::new(config, &probe.raft, Event::Receive { from, message });
        ensure(room == 0 || next.sent_to(from).next().is_some(), || {
            format!(
                "{} sends nothing when {from} acknowledges {matched}",
                config.id
            )
        })?;
    }
    Ok(())
}
