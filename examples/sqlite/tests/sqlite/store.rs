//! The store keeps its contract, and no statement can make the members differ or stop.

use quorate::GroupId;
use quorate::stored::{StoreOptions, StoredReplica, check_store};
use quorate::testing::Cluster;
use replicated_sqlite::{Database, Outcome, Reader, Statement};
use serde_json::json;

pub(crate) fn sql(sql: &str) -> Statement {
    let (sql, params) = (sql.to_owned(), Vec::new());
    Statement { sql, params }
}

#[test]
fn the_database_keeps_the_contract_of_a_store() {
    let commands = [
        "CREATE TABLE guests (name TEXT UNIQUE)",
        "INSERT INTO guests VALUES ('Ada'), ('Ben') RETURNING rowid",
        "INSERT OR FAIL INTO guests VALUES ('Cem'), ('Ada')",
        "DELETE FROM guests WHERE name = 'Ada'",
        "INSERT INTO guests VALUES ('Dan') RETURNING rowid",
    ];
    let contents = |reader: &Reader| reader.query(&sql("SELECT rowid, name FROM guests"));
    check_store(Database::open, commands.map(sql), contents).unwrap();
}

pub(crate) async fn cluster(members: u32) -> Cluster<StoredReplica<Database>> {
    let cluster = Cluster::start(members, |node, dir| {
        let (options, store) = (StoreOptions::default(), Database::open(dir)?);
        Ok(StoredReplica::start(node, GroupId(1), options, store)?)
    });
    cluster.await.unwrap()
}

const ENDLESS: &str =
    "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";

#[tokio::test]
async fn ordinary_sql_is_accepted() {
    let mut cluster = cluster(1).await;
    let id = cluster.leader().await.unwrap();
    for (request, rows) in [
        (
            "CREATE TABLE t (a, b DEFAULT deferred, current_balance DEFAULT (date('2020-01-31')))",
            json!([]),
        ),
        (
            "ALTER TABLE t ADD COLUMN c CHECK (c > 0); ALTER TABLE t RENAME COLUMN a TO x",
            json!([]),
        ),
        (
            "ALTER TABLE t DROP COLUMN b; ALTER TABLE t RENAME TO u",
            json!([]),
        ),
        (
            "CREATE INDEX by_day ON u (date(x)); CREATE INDEX gone ON u (c); DROP INDEX gone",
            json!([]),
        ),
        (
            "INSERT INTO u (x) VALUES ('a deferred rollback') RETURNING current_balance",
            json!([["2020-01-31"]]),
        ),
        (
            "SELECT strftime('%d', '2020-01-31', '+1 day', 'subsec')",
            json!([["01"]]),
        ),
        (
            "SELECT name FROM pragma_table_info('u') LIMIT 1",
            json!([["x"]]),
        ),
        (
            "PRAGMA user_version = 7; SELECT 1; SELECT 2",
            json!([[1], [2]]),
        ),
    ] {
        let outcome = cluster[id].apply(sql(request)).await.unwrap();
        assert_eq!(json!(outcome), json!({ "rows": rows }), "{request}");
    }
    // A restart syncs the store.
    cluster.stop(id).await.unwrap();
    cluster.restart(id).await.unwrap();
    let mut request = sql("PRAGMA user_version; SELECT ?; SELECT ?");
    request.params = vec![json!(8), json!(9)];
    let outcome = cluster[id].query(move |reader| reader.query(&request).unwrap());
    assert_eq!(
        json!(outcome.await.unwrap()),
        json!({"rows": [[7], [8], [9]]})
    );
}

#[tokio::test]
async fn an_endless_request_ends() {
    let cluster = cluster(1).await;
    let db = &cluster[cluster.leader().await.unwrap()];
    let written = db.apply(sql(&format!("CREATE TABLE t AS {ENDLESS}"))).await;
    let read = db
        .query(|reader| reader.query(&sql(ENDLESS)).unwrap())
        .await;
    for outcome in [written.unwrap(), read.unwrap()] {
        assert!(format!("{outcome:?}").contains("steps"), "{outcome:?}");
    }
    assert_eq!(
        db.apply(sql("CREATE TABLE t (a)")).await.unwrap(),
        Outcome::Rows(vec![])
    );
}

#[tokio::test]
async fn statements_that_could_differ_between_members_are_refused() {
    let cluster = cluster(1).await;
    let db = &cluster[cluster.leader().await.unwrap()];
    let create =
        "CREATE TABLE t (a UNIQUE, b); CREATE TABLE full (id INTEGER PRIMARY KEY AUTOINCREMENT);
                  INSERT INTO full VALUES (9223372036854775807)";
    assert_eq!(db.apply(sql(create)).await.unwrap(), Outcome::Rows(vec![]));
    for refused in [
        "INSERT INTO full VALUES (NULL)",
        "INSERT INTO t (rowid) VALUES (9223372036854775807)",
        "CREATE TABLE u (a DEFAULT CURRENT_TIMESTAMP)",
        "ALTER TABLE t ADD COLUMN c REFERENCES Quorate_Notes (value)",
        "INSERT INTO t VALUES (date(), 0)",
        "INSERT INTO t VALUES (date(x'4e6f770078'), 0)",
        "INSERT INTO t VALUES (time('12:00', 'localtime'), 0)",
        "INSERT INTO t SELECT count(*), 0 FROM dbstat",
        "INSERT INTO t SELECT page_count, 0 FROM pragma_page_count",
        "INSERT INTO t VALUES (zeroblob(20000000), 0)",
        "INSERT INTO t VALUES (random(), 0)",
        "INSERT INTO t VALUES (datetime('now'), 0)",
        "INSERT INTO t VALUES (last_insert_rowid(), 0)",
        "INSERT OR ROLLBACK INTO t VALUES (1, 0), (1, 0)",
        "INSERT OR FAIL INTO t VALUES (1, 0), (1, 0)",
        "INSERT INTO t VALUES (1, 0); INSERT INTO t VALUES (1, 0)",
        "INSERT INTO t VALUES (?, 0)",
        "CREATE TABLE u (a REFERENCES t (a) DEFERRABLE INITIALLY DEFERRED)",
        "CREATE TEMP TABLE u (a)",
        "CREATE TABLE temp.u (a)",
        "COMMIT",
        "VACUUM",
        "PRAGMA foreign_keys = OFF",
        "ATTACH ':memory:' AS other",
        "DELETE FROM Quorate_Notes",
        "ALTER TABLE quorate_notes RENAME TO gone",
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n",
        "nonsense",
    ] {
        let outcome = db.apply(sql(refused)).await.unwrap();
        assert!(
            matches!(outcome, Outcome::Error(_)),
            "{refused}: {outcome:?}"
        );
    }
    let mut insert = sql("INSERT INTO t VALUES (?, ?)");
    insert.params = vec![json!("text"), json!(2.5)];
    db.apply(insert).await.unwrap();
    let rows = db.query(|reader| reader.query(&sql("SELECT * FROM t")).unwrap());
    let expected = vec![vec![json!("text"), json!(2.5)]];
    assert_eq!(rows.await.unwrap(), Outcome::Rows(expected));
    let write = db.query(|reader| reader.query(&sql("DELETE FROM t")).unwrap());
    assert!(matches!(write.await.unwrap(), Outcome::Error(_)));
}

#[test]
fn the_guide_quotes_the_current_code() {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let code = words(concat!(
        include_str!("../../src/lib.rs"),
        include_str!("store.rs")
    ));
    let guide = include_str!("../../../../docs/library/stored.md");
    for block in &guide.split("```rust").collect::<Vec<_>>()[1..3] {
        let quoted = block.split("```").next().unwrap();
        assert!(code.contains(&words(quoted)), "outdated: {quoted}");
    }
}

#[tokio::test]
async fn no_schema_breaks_the_checksum_or_the_export() {
    let cluster = cluster(1).await;
    let db = &cluster[quorate::NodeId(1)];
    db.ready(std::time::Duration::from_secs(120)).await.unwrap();
    for (text, is_accepted) in [
        (
            "CREATE TABLE docs (body); INSERT INTO docs VALUES ('not json')",
            true,
        ),
        (r#"CREATE INDEX by_mail ON docs ("email")"#, false),
        (
            r#"CREATE INDEX active ON docs (body) WHERE body = "active""#,
            false,
        ),
        (
            "ALTER TABLE docs ADD COLUMN title AS (json_extract(body, '$.title'))",
            true,
        ),
    ] {
        let outcome = db.apply(sql(text)).await.unwrap();
        assert_eq!(
            matches!(outcome, Outcome::Rows(_)),
            is_accepted,
            "{text}: {outcome:?}"
        );
    }
    let dir = tempfile::tempdir().unwrap();
    db.backup(dir.path().join("backup")).await.unwrap();
    let mut copy = Database::open(&dir.path().join("backup")).unwrap();
    let checksum =
        |copy: &mut Database| quorate::stored::Store::checksum(copy).unwrap().unwrap()().unwrap();
    let before = checksum(&mut copy);
    let file = rusqlite::Connection::open(dir.path().join("backup/db.sqlite")).unwrap();
    file.execute("UPDATE docs SET body = '{}'", []).unwrap();
    assert_ne!(checksum(&mut copy), before);
}
