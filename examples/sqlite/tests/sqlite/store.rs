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

#[tokio::test]
async fn statements_that_could_differ_between_members_are_refused() {
    let cluster = Cluster::start(1, |node, dir| {
        let (options, store) = (StoreOptions::default(), Database::open(dir)?);
        Ok(StoredReplica::start(node, GroupId(1), options, store)?)
    });
    let cluster = cluster.await.unwrap();
    let db = &cluster[cluster.leader().await.unwrap()];
    let create = "CREATE TABLE t (a UNIQUE, b DEFAULT CURRENT_TIMESTAMP)";
    assert_eq!(db.apply(sql(create)).await.unwrap(), Outcome::Rows(vec![]));
    for refused in [
        "INSERT INTO t (a) VALUES (1)",
        "INSERT INTO t VALUES (random(), 0)",
        "INSERT INTO t VALUES (datetime('now'), 0)",
        "INSERT INTO t VALUES (last_insert_rowid(), 0)",
        "INSERT OR ROLLBACK INTO t VALUES (1, 0), (1, 0)",
        "INSERT OR FAIL INTO t VALUES (1, 0), (1, 0)",
        "INSERT INTO t VALUES (1, 0); INSERT INTO t VALUES (2, 0)",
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
    let rows = db.read(|reader| reader.query(&sql("SELECT * FROM t")).unwrap());
    let expected = vec![vec![json!("text"), json!(2.5)]];
    assert_eq!(rows.await.unwrap(), Outcome::Rows(expected));
    let write = db.read(|reader| reader.query(&sql("DELETE FROM t")).unwrap());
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
