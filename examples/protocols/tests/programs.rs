//! The three programs as processes that are killed and started again, and the guide that quotes them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The id of a process, and a line that it has printed.
type Line = (u32, String);

struct Cluster {
    program: &'static str,
    addresses: [String; 3],
    running: BTreeMap<u32, Child>,
    /// The lines that each member has printed since its latest start.
    printed: BTreeMap<u32, Vec<String>>,
    lines: (Sender<Line>, Receiver<Line>),
    dir: TempDir,
}

impl Cluster {
    fn new(program: &'static str, members: &[u32]) -> Self {
        let mut cluster = Cluster {
            program,
            addresses: [(); 3].map(|()| quorate_process::ports::reserve().unwrap().to_string()),
            running: BTreeMap::new(),
            printed: BTreeMap::new(),
            lines: channel(),
            dir: tempfile::tempdir().unwrap(),
        };
        cluster.start(members);
        cluster
    }

    fn start(&mut self, members: &[u32]) {
        for id in members {
            let mut child = Command::new(env!("CARGO_BIN_EXE_three-protocols"))
                .args([self.program, &id.to_string()])
                .arg(self.dir.path().join(id.to_string()))
                .args(&self.addresses)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let (output, process) = (BufReader::new(child.stdout.take().unwrap()), child.id());
            let sender = self.lines.0.clone();
            std::thread::spawn(move || {
                let mut lines = output.lines().map_while(Result::ok);
                lines.try_for_each(|line| sender.send((process, line)))
            });
            self.printed.insert(*id, Vec::new());
            self.running.insert(*id, child);
        }
    }

    fn kill(&mut self, members: &[u32]) {
        for id in members {
            let mut child = self.running.remove(id).unwrap();
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    fn enter(&mut self, id: u32, line: &str) {
        let input = self.running.get_mut(&id).unwrap().stdin.as_mut().unwrap();
        writeln!(input, "{line}").unwrap();
    }

    /// Returns the first line of member `id` that contains `text`. Meanwhile it enters `input` at all members, again and again.
    fn expect_entering(&mut self, id: u32, text: &str, input: Option<&str>) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(line) = self.printed[&id].iter().find(|line| line.contains(text)) {
                return line.clone();
            }
            let printed = &self.printed;
            assert!(Instant::now() < deadline, "{id}: no {text} in {printed:#?}");
            for (id, child) in &mut self.running {
                assert_eq!(child.try_wait().unwrap(), None, "member {id} has exited");
            }
            if let Ok((process, line)) = self.lines.1.recv_timeout(Duration::from_millis(50)) {
                if let Some((id, _)) = self.running.iter().find(|it| it.1.id() == process) {
                    self.printed.get_mut(id).unwrap().push(line);
                }
            } else if let Some(input) = input {
                for id in Vec::from_iter(self.running.keys().copied()) {
                    self.enter(id, input);
                }
            }
        }
    }

    fn expect(&mut self, id: u32, text: &str) -> String {
        self.expect_entering(id, text, None)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill(&Vec::from_iter(self.running.keys().copied()));
    }
}

#[test]
fn sets_converge_and_a_concurrent_addition_wins() {
    let mut cluster = Cluster::new("set", &[1, 2, 3]);
    cluster.enter(1, "add milk");
    cluster.enter(2, "add tea");
    for id in 1..=3 {
        cluster.expect(id, r#"["milk", "tea"]"#);
    }
    cluster.kill(&[1, 2]);
    cluster.enter(3, "remove milk");
    cluster.enter(3, "remove tea");
    cluster.expect(3, "[]");
    cluster.kill(&[3]);

    cluster.start(&[1]);
    cluster.enter(1, "add milk");
    cluster.enter(1, "add rice");
    cluster.expect(1, r#"["milk", "rice", "tea"]"#);
    cluster.start(&[2, 3]);
    for id in 1..=3 {
        cluster.expect(id, r#"["milk", "rice"]"#);
    }
}

#[test]
fn competing_claims_have_one_winner_that_survives_crashes() {
    let mut cluster = Cluster::new("decide", &[1, 2, 3]);
    let winners = [1, 2, 3].map(|id| format!("backup: n{id} has won with plan {id}"));
    for id in 1..=3 {
        cluster.enter(id, &format!("backup plan {id}"));
    }
    let winner = cluster.expect(1, "backup:");
    assert!(winners.contains(&winner), "{winner}");
    for id in [2, 3] {
        assert_eq!(cluster.expect(id, "backup:"), winner);
    }
    cluster.kill(&[1, 2, 3]);
    cluster.start(&[2, 3]);
    cluster.enter(2, "backup another plan");
    assert_eq!(cluster.expect(2, "backup:"), winner);
}

/// The sum in a line that reports an applied command.
fn sum(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once("outcome: Applied(")?;
    rest.split_once(')')?.0.parse().ok()
}

#[test]
fn raft_sends_a_snapshot_to_a_late_member_and_keeps_its_sum_over_a_restart() {
    let mut cluster = Cluster::new("raft", &[1, 2]);
    cluster.expect_entering(1, "outcome: Applied(20)", Some("1"));
    for id in [1, 2] {
        cluster.expect_entering(id, "Saved", Some("1"));
    }
    cluster.start(&[3]);
    cluster.expect(3, "Installed");

    cluster.kill(&[1, 2, 3]);
    cluster.start(&[1, 2, 3]);
    let [first, second, third] = [1, 2, 3].map(|id| {
        cluster.expect(id, "Installed");
        sum(&cluster.expect_entering(id, "command: 0, outcome: Applied(", Some("0"))).unwrap()
    });
    assert!(first >= 20, "the sum has fallen to {first}");
    assert_eq!([second, third], [first; 2]);
}

#[test]
fn the_guide_quotes_the_current_programs() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read_to_string(package.join(path)).unwrap();
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let page =
        read("../../docs/library/transactions.md") + &read("../../docs/library/protocols.md");
    let blocks = page.split("```rust\n").skip(1);
    let blocks = Vec::from_iter(blocks.filter_map(|block| block.split("```").next()));
    let programs = [
        "../postgres/src/main.rs",
        "src/set.rs",
        "src/decide.rs",
        "src/raft.rs",
    ];
    assert_eq!(blocks.len(), programs.len());
    for (block, program) in blocks.into_iter().zip(programs) {
        let code = read(program);
        assert!(code.lines().count() <= 150, "{program} is too long");
        assert!(
            words(&code).contains(&words(block)),
            "{program} lacks {block}"
        );
    }
}
