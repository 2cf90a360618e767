//! The code of the guides in `docs/library`. Each guide quotes one of these modules in full.

#[expect(clippy::disallowed_methods, reason = "users call tokio directly")]
mod leadership;
mod observers;
mod simulation;
mod testing;

use std::fs::read_to_string;
use std::path::Path;

#[test]
fn guides_quote_the_current_code() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    for name in ["leadership", "observers", "simulation", "testing"] {
        let code = read_to_string(package.join(format!("tests/running/service/guides/{name}.rs")));
        let page = read_to_string(package.join(format!("../../../docs/library/{name}.md")));
        let quoted = format!("```rust\n{}```\n", code.unwrap());
        assert!(page.unwrap().contains(&quoted), "{name}.md is outdated");
    }
}
