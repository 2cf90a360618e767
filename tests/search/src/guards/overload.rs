//! Leases that are renewed shortly before their deadlines, while the service is overloaded.
//!
//! A timer must not fire ahead of a command whose caller has waited or retried since before its deadline. Each lease is granted
//! before the load begins, so the time of that request gives a close lower bound of the deadline.

use crate::deployment::Check;
use crate::world::{Node, World};
use fastrand::Rng;
use std::ops::RangeInclusive;
use std::thread::{self, sleep};
use std::time::Duration;

pub(crate) const NAME: &str = "overload";

const HOLDERS: usize = 12;

const TTL_SECONDS: RangeInclusive<u64> = 5..=10;

/// The time from the beginning of a renewal to the deadline. A busy member needs a few turns to forward a request.
const LEAD_MS: RangeInclusive<u64> = 1000..=2000;

/// The first holder begins this long after its deadline, which shows in the summary that leases do expire.
const LATENESS: Duration = Duration::from_secs(8);

/// The time in which the leases are granted.
const GRANT_TIME: Duration = Duration::from_millis(500);

/// The load lasts until all deadlines have passed.
const LOAD_TIME: Duration = Duration::from_secs(*TTL_SECONDS.end() + 1);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A holder gives up after this time, which outlasts the longest load. An overloaded leader may refuse a renewal until a timer has
/// waited for five election timeouts, and the timer of the holder's own lease may come after another one that waits as long.
const RENEWAL_TIME: Duration = Duration::from_secs(30);

/// A member that has had a fault may need this long to reconnect and to catch up.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The delay of each sync in [`write_to_slow_disks`].
const SYNC_MS: RangeInclusive<u64> = 100..=300;

const WRITERS: usize = 8;

const GROUP: &str = "overload";

/// A service with leases. Each request goes to the given member, and waits for several seconds.
pub(crate) trait Lessor: Sync {
    /// Returns the id of a new lease.
    fn grant(&self, node: Node, ttl: Duration) -> Result<u64, String>;

    /// Returns false if the lease has expired.
    fn renew(&self, node: Node, lease: u64) -> Result<bool, String>;

    /// Overloads the service for `time`, through these members.
    fn load(&self, nodes: &[Node], time: Duration, rng: &mut Rng);
}

/// Overloads the service twice. The first time meets the round's faults and clients, and the second is free of both.
pub(crate) fn perform(world: &World, lessor: &dyn Lessor, rng: &mut Rng) {
    overload(world, lessor, false, rng);
    // A slow query of another client stops a member just as a fault does.
    let _pause = world.pause_clients();
    while world.state().active_faults > 0 {
        sleep(Duration::from_secs(1));
    }
    world.wait_until_green();
    sleep(SETTLING_TIME);
    // The status names the leader.
    world.wait_until_green();
    overload(world, lessor, true, rng);
}

/// The load for a service whose commands take no virtual time: all disks are slow, and several callers `write` without a pause.
pub(crate) fn write_to_slow_disks(
    world: &World,
    nodes: &[Node],
    time: Duration,
    rng: &mut Rng,
    write: impl Fn(Node) -> bool + Sync,
) {
    let (hosts, end) = (world.nodes(), world.now() + time);
    let set_delay = |delay| hosts.iter().for_each(|it| world.host(*it).slow_disk(delay));
    set_delay(Duration::from_millis(rng.u64(SYNC_MS)));
    thread::scope(|scope| {
        for &node in nodes.iter().cycle().take(WRITERS) {
            let write = &write;
            scope.spawn(move || {
                while world.now() < end {
                    if !write(node) {
                        sleep(RETRY_PAUSE);
                    }
                }
            });
        }
    });
    set_delay(Duration::ZERO);
}

fn overload(world: &World, lessor: &dyn Lessor, is_judged: bool, rng: &mut Rng) {
    let (nodes, leader) = (world.nodes(), world.state().leader);
    let loaded = match (rng.u32(0..4), leader) {
        (0 | 1, Some(leader)) if nodes.contains(&leader) => vec![leader],
        (2, _) => vec![world.any_node(rng)],
        _ => nodes.clone(),
    };
    let names = Vec::from_iter(loaded.iter().map(|it| world.name(*it))).join(", ");
    world.note(&format!("clients overload the service through {names}"));
    thread::scope(|scope| {
        for (number, &node) in nodes.iter().cycle().take(HOLDERS).enumerate() {
            let ttl = Duration::from_secs(rng.u64(TTL_SECONDS));
            let holder = Holder {
                world,
                lessor,
                node,
                role: match leader == Some(node) {
                    true => "the leader",
                    false => "a follower",
                },
                ttl,
                renews_after: match number {
                    0 if is_judged => ttl + LATENESS,
                    _ => ttl - Duration::from_millis(rng.u64(LEAD_MS)),
                },
                is_judged,
            };
            scope.spawn(move || world.count(GROUP, &holder.hold()));
        }
        sleep(GRANT_TIME);
        lessor.load(&loaded, LOAD_TIME, rng);
    });
}

struct Holder<'a> {
    world: &'a World,
    lessor: &'a dyn Lessor,
    node: Node,
    role: &'static str,
    ttl: Duration,
    /// The time from the request for the lease to the beginning of its renewal.
    renews_after: Duration,
    is_judged: bool,
}

impl Holder<'_> {
    /// Obtains a lease, and renews it once. Returns the outcome, for the summary.
    fn hold(&self) -> String {
        let (world, role, requested) = (self.world, self.role, self.world.now());
        let Ok(lease) = self.lessor.grant(self.node, self.ttl) else {
            return "lease not granted".to_owned();
        };
        sleep((requested + self.renews_after).saturating_sub(world.now()));
        let (begun, deadline) = (world.now(), requested + self.ttl);
        let mut errors = Vec::new();
        let result = loop {
            match self.lessor.renew(self.node, lease) {
                Ok(is_alive) => break Some(is_alive),
                Err(error) => errors.push(error),
            }
            if world.now() > begun + RENEWAL_TIME {
                break None;
            }
            sleep(RETRY_PAUSE);
        };
        if !errors.is_empty() {
            let (time, count, now) = (world.now() - begun, errors.len(), world.now());
            let late = now.saturating_sub(deadline);
            world.note(&format!(
                "a renewal ends after {time:.1?} and {count} errors, {late:.1?} past its deadline"
            ));
        }
        let is_in_time = begun + Duration::from_millis(*LEAD_MS.start()) <= deadline + RETRY_PAUSE;
        // Any fault can keep a request from the leader.
        let is_calm = world.impaired_since(requested.saturating_sub(SETTLING_TIME)) == 0;
        match result {
            _ if !(self.is_judged && is_calm) => "renewal beside faults".to_owned(),
            Some(false) if !is_in_time => "late renewal of an expired lease".to_owned(),
            _ if !is_in_time => "late renewal".to_owned(),
            Some(true) if world.now() > deadline => {
                format!("renewal at {role} that waited past its deadline")
            }
            Some(true) => format!("renewal at {role}"),
            _ => {
                let outcome = result.map_or("is not renewed", |_| "has expired");
                let (name, lead) = (world.name(self.node), deadline - begun.min(deadline));
                let (time, count) = (world.now() - begun, errors.len());
                let finding = format!(
                    "a lease {outcome}, although its renewal at {role} {name} began {lead:.1?} before the deadline\n\
                     the renewal has taken {time:.1?}, with {count} errors: {:?}",
                    errors.last()
                );
                world.fail(Check::Timers, &finding)
            }
        }
    }
}
