//! The bare Raft machine on its own loop, file and UDP socket. Enter numbers at the leader, and all members print the sum.

use crate::{Lines, Members, Result, files};
use quorate_machine::{Checkpoint, Effects, Environment, Event, Host, Machine, NodeId};
use quorate_machine::{Ticks, Timers, Turn};
use quorate_raft::{Command, Config, Durable, Index, Message, Output, Raft, Record};
use quorate_raft::{RoleName::Leader, SessionId, Snapshot, SnapshotFormat, StateMachine, Timer};
use quorate_wire::{Wire, wire_by_cbor};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Query = ();
    type Response = u64;
    fn apply(&mut self, _: Index, amount: &u64) -> u64 {
        self.0 = self.0.saturating_add(*amount);
        self.0
    }
    fn query(&self, (): &()) -> u64 {
        self.0
    }
    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat::by_wire())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Log {
    /// Snapshots keep the records few, so this example rewrites the whole file.
    records: Vec<Vec<u8>>,
    /// The position at which the latest snapshot has begun.
    begun: usize,
}

wire_by_cbor!(Sum, Log);

struct Io {
    dir: PathBuf,
    log: Log,
    socket: UdpSocket,
    members: Members,
    timers: Timers<Timer, Instant>,
    outputs: VecDeque<Output<Sum>>,
}

impl Environment<Raft<Sum>> for Io {
    fn arm(&mut self, timer: Timer, ticks: Ticks) {
        let ticks = rand::random_range(ticks);
        let due = (ticks > 0).then(|| Instant::now() + TICK * ticks);
        self.timers.arm(timer, due);
    }
    fn disarm(&mut self, timer: Timer) {
        self.timers.disarm(timer);
    }
    fn write(&mut self, step: impl ExactSizeIterator<Item = Record<u64>>) {
        let Log { records, begun } = &mut self.log;
        for record in step {
            match Raft::<Sum>::checkpoint(&record) {
                Some(Checkpoint::Begins) => *begun = records.len(),
                Some(Checkpoint::Completes) => drop(records.drain(..*begun)),
                None => {}
            }
            records.push(files::encode(&record));
        }
        files::save(&self.dir, &self.log).expect("a member must stop if its disk fails");
    }
    fn send(&mut self, to: NodeId, message: Message<u64>) {
        // Raft repeats lost messages, so errors are ignored.
        let (bytes, address) = (files::encode(&message), self.members[&to]);
        let _ = self.socket.send_to(&bytes, address);
    }
    fn output(&mut self, output: Output<Sum>) {
        self.outputs.push_back(output);
    }
}

pub fn run(me: NodeId, members: Members, dir: PathBuf, mut lines: Lines) -> Result<()> {
    let mut config = Config::new(me, members.keys().copied(), Sum(0));
    config.batch_entries = 256; // A message must fit into a datagram.
    let (log, mut durable): (Log, _) = (files::load(&dir)?, Durable::default());
    for record in &log.records {
        Raft::<Sum>::apply(&mut durable, &Record::decode(record.clone().into())?);
    }
    let socket = UdpSocket::bind(members[&me])?;
    socket.set_read_timeout(Some(TICK))?;
    let (timers, outputs) = Default::default();
    let mut io = Io {
        dir,
        log,
        socket,
        members,
        timers,
        outputs,
    };
    let mut host = Host::start(me, &config, &durable, &mut io);
    let (nonce, mut own_session, mut sequence) = (rand::random(), SessionId(0), 0);
    let (mut events, mut fx, mut buffer) = (Vec::new(), Effects::new(), vec![0; 1 << 16]);
    while !lines.is_closed() || !lines.is_empty() {
        let mut submit = |command| events.push(Event::Command(command));
        while let Some(output) = io.outputs.pop_front() {
            println!("{output:?}");
            match output {
                Output::Became { role: Leader, .. } => submit(Command::Open { nonce }),
                Output::Opened { nonce: n, session } if n == nonce => own_session = session,
                Output::Applied { index, .. } if index.0 % 16 == 0 => submit(Command::Snapshot),
                Output::Copied { at, state } => {
                    let parts = state.0.save(1024);
                    for part in (Snapshot { at, parts }).all_parts() {
                        submit(Command::Save(part.into()));
                    }
                }
                Output::Unreadable { .. } => return Err("a snapshot cannot be loaded".into()),
                _ => {}
            }
        }
        if let Ok(Ok(command)) = lines.try_recv().map(|line| line.parse()) {
            sequence += 1;
            submit(Command::Write {
                session: own_session,
                sequence,
                command,
            });
        }
        if let Ok((length, sender)) = io.socket.recv_from(&mut buffer)
            && let Some((&from, _)) = io.members.iter().find(|member| *member.1 == sender)
            && let Ok(message) = Message::decode(buffer[..length].to_vec().into())
        {
            events.push(Event::Receive { from, message });
        }
        let (mut new, mut turn) = (events.drain(..), Turn::new(Instant::now(), &io.timers));
        while let Some(event) = (turn.next_own(&mut host))
            .or_else(|| new.next())
            .or_else(|| turn.next(&mut host, &mut io.timers))
        {
            host.step(&config, event, &mut fx, &mut io);
            host.synced(host.gate().unsynced(), &mut io); // `write` has synced the records.
        }
    }
    Ok(())
}
