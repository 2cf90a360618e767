//! Rewrites the source of a protocol so that it contains all its mutants, each behind `quorate-mutation-switch`.

use super::sites::{self, Change, Site};
use std::cmp::Reverse;
use std::ops::Range;
use std::path::Path;

const SWITCH: &str = "quorate_mutation_switch";

/// Modules with encodings, with tests, or with code that only the properties or replays call.
const SKIPPED_MODULES: [&str; 6] = ["invariants", "model", "notation", "replay", "tests", "wire"];

/// Files with code that only the runtime and the operator's commands call.
const SKIPPED_FILES: [&str; 3] = [
    "raft/src/consensus.rs",
    "raft/src/data_loss.rs",
    "raft/src/salvage.rs",
];

/// The ends of the names of functions that support the properties, hash, or validate a configuration.
const SKIPPED_FUNCTIONS: [&str; 10] = [
    "Config::new",
    "backed",
    "consistent",
    "describe_loss",
    "hash",
    "hash_retransmitted",
    "mix",
    "outline",
    "to_outline",
    "validate",
];

/// A generated mutant.
pub(super) struct Mutant {
    /// The value of `QUORATE_MUTANT` that switches it on.
    pub(super) number: usize,
    /// The file, relative to `crates/protocols`.
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) function: String,
    pub(super) change: Change,
    /// The expression that is changed, on one line.
    pub(super) code: String,
}

impl Mutant {
    pub(super) fn place(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }
}

/// Whether a file gets mutants. Its path is relative to `crates/protocols`.
pub(super) fn is_mutated(file: &str) -> bool {
    let module = Path::new(file).with_extension("");
    let mut parts = module.iter().skip(1).filter_map(|part| part.to_str());
    file.ends_with(".rs")
        && !SKIPPED_FILES.contains(&file)
        && parts.next() == Some("src")
        && parts.all(|part| !SKIPPED_MODULES.contains(&part))
}

/// Returns the rewritten source and its mutants, whose numbers begin with `first`. Every line keeps its number.
pub(super) fn plant(file: &str, source: &str, first: usize) -> syn::Result<(String, Vec<Mutant>)> {
    let mut sites = sites::find(source)?;
    sites.retain(|site| !is_skipped(&site.function));
    let (mut edits, mut mutants) = (Vec::new(), Vec::new());
    for (number, site) in (first..).zip(sites) {
        edits.extend(edits_for(source, &site, number));
        let words = source[site.expression.clone()].split_whitespace();
        let start = match &site.change {
            Change::Extreme { call, .. } => call.start,
            _ => site.expression.start,
        };
        mutants.push(Mutant {
            number,
            file: file.to_owned(),
            line: source[..start].matches('\n').count() + 1,
            function: site.function,
            change: site.change,
            code: Vec::from_iter(words).join(" "),
        });
    }
    edits.sort_by_key(|edit| (edit.replaced.start, edit.order));
    let (mut planted, mut copied) = (String::new(), 0);
    for edit in edits {
        planted.extend([&source[copied..edit.replaced.start], &edit.text]);
        copied = edit.replaced.end;
    }
    planted += &source[copied..];
    planted += &format!("use {SWITCH}::{{ExtremeOfAll as _, ExtremeOfTwo as _}};\n");
    Ok((planted, mutants))
}

/// Adds the switch to the dependencies in a protocol's `Cargo.toml`.
pub(super) fn with_switch(manifest: &str) -> String {
    let table = "\n[dependencies]\n";
    let switch = "quorate-mutation-switch = { path = \"../../../verification/mutation/switch\" }\n";
    manifest.replacen(table, &format!("{table}{switch}"), 1)
}

fn is_skipped(function: &str) -> bool {
    let is_named = |name: &&str| {
        let owner = function.strip_suffix(name);
        owner.is_some_and(|owner| owner.is_empty() || owner.ends_with("::"))
    };
    function.starts_with("FixedHasher::") || SKIPPED_FUNCTIONS.iter().any(is_named)
}

struct Edit {
    replaced: Range<usize>,
    order: Order,
    text: String,
}

/// The order of the edits at one position, such that the brackets of nested expressions match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    /// The inner expression closes first.
    Close {
        start: Reverse<usize>,
        number: Reverse<usize>,
    },
    /// The outer expression opens first.
    Open {
        end: Reverse<usize>,
        number: usize,
    },
    Replace,
}

fn edits_for(source: &str, site: &Site, number: usize) -> Vec<Edit> {
    let Range { start, end } = site.expression;
    let wrap = |before: String, after: &str| {
        let open = Edit {
            replaced: start..start,
            order: Order::Open {
                end: Reverse(end),
                number,
            },
            text: before,
        };
        let close = Edit {
            replaced: end..end,
            order: Order::Close {
                start: Reverse(start),
                number: Reverse(number),
            },
            text: after.to_owned(),
        };
        vec![open, close]
    };
    let call = |function: &str| format!("{SWITCH}::{function}({number}, ");
    let replace = |range: &Range<usize>, text: String| Edit {
        replaced: range.clone(),
        order: Order::Replace,
        text,
    };
    match &site.change {
        Change::Force(value) => wrap(format!("{}{value}, ", call("force")), ")"),
        Change::Negate => wrap(call("negate"), ")"),
        Change::Plus => wrap(call("plus"), ")"),
        Change::Minus => wrap(call("minus"), ")"),
        Change::Delete { as_closure: true } => wrap(call("run") + "|| { ", "; })"),
        Change::Delete { as_closure: false } => {
            wrap(format!("if {SWITCH}::keeps({number}) {{ "), "; }")
        }
        Change::Boundary(operator) => {
            let function = match &source[operator.clone()] {
                "<" => "lt",
                "<=" => "le",
                ">" => "gt",
                _ => "ge",
            };
            let mut edits = wrap(call(function) + "&(", "))");
            edits.push(replace(operator, "), &(".to_owned()));
            edits
        }
        Change::Extreme { call, has_argument } => {
            let is_min = source[call.clone()].starts_with("min");
            let of = if *has_argument { "two" } else { "all" };
            vec![replace(
                call,
                format!("extreme_of_{of}({number}, {is_min}, "),
            )]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{is_mutated, plant};

    #[test]
    fn nested_mutants_keep_their_brackets_and_lines() {
        let source = "fn f() {\n    a = b.max(c) + 1;\n    if d<=e {}\n}\n";
        let (planted, mutants) = plant("raft/src/lib.rs", source, 10).unwrap();
        let planted = planted.replace("quorate_mutation_switch::", "");
        assert_eq!(
            Vec::from_iter(planted.lines().skip(1).take(2).map(str::trim)),
            [
                "if keeps(10) { a = b.extreme_of_two(13, false, c) + plus(11, minus(12, 1)); };",
                "if force(14, true, force(15, false, negate(16, le(17, &(d), &(e))))) {}",
            ]
        );
        let lines = Vec::from_iter(mutants.iter().map(|mutant| mutant.line));
        assert_eq!(lines, [2, 2, 2, 2, 3, 3, 3, 3]);
    }

    #[test]
    fn a_deleted_statement_still_consumes_its_iterator() {
        let source = "fn f() { let a = b.map(|c| c); d.extend(a); e(a)?.g(); }";
        let (planted, _) = plant("raft/src/lib.rs", source, 0).unwrap();
        assert!(
            planted.contains("run(0, || { d.extend(a); });"),
            "{planted}"
        );
        assert!(planted.contains("keeps(1) { e(a)?.g(); };"), "{planted}");
    }

    #[test]
    fn functions_are_skipped_by_their_whole_name() {
        let source = "fn hash() { a(); } fn rehash() { b(); } impl Config { fn new() { c(); } }";
        let (_, mutants) = plant("raft/src/lib.rs", source, 0).unwrap();
        assert_eq!(Vec::from_iter(mutants.iter().map(|one| &one.code)), ["b()"]);
    }

    #[test]
    fn encodings_and_tests_get_no_mutants() {
        assert!(is_mutated("replicated/src/repair/pool.rs"));
        for file in [
            "raft/src/wire/format.rs",
            "raft/tests/raft/main.rs",
            "raft/Cargo.toml",
        ] {
            assert!(!is_mutated(file), "{file}");
        }
    }
}
