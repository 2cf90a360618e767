//! A member that awaits the repair of a group on each consensus protocol.

use super::{LONG, balance, once, start, stop};
use crate::anywhere::{Entry, credit};
use crate::{Failure, cluster, ensure};
use quorate::GroupId;
use quorate::node::{DamageStats, Finding, Severity};
use std::fs;
use std::path::Path;

const REMARK: &str = "the disk damages this remark";

/// Flips one bit in each copy of the remark in a member's log, and returns their number.
fn damage(member: &Path) -> Result<usize, Failure> {
    let mut count = 0;
    for file in fs::read_dir(member.join("segments"))? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        for at in 0..bytes.len() {
            if bytes[at] == b't' && bytes[at..].starts_with(REMARK.as_bytes()) {
                bytes[at] ^= 1;
                count += 1;
            }
        }
        fs::write(path, bytes)?;
    }
    Ok(count)
}

/// Leaves member 3 without the last entry of each group. It has salvaged its log, and has not asked the others yet.
pub async fn write(data: &Path) -> Result<(), Failure> {
    let members = start(data, 3, LONG).await?;
    for bank in &members[2] {
        once(bank, credit("anna", 10)).await?;
        once(bank, Entry::Remark(REMARK.to_owned())).await?;
    }
    for bank in members.iter().flatten() {
        ensure(balance(bank).await? == 10, "every member has the entries")?;
    }
    stop(members).await?;
    ensure(
        damage(&data.join("members/3"))? >= 3,
        "each group is damaged",
    )?;
    for node in cluster::open(&data.join("members")).await? {
        let is_damaged = |group| node.log().is_damaged(GroupId(group));
        ensure(
            [1, 2, 3].map(is_damaged) == [node.id() == cluster::MEMBERS[2]; 3],
            "a node finds its damage when it is opened",
        )?;
        node.shutdown().await?;
    }
    Ok(())
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    let members = start(data, 3, LONG).await?;
    let node = members[2][0].node().clone();
    node.limit_scrubbing(1 << 20);
    let DamageStats {
        scrubbed_bytes: _,
        scrub_passes: _,
        local_repairs: _,
        peer_repairs,
        fetched_bytes,
        ..
    } = node.damage_stats();
    ensure(
        peer_repairs >= 3 && fetched_bytes > 0 && node.repair_error().is_none(),
        "each group is repaired from the other members",
    )?;
    let is_repair = |finding: &Finding| {
        finding.kind == "damage_repaired"
            && finding.severity == Severity::Notice
            && finding.peer.is_none()
            && !finding.message.is_empty()
    };
    ensure(
        node.findings().iter().any(is_repair),
        "a finding reports the repair",
    )?;
    for bank in &members[2] {
        let (_, answer) = once(bank, credit("anna", 1)).await?;
        ensure(answer == 11, "a repaired member takes commands")?;
    }
    stop(members).await
}
