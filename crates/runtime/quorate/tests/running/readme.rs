//! The README and the tutorial quote the files of two examples, whole. That a crate made of them compiles and runs is checked
//! by `tests/outside/check`.

/// Asserts that `document` has each file, as a block of its language.
fn assert_quoted(document: &str, files: &[(&str, String)]) {
    for (language, file) in files {
        let quoted = document.contains(&format!("```{language}\n{file}```\n"));
        assert!(quoted, "the document has something else than:\n{file}");
    }
}

#[test]
fn the_readme_has_the_service_as_it_is() {
    let here = r#"path = "../../crates/runtime/quorate", version = "0.2.0""#;
    let elsewhere = r#"git = "https://github.com/quorate/quorate""#;
    let manifest = include_str!("../../../../../examples/inventory/Cargo.toml");
    let files = [
        ("toml", manifest.replace(here, elsewhere)),
        (
            "rust",
            include_str!("../../../../../examples/inventory/src/lib.rs").to_owned(),
        ),
        (
            "rust",
            include_str!("../../../../../examples/inventory/src/main.rs").to_owned(),
        ),
        (
            "rust",
            include_str!("../../../../../examples/inventory/tests/replicated.rs").to_owned(),
        ),
    ];
    assert_quoted(include_str!("../../README.md"), &files);
}

#[test]
fn the_tutorial_has_the_protocol_as_it_is() {
    // Lints of this workspace, which other crates do not have.
    let lints = "#![allow(unreachable_pub, clippy::print_stdout)]\n\n";
    let main = include_str!("../../examples/primary_backup/main.rs");
    assert!(main.contains(lints));
    let files = [
        (
            "rust",
            include_str!("../../examples/primary_backup/register.rs").to_owned(),
        ),
        (
            "rust",
            include_str!("../../examples/primary_backup/model.rs").to_owned(),
        ),
        ("rust", main.replace(lints, "")),
    ];
    assert_quoted(include_str!("../../TUTORIAL.md"), &files);
}
