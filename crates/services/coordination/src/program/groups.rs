//! The process groups of a program.
//!
//! `/proc` reveals the groups of its descendants, and which processes are zombies. Without `/proc`, only the program's
//! own group is known.

use quorate_process::processes::{self, Process};
use rustix::process::{Pid, Signal, getpgrp, getsid, kill_process_group, test_kill_process_group};

/// The groups that had a live process at the last check. An empty group is forgotten, because its id can be reused.
pub(super) struct Groups(Vec<Pid>);

impl Groups {
    pub(super) fn new(first: Pid) -> Self {
        Groups(vec![first])
    }

    /// Sends a signal to all processes.
    pub(super) fn signal(&mut self, signal: Signal) {
        self.any_alive();
        for group in &self.0 {
            // The group has just ended, or belongs to another user and can only be awaited.
            let _ = kill_process_group(*group, signal);
        }
    }

    /// Sends SIGTERM, and SIGCONT so that stopped processes can handle it.
    pub(super) fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// Updates the list of groups, and returns whether a process is still alive.
    pub(super) fn any_alive(&mut self) -> bool {
        self.0.retain(|group| exists(*group));
        if self.0.is_empty() {
            return false;
        }
        let mut table = processes::all();
        self.add_descendants(&table);
        // A process that forks and exits during one reading hides its child from that reading.
        if self.0.iter().any(|group| has_only_zombies(&table, *group)) {
            table.extend(processes::all());
            self.0.retain(|group| !has_only_zombies(&table, *group));
        }
        !self.0.is_empty()
    }

    fn add_descendants(&mut self, table: &[Process]) {
        let mut next = 0;
        while let Some(group) = self.0.get(next).copied() {
            next += 1;
            for parent in members(table, group) {
                let children = table
                    .iter()
                    .filter(|child| child.parent == parent.id && child.session == parent.session);
                for group in children.filter_map(|child| Pid::from_raw(child.group)) {
                    if group != getpgrp() && !self.0.contains(&group) {
                        self.0.push(group);
                    }
                }
            }
        }
    }
}

/// Whether a group has a process, which may be a zombie.
pub(super) fn exists(group: Pid) -> bool {
    test_kill_process_group(group) != Err(rustix::io::Errno::SRCH)
}

/// Whether this process's group is orphaned: no shell would continue it after a stop.
pub(super) fn is_orphaned() -> bool {
    let table = processes::all();
    if table.is_empty() {
        return getsid(None) == Ok(getpgrp());
    }
    !members(&table, getpgrp()).any(|member| {
        table.iter().any(|parent| {
            parent.id == member.parent
                && parent.group != member.group
                && parent.session == member.session
        })
    })
}

/// In a container whose first process does not reap orphans, zombies stay for ever.
fn has_only_zombies(table: &[Process], group: Pid) -> bool {
    members(table, group).next().is_some() && members(table, group).all(|member| member.is_zombie)
}

fn members(table: &[Process], group: Pid) -> impl Iterator<Item = &Process> {
    table
        .iter()
        .filter(move |process| process.group == group.as_raw_pid())
}
