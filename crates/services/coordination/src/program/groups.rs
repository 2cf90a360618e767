//! The process groups of a program.
//!
//! `/proc` reveals the groups of its descendants, and which processes are zombies. Without `/proc`, only the program's
//! own group is known.

use std::fs;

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
        let mut table = processes();
        self.add_descendants(&table);
        // A process that forks and exits during one reading hides its child from that reading.
        if self.0.iter().any(|group| has_only_zombies(&table, *group)) {
            table.extend(processes());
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
    let table = processes();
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

#[derive(Debug, PartialEq, Eq)]
pub struct Process {
    pub id: i32,
    pub parent: i32,
    pub group: i32,
    pub session: i32,
    pub is_zombie: bool,
}

fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            let stat = fs::read(entry.path().join("stat")).ok()?;
            parse_stat(id, &String::from_utf8_lossy(&stat))
        })
        .collect()
}

/// Parses the format of `proc_pid_stat(5)`.
pub fn parse_stat(id: i32, stat: &str) -> Option<Process> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    let number = |index: usize| fields.get(index)?.parse::<i32>().ok();
    let threads = number(17)?;
    Some(Process {
        id,
        parent: number(1)?,
        group: number(2)?,
        session: number(3)?,
        // A process whose main thread has exited is shown as a zombie while its other threads run.
        is_zombie: matches!(fields.first(), Some(&("Z" | "X"))) && threads <= 1,
    })
}
