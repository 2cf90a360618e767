//! A network namespace for each member, joined by a bridge: networks that can really break.
//!
//! Needs the rights of root and `ip`, as in most containers that build software. A packet that is lost here is
//! lost for the kernel's TCP, with everything that follows: retransmissions, stalled streams, connections that
//! are only noticed to be dead after a while.
//!
//! ```text
//!   test ── bridge ──┬── namespace 1: member 1
//!                    ├── namespace 2: member 2
//!                    └── namespace 3: member 3
//! ```

use crate::programs;
use quorate_skip::skip;
use rand::Rng;
use std::fs::File;
use std::io;
use std::process::Command;

/// Where members listen: for their peers and for clients. Nobody else is in their namespaces.
const PORTS: [u16; 2] = [4001, 4002];

/// Namespaces, removed when this is dropped.
#[derive(Debug)]
pub struct Namespaces {
    /// In the names of all that is created. Interfaces have names of fifteen characters at most.
    tag: String,
    /// The first three bytes of all addresses.
    subnet: String,
    count: u32,
    /// Shared with all other tests that change the host's interfaces; see [`keep_interfaces_unchanged`].
    _lock: File,
}

/// Waits until no test has namespaces, and lets none create any until the returned file is closed.
///
/// The bridge and one end of each link are interfaces of the host. Whenever one of them appears, goes down or disappears,
/// Chromium aborts its requests with `ERR_NETWORK_CHANGED`, even those to the loopback address.
///
/// # Errors
///
/// If the lock file cannot be created or locked.
pub fn keep_interfaces_unchanged() -> io::Result<File> {
    lock_interfaces(File::lock)
}

fn lock_interfaces(lock: fn(&File) -> io::Result<()>) -> io::Result<File> {
    let user = rustix::process::getuid().as_raw();
    let file = File::create(std::env::temp_dir().join(format!("quorate-interfaces-{user}.lock")))?;
    lock(&file)?;
    Ok(file)
}

impl Namespaces {
    /// Creates three. If that is not possible here, reports with [`skip`] that the test omits `skipped`.
    pub fn create(skipped: &str) -> Option<Self> {
        let number: u16 = rand::rng().random_range(0..0x4000);
        let subnet = format!("10.{}.{}", 192 + number / 256, number % 256);
        match Namespaces::try_create(format!("q{number:04x}"), subnet, 3) {
            Ok(network) => Some(network),
            Err(why) => {
                skip(
                    skipped,
                    format!("no network namespace can be created: {why}"),
                );
                None
            }
        }
    }

    /// Creates only the bridge, with the addresses 10.0.0.x. The process must have its own network and its own `/run/netns`,
    /// which end with it.
    pub fn create_private() -> Self {
        let network = Namespaces::try_create("q".to_owned(), "10.0.0".to_owned(), 0);
        network.expect("the process may change its own network")
    }

    /// Adds the namespace of member `id` to a [private](Namespaces::create_private) network.
    pub fn add(&self, id: u32) {
        must(self.try_add(id));
    }

    fn try_create(tag: String, subnet: String, count: u32) -> Result<Self, String> {
        let network = Namespaces {
            tag,
            subnet,
            count,
            _lock: lock_interfaces(File::lock_shared).map_err(|error| error.to_string())?,
        };
        let Namespaces { tag, subnet, .. } = &network;
        ip(&format!("link add {tag}br type bridge"))?;
        ip(&format!("addr add {subnet}.254/24 dev {tag}br"))?;
        ip(&format!("link set {tag}br up"))?;
        (1..=count).try_for_each(|id| network.try_add(id))?;
        Ok(network)
    }

    fn try_add(&self, id: u32) -> Result<(), String> {
        let Namespaces { tag, subnet, .. } = self;
        let (space, inner, outer) = (self.space(id), format!("{tag}i{id}"), self.link(id));
        ip(&format!("netns add {space}"))?;
        ip(&format!("link add {outer} type veth peer name {inner}"))?;
        ip(&format!("link set {inner} netns {space}"))?;
        ip(&format!("link set {outer} master {tag}br up"))?;
        ip(&format!("-n {space} addr add {subnet}.{id}/24 dev {inner}"))?;
        ip(&format!("-n {space} link set {inner} up"))?;
        ip(&format!("-n {space} link set lo up"))
    }

    /// The name of the namespace of member `id`.
    fn space(&self, id: u32) -> String {
        format!("{}n{id}", self.tag)
    }

    /// The bridge's end of a member's link.
    fn link(&self, id: u32) -> String {
        format!("{}o{id}", self.tag)
    }

    /// The addresses of the members, for peers and for clients.
    pub(crate) fn addresses(&self) -> [[String; 2]; 3] {
        [1, 2, 3].map(|id| PORTS.map(|port| format!("{}.{id}:{port}", self.subnet)))
    }

    /// The command `inner`, in the namespace of member `id`. The process becomes that of the command.
    pub fn command(&self, id: u32, inner: &Command) -> Command {
        let mut command = programs::command("ip");
        command.args(["netns", "exec", &self.space(id)]);
        command.arg(inner.get_program()).args(inner.get_args());
        for (name, value) in inner.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if let Some(directory) = inner.get_current_dir() {
            command.current_dir(directory);
        }
        command
    }

    /// Takes member `id` off the network, or brings it back.
    pub fn isolate(&self, id: u32, away: bool) {
        let state = if away { "down" } else { "up" };
        must(ip(&format!("link set {} {state}", self.link(id))));
    }

    /// Loses everything that `from` sends to `to`, and nothing else; or nothing any more.
    pub fn deafen(&self, to: u32, from: u32, deaf: bool) {
        let (verb, space) = (if deaf { "add" } else { "del" }, self.space(from));
        let address = format!("{}.{to}/32", self.subnet);
        must(ip(&format!("-n {space} route {verb} blackhole {address}")));
    }

    /// Makes the link to member `id` delay and lose packets, or ends that. The link gets a token bucket so small that it
    /// overflows, because many kernels lack netem.
    pub fn spoil(&self, id: u32, bad: bool) {
        let link = self.link(id);
        must(tc(&match bad {
            true => format!("qdisc add dev {link} root tbf rate 300kbit burst 2kb limit 3kb"),
            false => format!("qdisc del dev {link} root"),
        }));
    }

    /// Limits the rate of the link to member `id`, with a queue of one second; `None` removes the limit.
    pub fn limit(&self, id: u32, kbit_per_second: Option<u32>) {
        let link = self.link(id);
        must(tc(&match kbit_per_second {
            Some(rate) => {
                format!("qdisc add dev {link} root tbf rate {rate}kbit burst 16kb latency 1s")
            }
            None => format!("qdisc del dev {link} root"),
        }));
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // A link goes with its namespace, or before; what was not created is not there.
        for id in 1..=self.count {
            let _ = ip(&format!("link del {}", self.link(id)));
            let _ = ip(&format!("netns del {}", self.space(id)));
        }
        let _ = ip(&format!("link del {}br", self.tag));
    }
}

fn must(done: Result<(), String>) {
    done.expect("what could be created can be changed");
}

fn ip(words: &str) -> Result<(), String> {
    run("ip", words)
}

fn tc(words: &str) -> Result<(), String> {
    run("tc", words)
}

fn run(program: &str, words: &str) -> Result<(), String> {
    let ran = programs::command(program).args(words.split(' ')).output();
    let ran = ran.map_err(|error| format!("{program}: {error}"))?;
    if ran.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&ran.stderr);
    Err(format!("{program} {words}: {}", said.trim()))
}
