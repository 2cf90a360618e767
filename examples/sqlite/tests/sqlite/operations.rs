//! An operator's day: the status, a damaged database, a backup, and a new cluster from one survivor.

use crate::members::{Members, call, retry};
use bytes::Bytes;
use http::Method;
use quorate_admin::Survey;
use quorate_admin::backup::{self, BackupError, Conflict, Restore, Scope, Source};
use quorate_kv::{Client, ClientOptions};
use quorate_tests::wait::{DEADLINE, eventually};
use serde_json::{Value, json};
use std::fs;

async fn execute(members: &Members, sql: &str) {
    retry(
        &members.http[..1],
        Method::POST,
        "/execute",
        json!({"sql": sql}),
    )
    .await;
}

async fn guests(members: &Members, id: usize) -> Value {
    let query = json!({"sql": "SELECT group_concat(name) FROM guests"});
    retry(&members.http[id - 1..id], Method::POST, "/query", query).await["rows"][0][0].take()
}

async fn started(options: &[&str]) -> Members {
    let mut members = Members::new(1);
    (1..=3).for_each(|id| members.start(id, options));
    members.cluster().init(&[], DEADLINE).await.unwrap();
    for id in 1..=3 {
        members.ready(id).await;
    }
    members
}

/// Waits until the metrics of member `id` have `line`.
async fn wait_for_metric(members: &Members, id: usize, line: &str) {
    let has_line = async || {
        let text = call(
            &members.metrics[id - 1],
            Method::GET,
            "/metrics",
            Bytes::new(),
        )
        .await?;
        String::from_utf8_lossy(&text)
            .lines()
            .any(|it| it == line)
            .then_some(())
    };
    eventually(line, has_line).await;
}

/// Flips a bit in the first record with `text` in the log of the stopped member `id`.
fn damage_log(members: &Members, id: usize, text: &[u8]) {
    for file in fs::read_dir(members.data(id).join("segments")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|it| it == text) {
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            return;
        }
    }
    panic!("the log lacks the text");
}

fn key_value_client(members: &Members) -> Client {
    let options = ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    };
    Client::new(members.http[..3].to_vec(), options).unwrap()
}

#[tokio::test]
async fn a_database_that_differs_or_is_damaged_is_replaced() {
    let mut members = started(&[]).await;
    execute(
        &members,
        "CREATE TABLE IF NOT EXISTS guests (name TEXT UNIQUE)",
    )
    .await;
    execute(&members, "INSERT OR IGNORE INTO guests VALUES ('Ada')").await;
    assert_eq!(guests(&members, 3).await, "Ada");
    let (file, imported) = (
        members.data(3).join("group-100/store/db.sqlite"),
        r#"quorate_stored_imported_images_total{data="sqlite"} 1"#,
    );
    let open = || rusqlite::Connection::open(&file).unwrap();

    members.kill(3);
    open()
        .execute("UPDATE guests SET name = 'Eve'", [])
        .unwrap();
    members.start(3, &[]);
    wait_for_metric(&members, 3, imported).await;
    assert_eq!(guests(&members, 3).await, "Ada");

    // The first byte of a page is its type. Page 1 has the schema, and page 3 the guests.
    for offset in [2 * 4096, 100] {
        members.kill(3);
        open()
            .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
            .unwrap();
        let mut bytes = fs::read(&file).unwrap();
        bytes[offset] = 0xff;
        fs::write(&file, bytes).unwrap();
        members.start(3, &[]);
        assert_eq!(guests(&members, 3).await, "Ada");
        wait_for_metric(&members, 3, imported).await;
    }
    let cluster = members.cluster();
    let works = async || Survey::take(&cluster, DEADLINE).await.ok()?.verdict().ok();
    eventually("the status is good", works).await;
}

#[tokio::test]
async fn a_backup_and_a_survivor_each_begin_a_new_cluster() {
    let mut old = started(&[]).await;
    execute(
        &old,
        "CREATE TABLE IF NOT EXISTS guests (name TEXT UNIQUE, photo)",
    )
    .await;
    execute(
        &old,
        "INSERT OR IGNORE INTO guests VALUES ('Ada', zeroblob(3000000))",
    )
    .await;
    let (cluster, store, file) = (
        old.cluster(),
        key_value_client(&old),
        old.dir.path().join("file"),
    );
    store.put("colour", "blue").await.unwrap();
    let source = Source::Cluster {
        cluster: &cluster,
        store: &store,
        timeout: DEADLINE,
    };
    let saved = backup::save(&source, Scope::All, &file, &|_, _| ()).await;
    assert_eq!(saved.unwrap().added, 1);
    let refused = Restore::new(&cluster, &store, DEADLINE)
        .apply(&file, &|_, _| ())
        .await;
    assert!(
        matches!(refused, Err(BackupError::Differs(Conflict::Store(_)))),
        "{refused:?}"
    );

    execute(&old, "INSERT OR IGNORE INTO guests VALUES ('Ben', NULL)").await;
    (1..=3).for_each(|id| old.kill(id));
    old.start(1, &["--salvage=salvaged"]);
    assert_eq!(
        old.processes.remove(&1).unwrap().ended().await.code,
        Some(0)
    );
    damage_log(&old, 1, b"CREATE TABLE IF NOT EXISTS guests");
    old.start(1, &["--salvage=incomplete"]);
    assert_eq!(
        old.processes.remove(&1).unwrap().ended().await.code,
        Some(1)
    );
    assert!(old.dir.path().join("incomplete").exists());

    let new = started(&["--backup", file.to_str().unwrap()]).await;
    assert_eq!(guests(&new, 2).await, "Ada");
    let (cluster, store) = (new.cluster(), key_value_client(&new));
    let restored = Restore::new(&cluster, &store, DEADLINE)
        .apply(&file, &|_, _| ())
        .await
        .unwrap();
    assert_eq!((restored.written, restored.skipped), (1, Vec::new()));
    drop(new);

    let new = started(&[
        "--backup",
        old.dir.path().join("salvaged").to_str().unwrap(),
    ])
    .await;
    assert_eq!(guests(&new, 3).await, "Ada,Ben");
}
