//! A member's event logs, and their replay through its state machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use quorate::protocol::driver::{
    Divergence, ReplayReport, around_difference, event_log_node, event_log_other_format,
    event_logs, shortened,
};
use quorate::{GroupId, NodeId};

use crate::built_in::{BUILT_IN, BuiltIn};
use crate::{Config, Error};

/// A member's configuration and the event logs of its built-in services.
#[non_exhaustive]
pub struct Recording {
    /// The configuration at the time of the recording.
    pub member: Config,
    /// The event logs of its groups, in the order of its starts.
    logs: BTreeMap<GroupId, Vec<PathBuf>>,
}

impl Recording {
    /// All that the member with the configuration at `path` has recorded.
    pub fn of(path: &Path) -> Result<Self, Error> {
        let member = Config::read(path)?;
        let Some(folder) = &member.node.event_log else {
            let path = path.display();
            return Err(Error::Config(format!(
                "{path}: the member records no events; set event_log, or name the logs"
            )));
        };
        let mut logs = BTreeMap::new();
        for service in BUILT_IN {
            let found = event_logs(folder, member.node.id, service.group)
                .map_err(Error::io(format!("reading {}", folder.display())))?;
            if !found.is_empty() {
                logs.insert(service.group, found);
            }
        }
        if logs.is_empty() {
            let folder = folder.display();
            return Err(Error::Config(format!(
                "{folder}: no event logs of the member"
            )));
        }
        Ok(Recording { member, logs })
    }

    /// The event logs `named`, each of a group of the member with the configuration at `path`.
    pub fn named(path: &Path, named: &[PathBuf]) -> Result<Self, Error> {
        let member = Config::read(path)?;
        let mut logs = BTreeMap::<GroupId, Vec<PathBuf>>::new();
        for log in named {
            let shown = log.display();
            let said = event_log_node(log).map_err(Error::io(format!("reading {shown}")))?;
            let Some((node, group, _)) = said else {
                return Err(Error::Config(format!("{shown}: not an event log")));
            };
            if node != member.node.id || BUILT_IN.iter().all(|known| known.group != group) {
                let id = member.node.id;
                return Err(Error::Config(format!(
                    "{shown}: event log of {node} and {group}, not of a group of {id}"
                )));
            }
            logs.entry(group).or_default().push(log.clone());
        }
        Ok(Recording { member, logs })
    }

    /// The event logs of a group, in the order of the starts.
    pub fn logs(&self, group: GroupId) -> &[PathBuf] {
        self.logs.get(&group).map_or(&[], Vec::as_slice)
    }

    /// All that the members with configurations in `dir` have recorded.
    pub fn all_in(dir: &Path) -> Result<Vec<Self>, Error> {
        let attempt = format!("reading {}", dir.display());
        let mut configs = Vec::new();
        for entry in fs::read_dir(dir).map_err(Error::io(&attempt))? {
            let path = entry.map_err(Error::io(&attempt))?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "toml")
            {
                configs.push(path);
            }
        }
        configs.sort_unstable();
        if configs.is_empty() {
            let dir = dir.display();
            return Err(Error::Config(format!(
                "{dir}: no configuration of a member (*.toml)"
            )));
        }
        configs.iter().map(|config| Self::of(config)).collect()
    }

    /// Replays its groups. A log that cannot be read is an error; a log that differs is a result.
    pub fn replay(&self) -> Result<Vec<GroupReplay>, Error> {
        let recorded = BUILT_IN
            .iter()
            .filter(|service| !self.logs(service.group).is_empty());
        recorded.map(|service| self.replay_group(service)).collect()
    }

    fn replay_group(&self, service: &BuiltIn) -> Result<GroupReplay, Error> {
        let replayed = (service.replay)(&self.member, self.logs(service.group));
        if let Err(Divergence::Unreadable { file, error }) = replayed {
            return Err(Error::io(format!("reading {}", file.display()))(error));
        }
        let format = match &replayed {
            Err(Divergence::Effects { file, .. }) => event_log_other_format(file)
                .map_err(Error::io(format!("reading {}", file.display())))?,
            _ => None,
        };
        Ok(GroupReplay {
            format,
            member: self.member.node.id,
            group: service.group,
            name: service.name,
            replayed,
        })
    }
}

/// The result of replaying one group of a member.
pub struct GroupReplay {
    member: NodeId,
    /// The group that was replayed.
    pub group: GroupId,
    name: &'static str,
    /// The format of the log that differs, if it is an older one.
    format: Option<u32>,
    /// The summary, or the first difference from the recording.
    pub replayed: Result<ReplayReport, Divergence>,
}

impl fmt::Display for GroupReplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {}, {}: ", self.member.0, self.name)?;
        match &self.replayed {
            Ok(report) => write!(f, "{report}; every effect is the same"),
            Err(Divergence::Effects {
                file,
                step,
                event,
                expected,
                got,
            }) => {
                let (recorded, replayed) = around_difference(expected, got, SHOWN);
                writeln!(f, "step {step} of {} differs", file.display())?;
                if let Some(format) = self.format {
                    writeln!(
                        f,
                        "  recorded in format {format}, by an earlier version: its machine may have behaved otherwise"
                    )?;
                }
                writeln!(f, "  event:    {}", shortened(event, SHOWN))?;
                writeln!(f, "  recorded: {recorded}")?;
                write!(f, "  replayed: {replayed}")
            }
            Err(other) => write!(f, "{other}"),
        }
    }
}

/// Characters of a text that fit a few lines of a terminal.
const SHOWN: usize = 240;
