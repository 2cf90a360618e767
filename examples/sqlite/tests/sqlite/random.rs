//! Random SQL never stops a member, and never makes two members differ. `QUORATE_TEST_SEED` selects the requests.

use crate::store::{cluster, sql};
use quorate::NodeId;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use replicated_sqlite::{Outcome, Reader};
use std::time::Duration;

/// Each name is replaced by one of its alternatives.
const GRAMMAR: [(&str, &str); 9] = [
    (
        "$request",
        "$write|$write|$write|$write|$define|$write; $write|$define; $write; $write",
    ),
    (
        "$write",
        "INSERT $or INTO $table (id, a) VALUES ($id, $value), ($id, $value)|INSERT $or INTO $table (a) VALUES ($value)|\
        INSERT $or INTO $table (a) SELECT a FROM $table LIMIT 3|UPDATE $or $table SET id = $id WHERE id % 3 = 1|\
        UPDATE $or $table SET a = $value|DELETE FROM $table WHERE id > $id|UPDATE sqlite_sequence SET seq = $id",
    ),
    (
        "$define",
        "CREATE TABLE $table (id INTEGER PRIMARY KEY $auto, a $column)|CREATE TABLE $table (id INTEGER PRIMARY KEY $auto, a $column)|\
        CREATE TABLE $table (id INTEGER PRIMARY KEY, a)|DROP TABLE $table|ALTER TABLE $table RENAME TO $table|\
        ALTER TABLE $table ADD COLUMN b $column|ALTER TABLE $table DROP COLUMN b|CREATE UNIQUE INDEX i ON $table (date(a))|\
        CREATE TRIGGER stop AFTER UPDATE ON $table BEGIN SELECT RAISE(ROLLBACK, 'no'); END|\
        CREATE TRIGGER copy AFTER DELETE ON $table BEGIN INSERT INTO $table (a) VALUES ($value); END|\
        CREATE INDEX j ON $table (\"b\")|ALTER TABLE $table ADD COLUMN b AS (json_extract(a, 1))|\
        DROP TRIGGER stop|DROP TRIGGER copy|PRAGMA user_version = 3|REINDEX|VACUUM|COMMIT|RELEASE request",
    ),
    ("$table", "t|u|v|t|u|v|t|u|v|quorate_notes|temp.t"),
    ("$or", "||OR ROLLBACK|OR FAIL|OR IGNORE|OR REPLACE"),
    ("$auto", "|AUTOINCREMENT"),
    (
        "$column",
        "|UNIQUE|NOT NULL ON CONFLICT ROLLBACK|DEFAULT ($value)|CHECK (a > 0)|REFERENCES t ON DELETE CASCADE|\
        REFERENCES t DEFERRABLE INITIALLY DEFERRED|REFERENCES quorate_notes (value)",
    ),
    (
        "$id",
        "NULL|NULL|NULL|1|4|9|9223372036854775806|9223372036854775807",
    ),
    (
        "$value",
        "NULL|1|2|4|-2.5|'text'|'now'|'2020-02-29'|date('2020-02-29', '+1 year')|unixepoch('now')|random()|changes()|\
        last_insert_rowid()|(SELECT max(rootpage) FROM sqlite_schema)|(SELECT count(*) FROM dbstat)|(SELECT count(*) FROM $table)",
    ),
];

fn request(rng: &mut StdRng) -> String {
    let mut text = "$request".to_owned();
    while let Some((name, alternatives)) = GRAMMAR.iter().find(|(name, _)| text.contains(name)) {
        let alternatives = Vec::from_iter(alternatives.split('|'));
        text = text.replacen(name, alternatives.choose(rng).unwrap(), 1);
    }
    text
}

fn contents(reader: &Reader) -> Vec<Outcome> {
    let parts = [
        "sqlite_schema",
        "sqlite_sequence",
        "pragma_user_version",
        "t",
        "u",
        "v",
    ];
    Vec::from(parts.map(|it| reader.query(&sql(&format!("SELECT * FROM {it}"))).unwrap()))
}

#[tokio::test]
async fn members_agree_on_random_sql_whatever_their_batches() {
    compare_after(500).await;
}

#[tokio::test]
#[ignore = "repeats the test above with more requests"]
async fn matrix_of_more_requests() {
    compare_after(1500).await;
}

async fn compare_after(requests: usize) {
    let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut rng, mut cluster) = (StdRng::seed_from_u64(seed), cluster(3).await);
    let (first, late, mut accepted) = (NodeId(1), NodeId(3), 0);
    cluster[late].ready(Duration::from_secs(120)).await.unwrap();
    for _ in 0..requests / 250 {
        // The first member applies each request alone, and the late one many in a batch.
        cluster.stop(late).await.unwrap();
        cluster[first]
            .ready(Duration::from_secs(120))
            .await
            .unwrap();
        let session = cluster.wait_for("a session opens", async || {
            cluster[first].new_session().await.ok()
        });
        let session = session.await.unwrap();
        for sequence in 1..=250 {
            let text = request(&mut rng);
            let write = async || {
                cluster[first]
                    .apply_in(session, sequence, sql(&text))
                    .await
                    .ok()
            };
            let outcome = cluster.wait_for(&text, write).await.unwrap();
            accepted += usize::from(format!("{outcome:?}").contains("(Rows("));
        }
        cluster.restart(late).await.unwrap();
        let mut copies = Vec::new();
        for id in [first, late] {
            let read = async || cluster[id].query(contents).await.ok();
            copies.push(cluster.wait_for("a read is answered", read).await.unwrap());
        }
        assert_eq!(copies[0], copies[1], "seed {seed}");
    }
    let is_compared = async || cluster[late].comparison().unwrap().rounds > 0;
    cluster
        .wait_until("the checksums are compared", is_compared)
        .await
        .unwrap();
    for (_, db) in cluster.running() {
        assert_eq!(db.comparison().unwrap().describe(), None, "seed {seed}");
        assert_eq!(db.store_status().imported_images, 0, "seed {seed}");
        assert_eq!(db.store_status().checksum_error, None, "seed {seed}");
    }
    assert!(
        (requests / 10..requests * 9 / 10).contains(&accepted),
        "{accepted} were accepted"
    );
}
