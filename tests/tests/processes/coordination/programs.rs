//! The processes of a program end before its lock passes to the next holder.
//!
//! Each process of a program inherits a file lock, so that lock is free exactly when all of them have ended.
//!
//! The tests run in real time, because they are about the kernel's signals and process groups.

use quorate_tests::binary;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::Process;
use quorate_tests::programs;
use quorate_tests::wait::until;
use rustix::process::Signal;
use std::fs::{self, File};
use std::process::Command;

/// Works until the test's directory is removed, and needs a moment to end.
const WORK: &str = r#"trap 'sleep 0.3; exit' HUP INT QUIT TERM; : >$1.ready; while [ -e "$PWD/work" ]; do sleep 0.1; done"#;

/// Ends only by SIGKILL.
const STUBBORN: &str = "trap '' TERM; sh work $0; :";

/// A cluster, and commands that run in its directory.
pub(super) struct Scene(pub(super) Cluster);

impl Scene {
    pub(super) async fn start() -> Self {
        let cluster = Cluster::start(Setup::default());
        cluster.leader().await;
        fs::write(cluster.dir().join("work"), WORK).unwrap();
        Scene(cluster)
    }

    /// `env`, which resets the signals that the test runner may have ignored.
    pub(super) fn env(&self) -> Command {
        let mut command = programs::with_default_signals();
        command.current_dir(self.0.dir());
        command.env("QUORATE_ENDPOINTS", self.0.endpoints().join(","));
        command
    }

    pub(super) fn quorate(&self, words: &str) -> Command {
        let mut command = self.env();
        command.arg(binary::quorate()).args(words.split(' '));
        command
    }

    pub(super) fn spawn(&self, command: &mut Command, name: &str) -> Process {
        Process::start(command, &self.0.dir().join(format!("{name}.log")))
    }

    pub(super) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.0.dir().join(format!("{name}.log"))).unwrap()
    }

    pub(super) async fn appears(&self, file: &str) {
        until(file, || self.0.dir().join(file).exists()).await;
    }

    /// Runs `script`, whose `$0` is `name`, under a command. Returns when it has begun to work.
    async fn wrap(&self, words: &str, name: &str, script: &str) -> Process {
        let mut command = self.quorate(words);
        command.args(["--", "sh", "-c", &locking(script), name]);
        let wrapper = self.spawn(&mut command, name);
        let ready = self.0.dir().join(format!("{name}.ready"));
        wrapper.until("the program works", || ready.exists()).await;
        wrapper
    }

    fn has_ended(&self, name: &str) -> bool {
        let file = File::open(self.0.dir().join(format!("{name}.busy")));
        file.unwrap().try_lock().is_ok()
    }

    /// Starts the next holder of `lock`, which succeeds if the program `name` has ended.
    fn successor(&self, lock: &str, name: &str) -> Process {
        let words = format!("lock {lock} --ttl 60 -- flock -n {name}.busy true");
        self.spawn(&mut self.quorate(&words), "successor")
    }
}

/// Whether bash and the programs of util-linux are installed. Otherwise reports a skip.
pub(super) fn has_util_linux() -> bool {
    let has = |program| quorate_skip::has_program(program, "the processes of a locked program");
    ["flock", "setsid", "script", "bash"].into_iter().all(has)
}

fn locking(script: &str) -> String {
    format!("ulimit -c 0; exec 9>$0.busy; flock 9; {script}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_all_processes_before_the_lock_is_released() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    let script = "sh work $0; :";
    for (name, command, signal, script) in [
        ("term", "lock", Signal::TERM, script),
        ("quit", "lock", Signal::QUIT, script),
        ("hup", "elect", Signal::HUP, script),
        ("usr1", "elect", Signal::USR1, script),
        // Background jobs ignore SIGINT.
        ("int", "lock", Signal::INT, "sh work $0 & wait"),
        // `timeout` creates a process group.
        ("group", "lock", Signal::ALARM, "timeout 600 sh work $0; :"),
    ] {
        let words = format!("{command} {name} --ttl 600");
        let wrapper = scene.wrap(&words, name, script).await;
        let successor = scene.successor(name, name);
        wrapper.signal(signal);
        assert_eq!(successor.ended().await.code, Some(0), "{name}");
        let status = wrapper.ended().await.code;
        assert_eq!(status, Some(128 + signal.as_raw()), "{name}");
    }

    let party = scene.wrap("barrier b --parties 1 --ttl 600", "party", script);
    let party = party.await;
    party.signal(Signal::TERM);
    assert_eq!(party.ended().await.code, Some(143));
    assert!(scene.has_ended("party"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_processes_keep_the_lock_unless_they_are_detached() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    let script = "setsid sh work daemon 9>&- & sh work $0 & exit 7";
    let wrapper = scene.wrap("lock it --ttl 600", "job", script).await;
    scene.appears("daemon.ready").await;
    until("the wait is reported", || {
        scene.log("job").contains("waiting for the processes")
    })
    .await;
    let attempt = scene.quorate("lock it --within 100ms -- true").output();
    assert_eq!(attempt.unwrap().status.code(), Some(1));
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.ended().await.code, Some(7));
    assert!(scene.has_ended("job"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_is_killed_if_its_wrapper_is_killed_stopped_or_cut_off() {
    if !has_util_linux() {
        return;
    }
    let mut scene = Scene::start().await;
    let killed = scene.wrap("lock a --ttl 5", "killed", STUBBORN).await;
    let stopped = scene.wrap("lock b --ttl 5", "stopped", STUBBORN).await;
    let cut_off = scene.wrap("lock c --ttl 5", "cut", STUBBORN).await;
    killed.signal(Signal::KILL);
    stopped.signal(Signal::STOP);
    for id in scene.0.ids() {
        scene.0.kill(id);
    }
    assert_eq!(cut_off.ended().await.code, Some(3));
    assert!(scene.has_ended("cut"));
    for name in ["killed", "stopped"] {
        until(name, || scene.has_ended(name)).await;
    }
    stopped.signal(Signal::CONT);
    assert_eq!(stopped.ended().await.code, Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_that_was_ignored_stays_ignored() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    let mut command = scene.env();
    command
        .arg("--ignore-signal=HUP,INT")
        .arg(binary::quorate());
    let script = "kill -HUP $$ $PPID; kill -INT $$ $PPID; sh work job; :";
    command.args(["lock", "it", "--ttl", "600", "--", "sh", "-c", script]);
    let wrapper = scene.spawn(&mut command, "job");
    scene.appears("job.ready").await;
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.ended().await.code, Some(143));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_processes_of_a_saga_step_end_before_another_worker_takes_over() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    for (name, words, signal) in [
        ("run", "saga run run saga.toml --ttl 600", Signal::QUIT),
        ("work", "saga work --run-programs --ttl 600", Signal::TERM),
        (
            "killed",
            "saga run killed saga.toml --ttl 600",
            Signal::KILL,
        ),
    ] {
        let step = ["sh", "-c", &locking("sh work $0; :"), name];
        let file = format!("[[step]]\ndo = {step:?}\nundo = []");
        fs::write(scene.0.dir().join("saga.toml"), file).unwrap();
        if name == "work" {
            for words in ["kv delete saga/run", "saga submit work saga.toml"] {
                assert!(scene.quorate(words).output().unwrap().status.success());
            }
        }
        let runner = scene.spawn(&mut scene.quorate(words), name);
        scene.appears(&format!("{name}.ready")).await;
        let successor = scene.successor(&format!("saga/{name}"), name);
        runner.signal(signal);
        if signal == Signal::KILL {
            until("the step ends", || scene.has_ended(name)).await;
        } else {
            assert_eq!(successor.ended().await.code, Some(0), "{name}");
            assert_eq!(runner.ended().await.code, Some(130), "{name}");
        }
    }
}
