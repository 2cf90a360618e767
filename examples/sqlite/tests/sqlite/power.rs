//! Acknowledged rows survive power failures. This test fails if `Database::sync` is emptied.

use crate::store::sql;
use quorate::GroupId;
use quorate::stored::{StoreOptions, StoredReplica};
use quorate::testing::{Cluster, simulate};
use replicated_sqlite::{Database, Outcome};
use serde_json::json;
use std::error::Error;
use std::time::Duration;

#[quorate_tests::uses_simulation]
#[test]
fn rows_survive_power_failures() {
    simulate(5, async || -> Result<(), Box<dyn Error>> {
        let mut cluster = Cluster::start(3, |node, dir| {
            // With a short log, the store soon has the only copy of a row.
            let mut options = StoreOptions::default();
            options.log_bytes = 128;
            let store = Database::open(dir)?;
            Ok(StoredReplica::start(node, GroupId(1), options, store)?)
        })
        .await?;
        let db = &cluster[cluster.leader().await?];
        db.apply(sql("CREATE TABLE guests (name TEXT)")).await?;

        let mut rows = 0;
        for _ in 0..2 {
            let db = &cluster[cluster.leader().await?];
            for _ in 0..rand::random_range(15..30) {
                db.apply(sql("INSERT INTO guests VALUES ('Ada')")).await?;
                rows += 1;
                // The replica cuts its log at most ten times a second.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            for id in cluster.ids() {
                cluster.lose_power(id).await?;
            }
            for id in cluster.ids() {
                cluster.restart(id).await?;
            }
            for (_, db) in cluster.running() {
                db.ready(Duration::from_secs(10)).await?;
                let count =
                    db.query(|reader| reader.query(&sql("SELECT count(*) FROM guests")).ok());
                assert_eq!(count.await?, Some(Outcome::Rows(vec![vec![json!(rows)]])));
            }
        }
        Ok(())
    });
}
