//! A user's own machine under a burst, and the findings about a group that takes no steps.

use super::{GROUP, NODES, open, reserve_peers};
use quorate::node::{Finding, Running, Severity};
use quorate::protocol::{Effects, Event, Machine};
use quorate::{Node, NodeId, task};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// More commands than the inbox holds.
const BURST: u32 = 20_000;

const LIMIT: usize = 16;

/// Persists each command, and outputs it twice. The command 0 makes the step panic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Echo;

impl Machine for Echo {
    type Config = ();
    type Command = u32;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = u32;

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Echo
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(number) = event {
            assert!(number > 0, "a bug in the machine");
            fx.output_before_sync(number);
            fx.output_before_sync(number);
            fx.persist(());
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

async fn start() -> (DataDir, Node, Running<Echo>) {
    let folder = DataDir::new().unwrap();
    let node = open(NODES[0], &reserve_peers(1), folder.path()).await;
    let node = node.unwrap();
    let echo = node.run::<Echo>(GROUP, (), LIMIT).unwrap();
    node.connect();
    node.founded().await.unwrap();
    (folder, node, echo)
}

/// Fails a test that hangs.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), future).await.unwrap()
}

async fn read_all(echo: &mut Running<Echo>, commands: u32) {
    for number in (1..=commands).flat_map(|number| [number; 2]) {
        assert_eq!(echo.next().await, Some(number));
    }
}

fn finding(node: &Node) -> Option<Finding> {
    let mut findings = node.findings().into_iter();
    findings.find(|finding| finding.kind.starts_with("group_"))
}

/// Exceeds the limit of outputs, so that the group takes no further turn.
async fn pause(echo: &Running<Echo>) {
    let handle = echo.handle();
    for number in 1..=LIMIT as u32 {
        handle.try_submit(number).unwrap();
    }
    while handle.stats().steps < LIMIT as u64 {
        tokio::task::yield_now().await;
    }
}

/// This is the worst order in which the tutorial's `select!` can choose its arms.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_caller_that_reads_only_after_its_burst_gets_every_output() {
    let (_folder, node, mut echo) = start().await;
    soon(async {
        for number in 1..=BURST {
            echo.submit(number).await.unwrap();
        }
        read_all(&mut echo, BURST).await;
    })
    .await;
    assert_eq!(finding(&node), None);
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn unread_outputs_hold_back_a_handle_and_are_a_finding_until_they_are_read() {
    let (_folder, node, mut echo) = start().await;
    let handle = echo.handle();
    let burst = task::spawn(async move {
        for number in 1..=BURST {
            handle.submit(number).await.unwrap();
        }
    });
    let stalled = soon(async {
        loop {
            match finding(&node) {
                Some(finding) => break finding,
                None => sleep(Duration::from_millis(250)).await,
            }
        }
    });
    let stalled = stalled.await;
    assert_eq!(stalled.kind, "group_stalled");
    assert!(stalled.message.contains("not read"), "{stalled}");
    let steps = echo.handle().stats().steps;
    assert!(steps <= 1_024 + LIMIT as u64, "more than a turn: {steps}");

    soon(read_all(&mut echo, BURST)).await;
    burst.await.unwrap();
    assert_eq!(finding(&node), None);
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_paused_group_shuts_down_and_keeps_its_outputs() {
    let (_folder, node, mut echo) = start().await;
    soon(pause(&echo)).await;
    echo.handle().wake();
    sleep(Duration::from_millis(10)).await;
    soon(node.shutdown()).await.unwrap();
    read_all(&mut echo, LIMIT as u32).await;
    assert_eq!(echo.next().await, None);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_paused_group_continues_once_its_reader_is_dropped() {
    let (_folder, node, echo) = start().await;
    soon(pause(&echo)).await;
    let handle = echo.handle();
    handle.wake();
    sleep(Duration::from_millis(10)).await;
    drop(echo);
    for number in 1..=100 {
        handle.submit(number).await.unwrap();
        soon(handle.look(|_| ())).await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_panic_is_a_finding_until_the_group_is_restarted_but_a_shutdown_is_none() {
    let (_folder, node, mut echo) = start().await;
    echo.submit(0).await.unwrap();
    assert_eq!(soon(echo.next()).await, None);
    let stopped = finding(&node).expect("a finding");
    assert_eq!(stopped.kind, "group_stopped");
    assert_eq!(stopped.severity, Severity::Critical);
    assert!(stopped.message.contains("panicked"), "{stopped}");

    node.stop_group(GROUP).await.unwrap();
    assert_eq!(finding(&node), None);
    let mut echo = node.run::<Echo>(GROUP, (), LIMIT).unwrap();
    echo.submit(1).await.unwrap();
    soon(read_all(&mut echo, 1)).await;
    echo.handle().shutdown().await;
    assert_eq!(finding(&node), None);
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_that_a_failed_disk_has_stopped_is_a_finding() {
    let (_folder, node, mut echo) = start().await;
    node.on_disk_failure(drop);
    let error = std::io::Error::other("the disk is gone");
    quorate::internals::report_identity_failure(&node, error);
    assert_eq!(soon(echo.next()).await, None);
    let stopped = finding(&node).expect("a finding");
    assert!(stopped.message.contains("the disk is gone"), "{stopped}");
    node.shutdown().await.unwrap_err();
}
