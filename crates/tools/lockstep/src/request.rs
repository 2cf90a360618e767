//! The requests of a simulated program to the supervisor.
//!
//! A request is a `readlink` of a path that does not exist, so it needs neither unsafe code nor an inherited descriptor.

use crate::Host;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// The path of a request is this text, followed by the request in JSON.
pub(crate) const PREFIX: &str = "/.quorate-lockstep/";

/// The supervisor's answer: a number, or the reason for a refusal.
pub(crate) type Answer = Result<u64, String>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Seed,
    /// The test's function has returned. Without this, a filter that matches no test would look like a success.
    Finish,
    HostNamed(String),
    Names(String),
    InterceptReads,
    Host(Host, HostRequest),
    Link(Host, Host, LinkRequest),
}

/// See the method of [`Host`] with the same name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HostRequest {
    Enter,
    HasPower,
    Syncs,
    LosePower,
    LosePowerAfter(Option<u32>),
    CopyFiles {
        from: PathBuf,
        to: PathBuf,
        loses_power: bool,
    },
    SlowDisk(Duration),
    FailNextWrite(bool),
    FailNextSync(bool),
    FailNextDirectorySync(bool),
    StallDisk(bool),
    FailStderr(bool),
    StallStderr(bool),
    MakeUnreadable(PathBuf, u64),
    Corrupt(PathBuf, u64, Vec<u8>),
    LimitDisk(Option<u64>),
    FreeBytes,
    JumpWallClock(i64),
    AdvanceClocks(Duration),
    DriftClocks(i32),
    Suspend(Duration),
    HoldBackThread(Duration),
}

/// See the method of [`Host`] with the same name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LinkRequest {
    Cut(bool),
    Delay(Duration),
    LimitRate(Option<u64>),
    DropPacketsAbove(Option<usize>),
    ResetConnections,
    BytesSent,
    PacketsSent,
}

impl Request {
    /// Returns `None` outside a simulation.
    pub(crate) fn try_send(&self) -> Option<Answer> {
        let request = serde_json::to_string(self).ok()?;
        let answer = std::fs::read_link(format!("{PREFIX}{request}")).ok()?;
        serde_json::from_str(answer.to_str()?).ok()
    }

    #[track_caller]
    pub(crate) fn send(&self) -> u64 {
        match self.try_send() {
            Some(Ok(answer)) => answer,
            Some(Err(reason)) => panic!("the simulation cannot inject the fault: {reason}"),
            None => panic!("{self:?} needs the simulation, and this test runs in real time"),
        }
    }
}
