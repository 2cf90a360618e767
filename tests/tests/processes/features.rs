//! A build without a feature does not compile that feature's dependencies.

use quorate_tests::programs;
use std::collections::BTreeSet;

/// Each feature, with large packages that only it needs.
const HEAVY: [(&str, &[&str]); 4] = [
    (
        "checker",
        &[
            "stateright",
            "quorate-model",
            "quorate-suite",
            "quorate-history",
        ],
    ),
    (
        "collector",
        &[
            "opentelemetry-proto",
            "zstd-sys",
            "quorate-intake",
            "quorate-query",
        ],
    ),
    ("tools", &["hdrhistogram", "quorate-bench", "quorate-demo"]),
    ("parquet", &["parquet", "object_store"]),
];

fn packages(features: &str) -> BTreeSet<String> {
    let tree = programs::command(env!("CARGO"))
        .args(["tree", "--locked", "--package", "quorate-cli"])
        .args(["--no-default-features", "--features", features])
        .args(["--edges", "normal,build", "--prefix", "none"])
        .env("CARGO_RESOLVER_FEATURE_UNIFICATION", "selected")
        .output()
        .expect("cargo runs");
    assert!(
        tree.status.success(),
        "{}",
        String::from_utf8_lossy(&tree.stderr)
    );
    let tree = String::from_utf8_lossy(&tree.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

#[test]
fn heavy_packages_come_only_with_their_feature() {
    for enabled in ["", "checker", "collector", "tools"] {
        let packages = packages(enabled);
        for (feature, heavy) in HEAVY {
            for name in heavy {
                assert_eq!(
                    packages.contains(*name),
                    feature == enabled,
                    "{name} with --features {enabled:?}"
                );
            }
        }
    }
}
