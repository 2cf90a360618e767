//! Single-decree Paxos, for one key.
//!
//! A promise reports the acceptor's latest vote. The rules use only a consequence of that report: the acceptor has no
//! vote between some ballot and the promised one, and never will have.

use super::{Relation, same};
use quorate_proof::{Expr, Formula, Rules, Sort, all, equal, exists, implies};

/// The rules of Paxos.
pub fn paxos() -> Rules {
    let mut rules = Rules::new();
    let (node, value) = (rules.nodes("Node"), rules.sort("Value"));
    let _chosen = synod(&mut rules, node, value, &|v| equal(v, v));
    rules
}

/// Adds one instance of Paxos to `rules`, and returns the relation `chosen(value)`. A proposer that finds no vote may
/// propose any value for which `is_allowed` is true. That condition must stay true once it is.
pub(crate) fn synod(
    rules: &mut Rules,
    node: Sort,
    value: Sort,
    is_allowed: &dyn Fn(Expr) -> Formula,
) -> Relation<1> {
    let ballot = rules.sort("Ballot");
    let (quorum, member) = rules.quorums(node);
    let [n, m, p] = rules.variables(node, ["n", "m", "p"]);
    let [a, b, c, top] = rules.variables(ballot, ["a", "b", "c", "top"]);
    let [v, w] = rules.variables(value, ["v", "w"]);
    let [q] = rules.variables(quorum, ["q"]);

    let le = rules.total_order("le", ballot);
    let lt = |[x, y]: [Expr; 2]| !le([y, x]);
    let zero = rules.constant("zero", ballot);
    let owns = rules.fixed("owns", [node, ballot]);
    rules.axiom(
        "zero is the lowest ballot",
        le([zero, b]) & !owns([n, zero]),
    );
    let one_owner = implies(owns([n, b]) & owns([m, b]), equal(n, m));
    rules.axiom("a ballot has one owner", one_owner);

    let promised = rules.register("promised", [node, ballot], zero);
    // The sender has no vote above the first ballot and below the second.
    let reported = rules.message("reported", [node, ballot, ballot]);
    let proposed = rules.message("proposed", [node, ballot, value]);
    let accepted = rules.message("accepted", [node, ballot, value]);
    let chosen = rules.anonymous_message("chosen", [value]);
    // The node has promised a higher ballot. A quantifier for that promise would make the proof undecidable.
    let left = rules.history("left", [node, ballot]);
    let no_vote_between = || !(accepted([n, a, v]) & lt([top, a]) & lt([a, b]));

    rules
        .action("promise", [n, c, b])
        .guard("the promise rises", promised([n, c]) & lt([c, b]))
        .set(promised([n, b]))
        .insert_where(left([n, a]), lt([a, b]));
    rules
        .action("report", [n, c, top, b])
        .guard("the ballot is promised", promised([n, c]) & le([b, c]))
        .guard("no vote is left out", no_vote_between())
        .insert(reported([n, top, b]));
    rules
        .action("propose", [n, b, v, q, top, p])
        .guard("the ballot is its own", owns([n, b]))
        .guard("one value for a ballot", !proposed([n, b, w]))
        .guard(
            "a quorum has reported",
            lt([top, b]) & implies(member([m, q]), reported([m, top, b])),
        )
        .guard(
            "the value is that of the highest vote",
            proposed([p, top, v]) | (equal(top, zero) & is_allowed(v)),
        )
        .insert(proposed([n, b, v]));
    rules
        .action("accept", [n, c, b, v, p])
        .guard("the value was proposed", proposed([p, b, v]))
        .guard("no higher promise", promised([n, c]) & le([c, b]))
        .set(promised([n, b]))
        .insert_where(left([n, a]), lt([a, b]))
        .insert(accepted([n, b, v]));
    let quorum_accepted = || all([m], implies(member([m, q]), accepted([m, b, v])));
    rules
        .action("learn", [n, b, v, q])
        .guard("a quorum has accepted", quorum_accepted())
        .insert(chosen([v]));

    rules.property(
        "agreement: at most one value is chosen",
        implies(chosen([v]) & chosen([w]), equal(v, w)),
    );
    rules.invariant(
        "a proposal is allowed, and made by the ballot's owner",
        implies(proposed([n, b, v]), owns([n, b]) & is_allowed(v)),
    );
    rules.invariant(
        "a ballot has one value",
        implies(proposed([n, b, v]) & proposed([n, b, w]), equal(v, w)),
    );
    rules.invariant(
        "a vote is for a proposal",
        implies(accepted([n, b, v]), exists([p], proposed([p, b, v]))),
    );
    rules.invariant(
        "a report stays true",
        implies(
            reported([n, top, b]),
            no_vote_between() & implies(lt([c, b]), left([n, c])),
        ),
    );
    rules.invariant(
        "a chosen value has a quorum",
        implies(chosen([v]), exists([b, q], quorum_accepted())),
    );
    rules.invariant(
        "a node has left exactly the ballots below its promise",
        implies(promised([n, c]), same(left([n, a]), lt([a, c]))),
    );
    rules.invariant(
        "no other value can be chosen below a proposal",
        implies(
            proposed([p, b, v]) & lt([a, b]) & !equal(v, w),
            exists([n], member([n, q]) & left([n, a]) & !accepted([n, a, w])),
        ),
    );
    Box::new(chosen)
}
