//! Copies of the nodes' volumes that run beside the cluster, at other addresses. No fault hits their hosts.
//!
//! The copies promise nothing. The original must stay green while they run, and the usual checks find a node of it that exits or
//! loses a write.

use crate::deployment::Check;
use crate::world::{Node, World};
use fastrand::Rng;
use quorate_lockstep::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

pub(crate) const NAME: &str = "rehearse a recovery";

/// The time for which all copies run. It outlasts an election and the next raise of their starts.
const RUN_TIME: Duration = Duration::from_secs(7);

/// The longest pause between the starts of two copies.
const START_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The contents of the file `accept-older-copy`.
const WORDS: [&str; 9] = [
    "rehearsal\n",
    "rehearsal\n",
    "rehearsal\n",
    "",
    "",
    "drill\n",
    "dry run\n",
    "rhearsal\n",
    "Test",
];

const GROUP: &str = "copies";

/// A cluster whose nodes can be copied.
pub(crate) trait Original {
    /// The folder of a data directory that gets the file `accept-older-copy`.
    fn accepting_folder(&self) -> &'static str {
        ""
    }

    /// The port for peers of a node that has never moved. Each move adds one.
    fn first_peer_port(&self) -> u16;

    /// The node's present address for peers, or its last one if it has left.
    fn peer_of(&self, node: Node) -> SocketAddr;

    /// The command that starts a copy. Its addresses for clients are [`elsewhere`], and it does not act on other systems.
    fn copy_command(&self, copy: &NodeCopy) -> Command;
}

pub(crate) struct NodeCopy {
    /// The node whose volume was copied.
    pub(crate) node: Node,
    /// A name for its files in the world's directory.
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    /// The addresses for peers in its configuration, including its own.
    pub(crate) peers: BTreeMap<Node, SocketAddr>,
}

/// An address with the same port on a spare machine. The original cluster has never used it.
pub(crate) fn elsewhere(mut address: SocketAddr) -> SocketAddr {
    if let IpAddr::V4(ip) = address.ip() {
        let [a, b, c, d] = ip.octets();
        address.set_ip([a, b, c + 1, d].into());
    }
    address
}

/// Starts the copies of some nodes. In each configuration, one address in four is left that of the original.
pub(crate) fn perform(world: &World, original: &dyn Original, rng: &mut Rng) {
    let members = [world.nodes(), world.lost()].concat();
    let mut nodes = world.nodes();
    rng.shuffle(&mut nodes);
    nodes.truncate(rng.usize(1..=nodes.len() + 2));
    let places = draw_places(world, original, &members, rng);
    let (common_word, time) = (draw_word(rng), world.now().as_millis());
    let mut copies = Vec::new();
    for node in nodes {
        let name = format!("copy-{time}-{}", world.name(node));
        let peer = |&member: &Node| match member == node || rng.u32(0..4) > 0 {
            true => (member, places[&member]),
            false => (member, original.peer_of(member)),
        };
        let copy = NodeCopy {
            node,
            data: world.directory().join(&name),
            name,
            peers: members.iter().map(peer).collect(),
        };
        let word = match rng.u32(0..8) {
            0 => draw_word(rng),
            _ => common_word,
        };
        copies.extend(take(world, original, &copy, word).then_some((copy, word)));
    }
    let mut children = Vec::new();
    for (copy, word) in &copies {
        children.push(start(world, original, copy, word));
        sleep(START_PAUSE_MAX.mul_f64(rng.f64()));
    }
    sleep(RUN_TIME);
    world.wait_until_green_or(Check::Copies);
    world.note("the operator kills the copies");
    for ((copy, _), mut child) in copies.iter().zip(children) {
        let status = child.try_wait().expect("a child can be waited for");
        let outcome = status.map_or("ran to the end".to_owned(), |it| it.to_string());
        world.count(GROUP, &outcome);
        if status.is_some() {
            let log = fs::read_to_string(copy.data.with_extension("log")).unwrap_or_default();
            let last = log.lines().last().unwrap_or_default();
            world.note(&format!("{} had ended, {outcome}: {last}", copy.name));
        }
        child.kill().expect("a child can be killed");
        child.wait().expect("a child can be waited for");
    }
}

fn draw_word(rng: &mut Rng) -> &'static str {
    WORDS[rng.usize(0..WORDS.len())]
}

/// Draws the address of each member's copy. Most copies get a former address of their own member, if it has one.
fn draw_places(
    world: &World,
    original: &dyn Original,
    members: &[Node],
    rng: &mut Rng,
) -> BTreeMap<Node, SocketAddr> {
    let all_nodes = 0..world.state().machines.len();
    let mut former = BTreeSet::new();
    for latest in all_nodes.map(|node| original.peer_of(node)) {
        let ports = original.first_peer_port()..=latest.port();
        former.extend(ports.map(|port| SocketAddr::new(latest.ip(), port)));
    }
    for member in members {
        former.remove(&original.peer_of(*member));
    }
    let mut places = BTreeMap::new();
    for takes_any in [false, true] {
        for &member in members {
            let own = original.peer_of(member).ip();
            let choices = former.iter().filter(|it| takes_any || it.ip() == own);
            let choice = rng.choice(Vec::from_iter(choices.copied()));
            if let Some(place) = choice.filter(|_| !places.contains_key(&member))
                && rng.u32(0..4) > 0
            {
                former.remove(&place);
                places.insert(member, place);
            }
        }
    }
    for &member in members {
        let spare = elsewhere(original.peer_of(member));
        places.entry(member).or_insert(spare);
    }
    places
}

/// Copies the directory, and writes the word into it. Returns false if the node has no directory to copy.
fn take(world: &World, original: &dyn Original, copy: &NodeCopy, word: &str) -> bool {
    let (data, folder) = (world.data(copy.node), original.accepting_folder());
    // A damaged directory may be erased at any moment.
    if world.is_damaged(copy.node) || !data.join(folder).exists() {
        return false;
    }
    Host::TEST.copy_files(&data, &copy.data, false);
    fs::write(copy.data.join(folder).join("accept-older-copy"), word).is_ok()
}

fn start(world: &World, original: &dyn Original, copy: &NodeCopy, word: &str) -> Child {
    let NodeCopy { name, peers, .. } = copy;
    let addresses = Vec::from_iter(peers.values());
    world.note(&format!(
        "the operator starts {name}, with {word:?} and {addresses:?}"
    ));
    let own = original.peer_of(copy.node);
    let is_spare = peers[&copy.node].ip() == elsewhere(own).ip();
    let lists_original = peers
        .iter()
        .any(|(node, it)| *it == original.peer_of(*node));
    let facts = [
        (!is_spare, "at a former address"),
        (lists_original, "with an address of the original"),
        (word.is_empty(), "with an empty file"),
        (word == WORDS[0], "with the manual's word"),
        (!word.is_empty() && word != WORDS[0], "with another word"),
    ];
    for (_, fact) in facts.into_iter().filter(|(holds, _)| *holds) {
        world.count(GROUP, fact);
    }
    let log = File::create(copy.data.with_extension("log"));
    let mut command = original.copy_command(copy);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(log.expect("the test's host has no faults"));
    let child = Host::named(name).run(|| command.spawn());
    child.expect("the program can be run")
}
