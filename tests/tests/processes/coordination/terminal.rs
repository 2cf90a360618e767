//! Programs under a lock, in an interactive shell on a pseudo-terminal.
//!
//! The tests run in real time, because terminals are not simulated.

use super::programs::{Scene, has_util_linux};
use parking_lot::Mutex;
use quorate_tests::binary;
use quorate_tests::wait::until;
use std::fs;
use std::io::{Read, Write};
use std::process::{Child, Stdio};
use std::sync::Arc;

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";
const PROMPT: &str = "prompt>";

/// Answers each line from the terminal.
const ECHO: &str = "echo started; while read line </dev/tty; do echo \"got-$line\"; [ $line != end ] || exit 7; done";

/// A shell under `script`, which provides the terminal.
struct Shell {
    script: Child,
    unread: Arc<Mutex<String>>,
}

impl Shell {
    async fn start(scene: &Scene) -> Self {
        fs::write(scene.0.dir().join("echo"), ECHO).unwrap();
        let shell = format!("PS1='{PROMPT}' exec bash --norc --noediting +o history -i");
        let mut command = scene.env();
        command.args(["script", "-qfc", &shell, "/dev/null"]);
        command
            .env("SHELL", "/bin/sh")
            .env("LC_ALL", "C")
            .env("Q", binary::quorate());
        let script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut script = script.unwrap();
        let mut output = script.stdout.take().unwrap();
        let unread = Arc::new(Mutex::new(String::new()));
        let written = Arc::clone(&unread);
        std::thread::spawn(move || {
            let mut buffer = [0; 1024];
            while let Ok(count @ 1..) = output.read(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..count]);
                print!("{text}");
                written.lock().push_str(&text);
            }
        });
        let mut shell = Shell { script, unread };
        shell.exchange("", PROMPT).await;
        shell
    }

    /// Types `keys`, and skips the output up to the end of `expected`.
    async fn exchange(&mut self, keys: &str, expected: &str) {
        let input = self.script.stdin.as_mut().unwrap();
        input.write_all(keys.as_bytes()).unwrap();
        until(expected, || self.unread.lock().contains(expected)).await;
        let mut unread = self.unread.lock();
        *unread = unread.split_once(expected).unwrap().1.to_owned();
    }

    async fn expect_status(&mut self, status: u8) {
        self.exchange("", PROMPT).await;
        self.exchange("echo status=$?\n", &format!("status={status}"))
            .await;
        self.exchange("", PROMPT).await;
    }

    /// Suspends a running [`ECHO`], uses the shell, and continues the program.
    async fn suspend_and_continue(&mut self) {
        self.exchange("a\n", "got-a").await;
        self.exchange(CTRL_Z, "Stopped").await;
        self.exchange("echo $((6 * 7))-shell\n", "42-shell").await;
        self.exchange("fg\nb\n", "got-b").await;
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The terminal hangs up, which ends the shell and its jobs.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interactive_program_keeps_its_terminal() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    let mut shell = Shell::start(&scene).await;
    let line = "\"$Q\" lock it --ttl 600 -- sh echo";
    shell.exchange(&format!("{line}\n"), "started").await;
    shell.suspend_and_continue().await;
    shell.exchange(CTRL_C, "").await;
    shell.expect_status(130).await;

    // A background job stops when it reads, as it does without a lock.
    shell
        .exchange(&format!("set -b; {line} &\n"), "Stopped")
        .await;
    shell.exchange("fg\nend\n", "got-end").await;
    shell.expect_status(7).await;

    // A calling script gets the terminal back, and is interrupted together with the program.
    let script = format!("sh -c '{line}; read x; echo again-$x; {line}; sleep 600'\n");
    shell.exchange(&script, "started").await;
    shell.suspend_and_continue().await;
    shell.exchange("end\nx\n", "again-x").await;
    shell.exchange("c\n", "got-c").await;
    shell.exchange(CTRL_C, "").await;
    shell.expect_status(130).await;

    // A step of a saga can ask for a password.
    let file = "[[step]]\ndo = ['sh', 'echo']\nundo = []";
    fs::write(scene.0.dir().join("saga.toml"), file).unwrap();
    shell
        .exchange("\"$Q\" saga run s saga.toml --ttl 600\n", "started")
        .await;
    shell.suspend_and_continue().await;
    shell.exchange(CTRL_C, "").await;
    shell.expect_status(130).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_keeps_the_terminal_and_its_keys_reach_the_program() {
    if !has_util_linux() {
        return;
    }
    let scene = Scene::start().await;
    let mut shell = Shell::start(&scene).await;
    let line =
        "\"$Q\" lock it --ttl 600 -- sh -c 'echo $$ >pid; : >ready; exec sleep 600' | sh echo\n";
    shell.exchange(line, "started").await;
    scene.appears("ready").await;
    let pid = fs::read_to_string(scene.0.dir().join("pid")).unwrap();
    let stat = format!("/proc/{}/stat", pid.trim());
    let is_stopped = || fs::read_to_string(&stat).unwrap().contains(") T ");
    shell.exchange("a\n", "got-a").await;
    shell.exchange(CTRL_Z, "Stopped").await;
    until("the program stops", is_stopped).await;
    shell.exchange("fg\nb\n", "got-b").await;
    until("the program continues", || !is_stopped()).await;
    shell.exchange(CTRL_C, "").await;
    shell.expect_status(130).await;
    assert!(!fs::exists(&stat).unwrap());
}
