//! `quorate cluster local`.

use crate::process::run;
use quorate_tests::cluster::Cluster;
use quorate_tests::simulated;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

/// Reserves the ports of three members: up to 203 above the base.
fn free_base_port() -> u16 {
    quorate_process::ports::reserve_range(204).unwrap().start
}

/// The running command. It is interrupted when dropped, so that its members end too.
struct Local {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    members: Vec<Pid>,
    /// The line about the state of the cluster.
    verdict: String,
}

impl Local {
    fn start(dir: &Path, options: &str) -> Self {
        let mut command = Cluster::interruptible_quorate();
        command.args(["cluster", "local"]).args(options.split(' '));
        command.current_dir(dir).env("TMPDIR", dir);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut local = Local {
            process,
            lines,
            members: Vec::new(),
            verdict: String::new(),
        };
        for _ in 0..3 {
            let line = local.read_until(": process ");
            let pid = line.split([' ', ',']).nth(3).unwrap().parse().unwrap();
            local.members.extend(Pid::from_raw(pid));
        }
        local.verdict = local.read_until("the cluster ");
        local.read_until("quorate kv put");
        local
    }

    fn read_until(&mut self, text: &str) -> String {
        let mut lines = self.lines.by_ref().map(Result::unwrap);
        lines.find(|line| line.contains(text)).expect(text)
    }

    fn interrupt(&mut self) -> bool {
        if let Ok(None) = self.process.try_wait() {
            let _ = kill_process(Pid::from_child(&self.process), Signal::INT);
        }
        self.process.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        self.interrupt();
    }
}

#[simulated(or_real_time)]
fn a_local_cluster_survives_a_killed_member_and_leaves_nothing_behind() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base_port());
    let mut local = Local::start(dir.path(), &format!("--base-port {base}"));
    kill_process(local.members[0], Signal::KILL).unwrap();
    local.read_until("member 1 has ended");
    let put = format!(
        "kv put a 1 --timeout 3m --endpoints 127.0.0.1:{}",
        base + 102
    );
    assert_eq!(run(dir.path(), &put).0, 0);

    assert!(local.interrupt());
    assert!(
        local
            .members
            .iter()
            .all(|pid| test_kill_process(*pid).is_err())
    );
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[simulated(or_real_time)]
fn a_local_cluster_continues_with_its_directory() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base_port());
    let run = |line: &str| run(dir.path(), line);
    let kv = format!("kv --timeout 3m --endpoints 127.0.0.1:{}", base + 101);
    let mut local = Local::start(dir.path(), &format!("--data kept --base-port {base}"));
    assert_eq!(run(&format!("{kv} put a 1")).0, 0);
    let (status, output) = run(&format!("cluster local --base-port {base}"));
    assert!(status == 4 && output.contains("--base-port"), "{output}");
    let (status, output) = run("cluster local --data kept");
    assert!(status == 4 && output.contains("is in use"), "{output}");
    assert!(local.interrupt());

    assert_eq!(run("cluster local --data kept --members 5").0, 2);
    let _local = Local::start(dir.path(), "--data kept");
    assert_eq!(run(&format!("{kv} get a")), (0, "1\n".to_owned()));
}

#[simulated]
fn a_local_cluster_with_access_rules_starts_with_and_without_a_token() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base_port());
    let path = |name: &str| dir.path().join(name);
    drop(Local::start(
        dir.path(),
        &format!("--data kept --base-port {base}"),
    ));
    // The SHA-256 of the token.
    let hash = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    fs::write(path("token"), "secret").unwrap();
    let rules = format!("[clients.admin]\ntoken_sha256 = ['{hash}']\nroles = ['admin']");
    fs::write(path("rules"), rules).unwrap();
    for id in 1..=3 {
        let config = path(&format!("kept/n{id}.toml"));
        let text = fs::read_to_string(&config).unwrap();
        fs::write(
            config,
            format!("{text}[access]\nrules = {:?}", path("rules")),
        )
        .unwrap();
    }
    for (options, expected) in [
        ("--data kept --auth-token-file token", "works"),
        ("--data kept", "access denied"),
    ] {
        let verdict = Local::start(dir.path(), options).verdict.clone();
        assert!(verdict.contains(expected), "{verdict}");
    }
}
