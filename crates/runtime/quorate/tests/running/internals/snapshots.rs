//! When a member takes a snapshot, and when it does not.

use quorate::internals::{LOG_BYTES_MIN, positions};
use quorate::node::NodeError;
use quorate::protocol::storage::OpenError;
use quorate::{
    Bytes, GroupId, Index, Node, NodeId, NodeOptions, Replica, SnapshotFormat, StateMachine, Tuning,
};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longer than anything here takes on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

const PAGE_BYTES: u64 = 1 << 20;

/// All pages that there ever were, one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Book(Vec<u8>);

impl StateMachine for Book {
    type Command = Bytes;
    type Query = ();
    type Response = u64;

    fn apply(&mut self, _: Index, page: &Bytes) -> u64 {
        self.0.extend_from_slice(page);
        self.0.len() as u64
    }

    fn query(&self, (): &()) -> u64 {
        self.0.len() as u64
    }

    fn size_bytes(page: &Bytes) -> usize {
        page.len()
    }

    /// Comparing megabytes of pages would only slow the test down.
    fn reads_snapshots_back() -> bool {
        false
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |book, out| out.extend_from_slice(&book.0),
            load: |bytes| Some(Book(bytes.copy_to_bytes(bytes.remaining()).into())),
            save_response: |length, out| out.extend_from_slice(&length.to_le_bytes()),
            load_response: |bytes| Some(u64::from_le_bytes(bytes.as_ref().try_into().ok()?)),
        })
    }
}

async fn start(data: &Path, address: &str) -> Replica<Book> {
    let peers = BTreeMap::from([(NodeId(1), address.to_owned())]);
    let node = loop {
        match Node::open(NodeOptions::new("test", NodeId(1), peers.clone(), data)).await {
            // Until the last task of an earlier life has let go of the log.
            Err(NodeError::Log(OpenError::InUse { .. })) => sleep(Duration::from_millis(10)).await,
            opened => break opened.unwrap(),
        }
    };
    let replica = Replica::start(&node, GroupId(1), Tuning::default(), Book::default()).unwrap();
    node.connect();
    replica.ready(TEST_TIMEOUT).await.unwrap();
    replica
}

async fn write(replica: &Replica<Book>, pages: u64) {
    for _ in 0..pages {
        let page = Bytes::from(vec![0; PAGE_BYTES as usize]);
        replica.apply(page).await.unwrap();
    }
}

/// Writes enough `pages` for a snapshot, waits for it, and returns its index. Further pages could outrun the snapshot on a
/// busy machine, so only empty ones follow: a replica notices that a snapshot is due when it applies an entry.
async fn write_until_saved(replica: &Replica<Book>, pages: u64) -> u64 {
    let [before, _] = positions(replica).await.unwrap();
    write(replica, pages).await;
    let saved = async {
        loop {
            let [saved, _] = positions(replica).await.unwrap();
            if saved > before {
                return saved;
            }
            replica.apply(Bytes::new()).await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TEST_TIMEOUT, saved).await.expect("no snapshot")
}

/// The log is applied again at a start, and would be long enough for a snapshot of a smaller state.
#[tokio::test]
async fn a_start_is_no_reason_for_a_snapshot() {
    let data = tempfile::tempdir().unwrap();
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let replica = start(data.path(), &address).await;
    let least = LOG_BYTES_MIN / PAGE_BYTES;
    write_until_saved(&replica, least).await;
    // Now the state has at least twice the length of the shortest log that is followed by a snapshot.
    let saved = write_until_saved(&replica, least + 1).await;
    write(&replica, least + least / 2).await;
    assert_eq!(positions(&replica).await.unwrap()[0], saved);
    replica.node().clone().shutdown().await.unwrap();
    drop(replica);

    let replica = start(data.path(), &address).await;
    replica.query(()).await.unwrap();
    sleep(Duration::from_millis(300)).await;
    assert_eq!(positions(&replica).await.unwrap()[0], saved);
}
