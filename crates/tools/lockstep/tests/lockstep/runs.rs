//! Replay, processes, and the failures that the supervisor reports.

use crate::{SECOND, timed};
use quorate_lockstep::{Host, Report, Simulation, is_simulated, simulate};
use quorate_test_macros::uses_simulation;
use std::collections::{BTreeSet, HashSet};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::Command;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::SystemTime;

fn shell(script: &str, change: impl FnOnce(&mut Simulation)) -> Report {
    let mut simulation = Simulation::new("/bin/sh", 1);
    simulation.arguments = vec!["-c".into(), script.into()];
    change(&mut simulation);
    simulation.run()
}

/// Runs the body of a C function `main`, for calls that safe Rust cannot make.
fn c_program(body: &str) -> Report {
    // The system's temporary directory may forbid programs.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let headers = ["errno", "signal", "sys/epoll", "sys/syscall", "unistd"];
    let headers = headers
        .map(|name| format!("#include <{name}.h>\n"))
        .concat();
    let source = format!("{headers} void handler(int number) {{}} int main() {{ {body} }}");
    std::fs::write(dir.path().join("main.c"), source).unwrap();
    let status = Command::new("cc").arg("main.c").current_dir(&dir).status();
    assert!(status.unwrap().success());
    Simulation::new(dir.path().join("a.out"), 1).run()
}

/// Prints values that differ between any two runs in real time.
fn print_chance() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, order) = (listener.local_addr().unwrap(), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for number in 0..8_u8 {
            let order = &order;
            scope.spawn(move || {
                TcpStream::connect(address)
                    .unwrap()
                    .write_all(&[number])
                    .unwrap();
                order.lock().unwrap().push(number);
            });
        }
    });
    let mut bytes = Vec::new();
    for stream in listener.incoming().take(8) {
        stream.unwrap().read_to_end(&mut bytes).unwrap();
    }
    let (set, place) = (HashSet::<u8>::from_iter(0..16), Box::new(0));
    let (now, id) = (SystemTime::now(), std::process::id());
    eprintln!(
        "{bytes:?} {order:?} {set:?} {place:p} {:p} {now:?} {id}",
        &id
    );
}

/// Runs the calling test in the simulation, and returns its trace and its output.
fn run_this_test(seed: u64) -> (u64, String) {
    let mut simulation = Simulation::new(std::env::current_exe().unwrap(), seed);
    let name = thread::current().name().unwrap().into();
    simulation.arguments = vec!["--nocapture".into(), name];
    let report = simulation.run();
    assert_eq!(report.failure, None, "{}", report.output);
    (report.trace, report.output)
}

#[uses_simulation]
#[test]
fn a_seed_gives_the_same_run_and_other_seeds_give_others() {
    if is_simulated() {
        return print_chance();
    }
    let runs = Vec::from_iter((0..20).map(run_this_test));
    assert_eq!(runs, Vec::from_iter((0..20).map(run_this_test)));
    let order = |(_, output): &(u64, String)| Some(output.split_once('[')?.1[..22].to_owned());
    assert!(BTreeSet::from_iter(runs.iter().map(order)).len() > 15);
}

#[uses_simulation]
#[test]
fn children_of_other_threads_keep_no_simulated_socket_open() {
    if is_simulated() {
        return print_chance();
    }
    let alone = Vec::from_iter((0..10).map(run_this_test));
    let (is_running, has_ended) = mpsc::channel::<()>();
    // A child has copies of its parent's descriptors while it searches this long path.
    let forks = thread::spawn(move || {
        let path = "/none:".repeat(5_000);
        while has_ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
            Command::new("none")
                .env("PATH", &path)
                .status()
                .unwrap_err();
        }
    });
    assert_eq!(alone, Vec::from_iter((0..10).map(run_this_test)));
    drop(is_running);
    forks.join().unwrap();
}

#[uses_simulation]
#[test]
fn the_size_of_the_environment_does_not_move_the_stack() {
    let stack = |length| {
        let variable = ("PADDING".to_owned(), "x".repeat(length));
        let script = "cut -d ' ' -f 8 /proc/self/syscall";
        shell(script, |it| it.variables.push(variable)).output
    };
    assert!(stack(1).starts_with("0x7f"));
    assert_eq!(stack(1), stack(3000));
}

#[uses_simulation]
#[test]
fn a_repetition_names_the_first_step_that_differs() {
    let dir = tempfile::tempdir().unwrap();
    // The file is outside the run's own directory, so the second run finds it.
    let script = format!(
        "cd {}; [ -e mark ] && sleep 1; : >mark",
        dir.path().display()
    );
    let failure = shell(&script, |it| it.repeats = true).failure.unwrap();
    assert!(
        failure.contains("differs from the first at step"),
        "{failure}"
    );
    assert_eq!(shell(&script, |it| it.repeats = true).failure, None);
}

#[uses_simulation]
#[test]
fn ordinary_tools_run_inside() {
    let script = "cd $TMPDIR && mkdir a && echo text >a/b && cp -a a c && mv c/b d && rm -r a c
        sleep 100 & wait; yes | head -c 1000000 | wc -l; cat *; date -u +%T";
    let report = shell(script, |it| it.repeats = true);
    assert_eq!(report.failure, None);
    assert_eq!(report.output, "500000\ntext\n00:01:40\n");
}

#[uses_simulation]
#[test]
fn a_thread_that_keeps_its_turn_ends_the_run() {
    let report = shell("while :; do :; done", |it| it.watchdog = SECOND);
    assert!(
        report
            .failure
            .unwrap()
            .contains("(sh) of process 5000000 on host 0 has kept its turn")
    );
}

#[uses_simulation]
#[test]
fn an_unsupported_call_ends_the_run_and_is_named() {
    let failure = shell("timeout 1 sleep 2", |_| {}).failure.unwrap();
    assert!(
        failure.contains("(timeout)") && failure.contains("`timer_create`"),
        "{failure}"
    );
}

#[uses_simulation]
#[test]
fn a_run_has_a_limit_of_virtual_time() {
    let failure = shell("sleep 3601", |_| {}).failure.unwrap();
    assert_eq!(failure, "the run takes more than 3600s of virtual time");
}

#[uses_simulation]
#[test]
fn a_program_that_is_missing_or_crashes_is_a_failure() {
    let failure = Simulation::new("/no/such/program", 1).run().failure;
    assert_eq!(failure.unwrap(), "/no/such/program cannot be run");
    let failure = shell("kill -ABRT $$", |_| {}).failure;
    assert_eq!(failure.unwrap(), "it ended with SIGABRT");
}

#[uses_simulation]
#[test]
#[should_panic(expected = "all threads wait for ever")]
fn a_deadlock_fails_at_once() {
    simulate(1, || {
        let (_sender, receiver) = mpsc::channel::<()>();
        receiver.recv()
    });
}

#[uses_simulation]
#[test]
#[should_panic(expected = "QUORATE_SEED=3 cargo test -p quorate-lockstep -- --exact")]
fn a_failure_prints_the_command_that_replays_it() {
    simulate(5, || assert_ne!(quorate_lockstep::seed(), Some(3)));
}

#[uses_simulation]
#[test]
#[should_panic(expected = "Error: \"the second\"")]
fn a_test_can_simulate_twice_and_can_return_an_error() {
    simulate(1, || {});
    simulate(1, || Err::<(), _>("the second"));
}

#[uses_simulation]
#[test]
fn signals_pause_and_end_a_child() {
    simulate(5, || {
        let mut child = Command::new("sleep").arg("10").spawn().unwrap();
        let signal = |name: &str, id: u32| {
            let script = format!("kill -{name} {id}");
            assert!(
                Command::new("sh")
                    .args(["-c", &script])
                    .status()
                    .unwrap()
                    .success()
            );
        };
        signal("STOP", child.id());
        thread::sleep(20 * SECOND);
        assert_eq!(child.try_wait().unwrap(), None);
        signal("TERM", child.id());
        signal("CONT", child.id());
        let (status, seconds) = timed(|| child.wait().unwrap());
        assert_eq!((status.signal(), seconds), (Some(15), 0));
    });
}

#[uses_simulation]
#[test]
fn a_power_failure_kills_the_processes_of_its_host_only() {
    simulate(1, || {
        let start =
            |name| Host::named(name).run(|| Command::new("sleep").arg("9").spawn().unwrap());
        let mut children = ["a", "b"].map(start);
        Host::named("a").lose_power();
        let signals = children.each_mut().map(|it| it.wait().unwrap().signal());
        assert_eq!(signals, [Some(9), None]);
        assert!(!Host::named("a").has_power() && Host::named("b").has_power());
    });
}

#[uses_simulation]
#[test]
fn exec_replaces_a_process_with_several_threads() {
    if is_simulated() {
        thread::spawn(thread::park);
        let exec = |program| {
            Command::new(program)
                .args(["-c", "sleep 1; echo $$"])
                .exec()
        };
        assert_eq!(
            exec("/no/such/program").kind(),
            std::io::ErrorKind::NotFound
        );
        panic!("{:?}", thread::spawn(move || exec("sh")).join());
    }
    let mut simulation = Simulation::new(std::env::current_exe().unwrap(), 1);
    simulation.arguments = vec![thread::current().name().unwrap().into()];
    simulation.repeats = true;
    let report = simulation.run();
    assert_eq!(report.failure, None);
    assert!(report.output.ends_with("5000000\n"), "{}", report.output);
}

#[uses_simulation]
#[test]
fn a_fork_can_follow_a_signal_handler_at_once() {
    let body = "signal(SIGUSR1, handler);
        signal(SIGCHLD, SIG_IGN);
        for (int round = 0; round < 500; round++) {
            raise(SIGUSR1);
            if (fork() == 0) return 0;
        }";
    assert_eq!(c_program(body).failure, None);
}

#[uses_simulation]
#[test]
fn signalfd_is_refused() {
    let report = c_program("long none = 0; syscall(SYS_signalfd4, -1, &none, 8, 0);");
    assert!(report.failure.unwrap().contains("`signalfd`"));
}

#[uses_simulation]
#[test]
fn a_process_ends_with_its_only_thread() {
    let failure = c_program("syscall(SYS_exit, 7);").failure;
    assert_eq!(failure.unwrap(), "the exit status is 7");
}

#[uses_simulation]
#[test]
fn a_signal_interrupts_epoll_wait_without_a_timeout() {
    let body = "struct epoll_event event;
        signal(SIGCHLD, handler);
        if (fork() == 0) return sleep(1);
        return epoll_wait(epoll_create1(0), &event, 1, -1) != -1 || errno != EINTR;";
    assert_eq!(c_program(body).failure, None);
}

#[uses_simulation]
#[test]
fn the_kernels_random_uuids_are_hidden() {
    let report = shell("! cat /proc/sys/kernel/random/uuid", |_| {});
    assert_eq!(report.failure, None);
}

#[uses_simulation]
#[test]
fn the_kernels_processor_statistics_are_hidden() {
    let report = shell("! cat /proc/stat", |_| {});
    assert_eq!(report.failure, None);
}
