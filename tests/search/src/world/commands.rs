//! The programs under test, and the commands that the operator runs.

use super::{Node, World};
use crate::deployment::Check;
use crate::plan::time;
use quorate_tests::programs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, thread};

fn own_path() -> PathBuf {
    env::current_exe().expect("a running program has a path")
}

impl World {
    /// The path of a program of this workspace, such as `quorate` or `quorate-etcd`. `QUORATE_BIN` replaces `quorate`.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        match (env::var_os("QUORATE_BIN"), &self.options.programs) {
            (Some(path), _) if name == "quorate" => path.into(),
            (_, Some(directory)) => directory.join(name),
            (_, None) => own_path().with_file_name(name),
        }
    }

    /// This program, for a deployment that embeds a library. The next argument names one of the [programs](crate::NODE_PROGRAMS).
    pub(crate) fn own_program(&self) -> Command {
        let mut command = programs::command(own_path());
        command.args(self.prefix);
        command
    }

    /// Runs a command to its end, on a node's host or else on a host without faults. Returns its standard output if it
    /// exits with 0, and otherwise its status and all of its output. A power failure of the host kills it.
    pub(crate) fn run(&self, node: Option<Node>, command: &mut Command) -> Result<String, String> {
        self.execute(node, command, None).map(|[out, _]| out)
    }

    /// Like [`World::run`], for a step of a procedure, which a fault may kill. Always returns all of its output.
    pub(crate) fn operate(
        &self,
        node: Option<Node>,
        command: &mut Command,
    ) -> Result<String, String> {
        let limit = self
            .state()
            .command_killer
            .as_mut()
            .map(|rng| time(rng, 2..=600));
        self.execute(node, command, limit).map(|it| it.concat())
    }

    fn execute(
        &self,
        node: Option<Node>,
        command: &mut Command,
        limit: Option<Duration>,
    ) -> Result<[String; 2], String> {
        let words = Vec::from_iter(command.get_args().map(|it| it.to_string_lossy()));
        let entry = (self.now(), words.join(" "));
        let mut placed = self
            .site()
            .zip(node)
            .map(|(site, node)| site.place(node, command));
        let command = placed.as_mut().unwrap_or(command);
        command.stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = match node {
            None => command.spawn(),
            Some(node) => self.with(node, |machine| match machine.holds {
                0 => Ok(machine.host.run(|| command.spawn())),
                _ => Err(format!("{} is down", machine.name)),
            })?,
        };
        self.state().commands.push(entry.clone());
        let output = child.and_then(|mut child| {
            if let Some(limit) = limit {
                thread::sleep(limit);
                child.kill()?;
            }
            child.wait_with_output()
        });
        self.state().commands.retain(|other| *other != entry);
        let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let [out, errors] = [&output.stdout, &output.stderr].map(|b| String::from_utf8_lossy(b));
        if errors.contains("panicked at") {
            self.fail_without_excuse(Check::Exits, &format!("{command:?} has panicked: {errors}"));
        }
        if let (Some(node), true) = (node, output.status.success()) {
            let what = format!("a command on {}", self.name(node));
            self.finish_step(&what, &[self.host(node)]);
        }
        match output.status.success() {
            true => Ok([out.into_owned(), errors.into_owned()]),
            false => Err(format!("{}\n{out}{errors}", output.status)),
        }
    }
}
