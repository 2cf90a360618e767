//! Terms and logs, for protocols such as Raft and ZAB.

use crate::sorts::{Meaning, Role};
use crate::{Expr, Formula, Rules, Sort, equal, implies};

/// A relation that can be stored, or passed between functions.
pub type Relation<const N: usize> = Box<dyn Fn([Expr; N]) -> Formula>;

/// The sorts and fixed symbols of terms and logs. See [`Rules::logs`].
///
/// A whole log is one value, and all logs form a tree under `prefix`. So the rules need no indices and no arithmetic.
#[non_exhaustive]
pub struct Logs {
    /// The sort of terms, which is totally ordered.
    pub term: Sort,
    /// The sort `Log`.
    pub log: Sort,
    /// The lowest term.
    pub zero: Expr,
    /// The log without entries. Its last term is `zero`.
    pub empty: Expr,
    /// The first term is at most the second.
    pub le: Relation<2>,
    /// The first term is below the second.
    pub lt: Relation<2>,
    /// The first log is the second one or a beginning of it.
    pub prefix: Relation<2>,
    /// One of the logs is a prefix of the other.
    pub agree: Relation<2>,
    /// The first log has at most as many entries as the second.
    pub not_longer: Relation<2>,
    /// The first log is the second one with one more entry.
    pub extends: Relation<2>,
    /// The first log is at least as up to date as the second: by its last term, and then by its length.
    pub covers: Relation<2>,
    /// The term of a log's last entry.
    pub last: Box<dyn Fn(Expr) -> Expr>,
}

impl Rules {
    /// Declares a sort of terms with the name `term`, the sort `Log`, and their fixed symbols with the axioms.
    ///
    /// The symbols have the names `le`, `zero`, `empty`, `prefix`, `not_longer`, `extends` and `last`.
    pub fn logs(&mut self, term: &'static str) -> Logs {
        let rules = self;
        let (term, log) = (rules.sort(term), rules.sort("Log"));
        let [t] = rules.variables(term, ["t"]);
        let [x, y, z] = rules.variables(log, ["x", "y", "z"]);
        let le = rules.total_order("le", term);
        let (zero, empty) = (rules.constant("zero", term), rules.constant("empty", log));
        let prefix = rules.fixed("prefix", [log, log]);
        let not_longer = rules.fixed("not_longer", [log, log]);
        let extends = rules.fixed("extends", [log, log]);
        let last = rules.function("last", log, term);
        rules.meanings.extend([
            ("zero", Meaning::Zero),
            ("empty", Meaning::EmptyLog),
            ("prefix", Meaning::Prefix),
            ("not_longer", Meaning::NotLonger),
            ("extends", Meaning::Extends),
            ("last", Meaning::LastTerm),
        ]);
        rules.roles[term.0] = Role::Terms;
        rules.roles[log.0] = Role::Logs;
        let lt = move |[a, b]: [Expr; 2]| !le([b, a]);
        let agree = move |[a, b]: [Expr; 2]| prefix([a, b]) | prefix([b, a]);
        let covers = move |[a, b]: [Expr; 2]| -> Formula {
            lt([last(b), last(a)]) | (equal(last(a), last(b)) & not_longer([b, a]))
        };

        rules.axiom("zero is the lowest term", le([zero, t]));
        rules.axiom(
            "every log begins with the empty log",
            prefix([empty, x]) & equal(last(empty), zero),
        );
        rules.axiom("prefix is reflexive", prefix([x, x]));
        rules.axiom(
            "prefix is transitive",
            implies(prefix([x, y]) & prefix([y, z]), prefix([x, z])),
        );
        rules.axiom(
            "logs form a tree",
            implies(prefix([x, z]) & prefix([y, z]), agree([x, y])),
        );
        rules.axiom(
            "a proper prefix is shorter",
            implies(
                prefix([x, y]),
                not_longer([x, y]) & implies(not_longer([y, x]), equal(x, y)),
            ),
        );
        let nothing_between = implies(prefix([z, y]), equal(z, y) | prefix([z, x]));
        rules.axiom(
            "an extension has one more entry",
            implies(
                extends([y, x]),
                prefix([x, y]) & !equal(x, y) & nothing_between,
            ),
        );
        Logs {
            term,
            log,
            zero,
            empty,
            le: Box::new(le),
            lt: Box::new(lt),
            prefix: Box::new(prefix),
            agree: Box::new(agree),
            not_longer: Box::new(not_longer),
            extends: Box::new(extends),
            covers: Box::new(covers),
            last: Box::new(last),
        }
    }
}
