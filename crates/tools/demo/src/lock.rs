//! A lock with fencing: the holder is paused beyond its lease, and its next write is refused.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use quorate_coordination::Session;
use quorate_tool_support::{Failure, Outcome};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::kv::{client, founding};
use super::members::Members;
use super::{STEP_TIMEOUT, Story, millis};

/// Commands to try with the members that are left running.
pub(super) const TALK: &str = "\
quorate lock deploy -- quorate kv put version 9
quorate elect scheduler --as me
quorate counter builds --add 1";

const TTL_SECONDS: &str = "4";

/// The program that runs under the lock. `$0` is this binary.
const SCRIPT: &str = r#"echo $$; echo "$QUORATE_TOKEN"; read -r _; said=$("$0" kv put version 7 2>&1); echo $?; echo "$said""#;

pub(super) async fn acts(story: &Story, members: &mut Members) -> Result<Outcome, Failure> {
    founding(story, members).await?;
    let store = client(members)?;
    let session = Session::open(&store, STEP_TIMEOUT).await?;

    let mut anna = Holder::start(members).map_err(Failure::local("starting the holder"))?;
    let (script, token) = (anna.line().await?, anna.line().await?);
    story.line(format_args!(
        "Anna runs a script under `quorate lock deploy --ttl {TTL_SECONDS}`, with token {token}; it is about to write version 7"
    ))?;
    anna.pause(&script)
        .map_err(Failure::local("pausing the holder"))?;
    story.line(
        "SIGSTOP pauses Anna, as a long garbage collection would; Berta waits for the lock",
    )?;

    let paused = Instant::now();
    let berta = session.lock("deploy").await?;
    berta.store().put("version", "8").await?;
    story.line(format_args!(
        "Anna's lease has expired after {}: Berta holds the lock with token {}, and writes version 8",
        millis(paused.elapsed()),
        berta.token()
    ))?;

    anna.resume()
        .map_err(Failure::local("resuming the holder"))?;
    story.line("SIGCONT resumes Anna's script, which has noticed nothing and writes version 7")?;
    let (status, said) = (anna.line().await?, anna.line().await?);
    let version = store.get("version").await?;
    session.close().await?;
    if status != "1" || version.is_none_or(|item| item.value != "8") {
        story.line(format_args!(
            "the write was NOT refused as it should be: {said}"
        ))?;
        return Ok(Outcome::Refuted);
    }
    story.line(format_args!("the write is refused: {said}"))?;
    story.line("get version: 8")?;
    Ok(Outcome::Holds)
}

/// `quorate lock` and its script, which are killed when this is dropped.
struct Holder {
    process: Child,
    /// The script's process group, once it is paused.
    script: Option<Pid>,
    lines: mpsc::Receiver<String>,
}

impl Holder {
    fn start(members: &Members) -> io::Result<Self> {
        let binary = std::env::current_exe()?;
        let (output, writer) = io::pipe()?;
        let process = Command::new(&binary)
            .args([
                "lock",
                "deploy",
                "--ttl",
                TTL_SECONDS,
                "--",
                "/bin/sh",
                "-c",
                SCRIPT,
            ])
            .arg(&binary)
            // The user's settings, such as certificates, are for another cluster.
            .env_clear()
            .env("QUORATE_ENDPOINTS", members.endpoints().join(","))
            // The pause stands for that of a whole machine, where a watchdog cannot act either.
            .env("QUORATE_WATCHDOG", "off")
            .stdin(Stdio::piped())
            .stdout(writer)
            .process_group(0)
            .spawn()?;
        let (sender, lines) = mpsc::channel(1);
        std::thread::spawn(move || {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.blocking_send(line))
        });
        Ok(Holder {
            process,
            script: None,
            lines,
        })
    }

    async fn line(&mut self) -> Result<String, Failure> {
        let line = timeout(STEP_TIMEOUT, self.lines.recv())
            .await
            .ok()
            .flatten();
        line.ok_or_else(|| Failure::Cluster("the holder's script does not answer".to_owned()))
    }

    fn pause(&mut self, script_pid: &str) -> io::Result<()> {
        self.script = script_pid.parse().ok().and_then(Pid::from_raw);
        kill_process(Pid::from_child(&self.process), Signal::STOP)?;
        self.signal_script(Signal::STOP)
    }

    fn signal_script(&self, signal: Signal) -> io::Result<()> {
        let group = self.script.ok_or(io::ErrorKind::InvalidData)?;
        Ok(kill_process_group(group, signal)?)
    }

    /// Resumes only the script. This is the worst case: it writes before `quorate lock` can stop it.
    fn resume(&mut self) -> io::Result<()> {
        self.signal_script(Signal::CONT)?;
        let input = self
            .process
            .stdin
            .as_mut()
            .ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(b"\n")
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // An error means that the processes have ended already.
        let _ = self.signal_script(Signal::KILL);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
