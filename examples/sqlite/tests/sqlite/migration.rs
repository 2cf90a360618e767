//! The directories of release 0.4, which ran the database in group 1 of a bare node.

use crate::members::retry;
use crate::store::sql;
use http::Method;
use quorate::node::{Network, StoppedMember};
use quorate::replica::{MembersChange, SessionId};
use quorate::stored::{Store, StoreOptions, StoredReplica};
use quorate::{Bytes, GroupId, Node, NodeId, NodeOptions};
use quorate_server::Config;
use quorate_tests::process::{Process, free_addresses};
use quorate_tests::programs;
use quorate_tests::wait::{DEADLINE, eventually};
use replicated_sqlite::Database;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

const OLD: GroupId = GroupId(1);
const NEW: GroupId = GroupId(100);
const INSERT_ADA: &str = "INSERT INTO guests VALUES ('Ada') RETURNING rowid";

struct Cluster {
    dir: TempDir,
    peers: Vec<String>,
    http: Vec<String>,
    old: BTreeMap<u32, StoredReplica<Database>>,
}

impl Cluster {
    /// Member 1 was replaced by member 2, and member 3 was added. The log has a snapshot, and Ada's session is returned.
    async fn of_release_0_4() -> (Self, SessionId) {
        let addresses = free_addresses::<4>();
        let by_name = |[peer, _]: &[String; 2]| peer.replace("127.0.0.1", "localhost");
        let mut cluster = Cluster {
            dir: tempfile::tempdir().unwrap(),
            peers: addresses.iter().map(by_name).collect(),
            http: addresses.map(|[_, http]| http).into(),
            old: BTreeMap::new(),
        };
        let first = cluster.start_old(1).await;
        first.ready(DEADLINE).await.unwrap();
        let create = sql("CREATE TABLE guests (name TEXT)");
        first.apply(create).await.unwrap();
        let session = first.new_session().await.unwrap();
        first.apply_in(session, 1, sql(INSERT_ADA)).await.unwrap();

        cluster.start_old(2).await;
        cluster.change_old(2, &[1]).await;
        let removed = cluster.old.remove(&1).unwrap();
        removed.node().clone().shutdown().await.unwrap();
        let second = cluster.old[&2].clone();
        let is_cut = async || {
            second
                .apply(sql(&format!("SELECT 1 {:2000}", "")))
                .await
                .ok()?;
            let [base, _] = quorate::internals::positions(second.log()).await.ok()?;
            (base > 0).then_some(())
        };
        eventually("the log is cut", is_cut).await;
        cluster.start_old(3).await;
        cluster.change_old(3, &[]).await;
        let insert = sql("INSERT INTO guests VALUES ('Ben')");
        second.apply(insert).await.unwrap();
        (cluster, session)
    }

    fn data(&self, id: u32) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    async fn start_old(&mut self, id: u32) -> StoredReplica<Database> {
        let members = (1..=id).map(NodeId).zip(self.peers.clone());
        let mut options = NodeOptions::new("sqlite", NodeId(id), members, self.data(id));
        options.tick = Duration::from_millis(3);
        let mut network = Network::new();
        network.joins = id > 1;
        let node = Node::open_in(options, network).await.unwrap();
        let mut options = StoreOptions::default();
        options.log_bytes = 1024;
        let store = Database::open(&self.data(id)).unwrap();
        let replica = StoredReplica::start(&node, OLD, options, store).unwrap();
        node.connect();
        self.old.insert(id, replica.clone());
        replica
    }

    async fn change_old(&self, add: u32, remove: &[u32]) {
        let change = async || {
            for replica in self.old.values() {
                let change = MembersChange {
                    add: replica.node().joiners(),
                    remove: remove.iter().copied().map(NodeId).collect(),
                };
                let is_known = replica.node().members().contains_key(&NodeId(add));
                if (is_known || !change.add.is_empty())
                    && let Ok(voters) = replica.as_leader().change_members(&change).await
                {
                    return voters.contains(&NodeId(add)).then_some(());
                }
            }
            None
        };
        eventually("the members change", change).await;
    }

    async fn stop_old(&mut self) {
        for replica in std::mem::take(&mut self.old).into_values() {
            replica.node().clone().shutdown().await.unwrap();
        }
    }

    /// Starts the program on such a directory.
    fn start(&self, id: u32, flag: Option<&str>) -> Process {
        let mut command = programs::command(env!("CARGO_BIN_EXE_replicated-sqlite"));
        command.arg(id.to_string()).args(flag);
        command.args(["--peers", &self.peers[..id.max(3) as usize].join(",")]);
        command.args(["--http", &self.http[id as usize - 1]]);
        command.arg("--data").arg(self.data(id));
        Process::start(&mut command, &self.data(id).with_extension("log"))
    }

    async fn guests(&self, id: usize) -> Value {
        let query = json!({"sql": "SELECT group_concat(name) FROM guests"});
        retry(&self.http[id - 1..id], Method::POST, "/query", query).await["rows"][0][0].take()
    }
}

/// Copies a directory as a killed process would leave it. The node creates its reserve of disk space again.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if entry.file_name() != "reserve" {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn migrate(data: &Path, to: GroupId, after_step: &dyn Fn()) -> Result<(), quorate_server::Error> {
    let member = "members.2 = { peer = 'localhost:1', client = 'localhost:2' }";
    let config: Config =
        format!("cluster = 'sqlite'\nid = 2\ndata = {data:?}\n{member}").parse()?;
    let files = ["db.sqlite", "db.sqlite-wal", "db.sqlite-shm"].map(|name| data.join(name));
    config.migrate_stored_in_steps(OLD, to, &files, Database::open, after_step)
}

/// The protocol and the records of each group.
fn groups(data: &Path) -> BTreeMap<GroupId, (String, Vec<Bytes>)> {
    let member = StoppedMember::open(data).unwrap();
    let read = |group| {
        let mut records = Vec::new();
        let mut keep = |record| {
            records.push(record);
            Ok(())
        };
        member.log().replay(group, &mut keep).unwrap();
        (group, (member.protocol(group).unwrap(), records))
    };
    member.log().groups().into_iter().map(read).collect()
}

/// The notes and the rows of a migrated store.
fn contents(data: &Path) -> (Vec<(u64, Vec<u8>)>, replicated_sqlite::Outcome) {
    let mut store = Database::open(&data.join("group-100/store")).unwrap();
    let rows = store.reader().unwrap().query(&sql("SELECT * FROM guests"));
    (store.notes().unwrap(), rows.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_release_0_4_continues_with_its_flags_and_routes() {
    let (mut cluster, session) = Cluster::of_release_0_4().await;
    cluster.stop_old().await;
    let _second = cluster.start(2, Some("--join"));
    let third = cluster.start(3, Some("--join"));
    assert_eq!(cluster.guests(2).await, "Ada,Ben");
    let (http, path) = (&cluster.http[1..], format!("/sessions/{}/1", session.0));
    let repeated = retry(http, Method::PUT, &path, json!({"sql": INSERT_ADA})).await;
    assert_eq!(repeated, json!({"rows": [[1]]}));

    let _fourth = cluster.start(4, Some("--join"));
    let voters = retry(http, Method::PUT, "/members/4", json!({})).await;
    assert_eq!(voters, json!([2, 3, 4]));
    assert_eq!(cluster.guests(4).await, "Ada,Ben");

    third.crash();
    fs::remove_dir_all(cluster.data(3)).unwrap();
    let _third = cluster.start(3, Some("--restore"));
    assert_eq!(cluster.guests(3).await, "Ada,Ben");
    let voters = retry(http, Method::DELETE, "/members/4", json!({})).await;
    assert_eq!(voters, json!([2, 3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_that_is_interrupted_after_any_step_has_the_same_result() {
    let (mut cluster, _) = Cluster::of_release_0_4().await;
    let (data, scratch) = (cluster.data(2), cluster.dir.path().to_owned());
    let running = migrate(&data, NEW, &|| panic!("the member runs"));
    assert!(running.is_err());
    // An open connection keeps the last rows in SQLite's own log, as after a crash.
    let reader = rusqlite::Connection::open(data.join("db.sqlite")).unwrap();
    reader
        .execute_batch("SELECT 1 FROM guests WHERE 0")
        .unwrap();
    cluster.stop_old().await;
    let whole = scratch.join("whole");
    copy(&data, &whole);
    assert!(fs::metadata(whole.join("db.sqlite-wal")).unwrap().len() > 0);

    let before = groups(&whole);
    assert!(migrate(&whole, GroupId(99), &|| ()).is_err());
    let interrupted = RefCell::new(Vec::new());
    let keep_copy = || {
        let dir = scratch.join(format!("step-{}", interrupted.borrow().len()));
        copy(&whole, &dir);
        interrupted.borrow_mut().push(dir);
    };
    migrate(&whole, NEW, &keep_copy).unwrap();
    migrate(&whole, NEW, &|| panic!("nothing is left to do")).unwrap();
    let expected = (groups(&whole), contents(&whole));
    assert_eq!(expected.0[&NEW], before[&OLD]);
    let rows = vec![vec![json!("Ada")], vec![json!("Ben")]];
    assert_eq!(expected.1.1, replicated_sqlite::Outcome::Rows(rows));

    assert!(interrupted.borrow().len() >= 15);
    for dir in interrupted.take() {
        migrate(&dir, NEW, &|| ()).unwrap();
        assert_eq!((groups(&dir), contents(&dir)), expected, "{dir:?}");
    }
}
