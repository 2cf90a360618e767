//! The manual's own examples read a real archive, with each reader that the manual names. `run_manual.py` runs them.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_export::archive::Layout;

use crate::archive::duckdb::python;
use crate::archive::shared::{of_service, open};
use crate::archive::support::{Place, offer};

async fn run_examples(reader: &str) {
    let Some(python) = python(reader) else {
        return;
    };
    let long = "服务".repeat(50);
    let services = [
        "cart",
        "订单",
        "café 1/2%",
        "null",
        &format!("{long}a"),
        &format!("{long}b"),
    ];
    let (single, cluster) = (Place::new(), Place::new());
    for (place, layout) in [
        (&single, Layout::Single),
        (&cluster, Layout::SharedByService),
    ] {
        let archive = open(place, layout, "a");
        // The hours are 09 and 13.
        for hours_earlier in [4, 0] {
            let mut traces: Vec<_> = (1..)
                .zip(services)
                .map(|(id, it)| of_service(id, it))
                .collect();
            for trace in &mut traces {
                trace.sealed_at -= Duration::from_secs(hours_earlier * 3_600);
            }
            offer(&archive, &traces);
            archive.flush().await;
        }
    }
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(python)
        .arg(package.join("tests/export/archive/run_manual.py"))
        .arg(reader)
        .arg(package.join("../../../docs/collector"))
        .args([single.files(), cluster.files()])
        .env("LC_ALL", "C.UTF-8")
        .env("SPARK_LOCAL_IP", "127.0.0.1")
        .current_dir(single.queue())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_duckdb_work() {
    run_examples("duckdb").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java, and installs Spark"]
async fn the_example_for_spark_works() {
    run_examples("pyspark").await;
}
