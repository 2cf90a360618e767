//! The test of the template. `cargo package` needs one target inside of the package.

#[path = "../../../template/tests/checked.rs"]
mod checked;
