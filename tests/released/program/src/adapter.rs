//! A core behind the adapter, and the shortened counterexample of its simulation.

pub mod logs;

use crate::models::run;
use crate::{Failure, ensure};
use quorate::NodeId;
use quorate::checking::adapter::{Adapter, ByDebug, Core, Input, Io, Log, LogProperties};
use quorate::checking::simulator::Time;
use quorate::checking::{Bounds, Checks, Scenario, SimulatedModel, command_line};
use quorate::protocol::Event;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

/// The leader appends commands, and sends its whole log to the follower. The type is neither `Clone` nor `Eq`.
struct Mirror {
    role: Role,
    log: Vec<u8>,
}

#[derive(Clone, Copy)]
struct Role {
    leads: bool,
    persists: bool,
}

impl Core for Mirror {
    type Config = Role;
    type Command = u8;
    type Message = Vec<u8>;
    type Timer = ();
    type Disk = Vec<u8>;
    type Output = Log<u8>;
    type View = ByDebug<usize>;

    fn start(role: &Role, disk: &Vec<u8>, _: &mut Io<Self>) -> Self {
        Mirror {
            role: *role,
            log: disk.clone(),
        }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Event::Command(command) if self.role.leads => {
                self.log.push(command);
                io.arm((), 2..=3);
            }
            Event::Receive { message, .. } if message.0.len() > self.log.len() => {
                self.log = message.0
            }
            Event::Timeout(()) => return io.send(NodeId(2), self.log.clone()),
            _ => return,
        }
        if self.role.persists {
            io.persist(&self.log);
        }
        io.output_if_changed(Log::new(self.log.clone()).leading(self.role.leads.then_some(1)));
    }

    fn view(&self) -> ByDebug<usize> {
        ByDebug(self.log.len())
    }

    fn fingerprint(&self) -> Option<u64> {
        None
    }
}

fn scenario(persists: bool, commands: u8) -> Scenario<Adapter<Mirror>> {
    let role = move |me: NodeId, _: &[NodeId]| Role {
        leads: me == NodeId(1),
        persists,
    };
    Scenario::<Adapter<Mirror>>::new("two nodes", 2, role)
        .client(1..=commands)
        .replicated_log()
        .one_leader_per_term()
        .sometimes("both nodes have an entry", |state| {
            state.machines().filter(|node| node.view().0 > 0).count() == 2
        })
}

fn checks(name: &str, persists: bool) -> Checks {
    let bounds = Bounds {
        crashes: 1,
        in_flight: 1,
        unsynced: 1,
        duplications: 0,
        ..Bounds::default()
    };
    let searched = scenario(persists, 2)
        .bounds(bounds)
        .at_most("timeouts", 2, Adapter::timeouts);
    Checks::new(name)
        .safety(searched)
        .simulation("under load", move |_| {
            SimulatedModel::new(scenario(persists, 20))
                .think(Time::millis(4000))
                .without_repairs()
        })
}

pub fn commands() -> Result<(), Failure> {
    let all = |_| vec![checks("forgetful", false)];
    let status = std::thread::spawn(move || command_line(all)).join().ok();
    let code = (0..=u8::MAX).find(|code| Some(ExitCode::from(*code)) == status);
    std::process::exit(code.map_or(101, i32::from))
}

/// Leaves the steps of a failed simulation.
pub fn write(data: &Path) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let (status, _) = run(dir.path(), &["simulate", "forgetful", "--diagrams", "."])?;
    ensure(status == Some(1), "a simulation finds the lost entry")?;
    let mut files = fs::read_dir(dir.path())?.flatten().map(|file| file.path());
    let steps = files.find(|path| path.extension().is_some_and(|it| it == "txt"));
    fs::create_dir_all(data)?;
    fs::copy(steps.ok_or("no counterexample")?, data.join("steps"))?;
    Ok(())
}

/// Replays what `write` has written, now or with an earlier release.
pub fn read(data: &Path) -> Result<(), Failure> {
    let (status, said) = run(data, &["check", "forgetful", "--replay", "steps"])?;
    ensure(
        status == Some(1) && said.contains("decided"),
        "a simulation's counterexample is replayed",
    )
}
