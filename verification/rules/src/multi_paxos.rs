//! Multi-Paxos: the rules of [Paxos](crate::paxos()) for every slot, with one promise for all slots.

use super::same;
use quorate_proof::{Expr, Rules, all, equal, exists, implies};

/// The rules of Multi-Paxos.
pub fn multi_paxos() -> Rules {
    let mut rules = Rules::new();
    let node = rules.nodes("Node");
    let [slot, ballot, value] = ["Slot", "Ballot", "Value"].map(|s| rules.sort(s));
    let (quorum, member) = rules.quorums(node);
    let [n, m, p] = rules.variables(node, ["n", "m", "p"]);
    let [s] = rules.variables(slot, ["s"]);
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
    // In this slot, the sender has no vote above the first ballot and below the second.
    let reported = rules.message("reported", [node, slot, ballot, ballot]);
    let proposed = rules.message("proposed", [node, slot, ballot, value]);
    let accepted = rules.message("accepted", [node, slot, ballot, value]);
    let chosen = rules.anonymous_message("chosen", [slot, value]);
    // The node has promised a higher ballot. A quantifier for that promise would make the proof undecidable.
    let left = rules.history("left", [node, ballot]);
    let no_vote_between = || !(accepted([n, s, a, v]) & lt([top, a]) & lt([a, b]));

    rules
        .action("promise", [n, c, b])
        .guard("the promise rises", promised([n, c]) & lt([c, b]))
        .set(promised([n, b]))
        .insert_where(left([n, a]), lt([a, b]));
    rules
        .action("report", [n, s, c, top, b])
        .guard("the ballot is promised", promised([n, c]) & le([b, c]))
        .guard("no vote is left out", no_vote_between())
        .insert(reported([n, s, top, b]));
    rules
        .action("propose", [n, s, b, v, q, top, p])
        .guard("the ballot is its own", owns([n, b]))
        .guard("one value for a ballot", !proposed([n, s, b, w]))
        .guard(
            "a quorum has reported",
            lt([top, b]) & implies(member([m, q]), reported([m, s, top, b])),
        )
        .guard(
            "the value is that of the highest vote",
            proposed([p, s, top, v]) | equal(top, zero),
        )
        .insert(proposed([n, s, b, v]));
    rules
        .action("accept", [n, s, c, b, v, p])
        .guard("the value was proposed", proposed([p, s, b, v]))
        .guard("no higher promise", promised([n, c]) & le([c, b]))
        .set(promised([n, b]))
        .insert_where(left([n, a]), lt([a, b]))
        .insert(accepted([n, s, b, v]));
    let quorum_accepted = || all([m], implies(member([m, q]), accepted([m, s, b, v])));
    rules
        .action("learn", [n, s, b, v, q])
        .guard("a quorum has accepted", quorum_accepted())
        .insert(chosen([s, v]));

    rules.property(
        "agreement: at most one value is chosen in a slot",
        implies(chosen([s, v]) & chosen([s, w]), equal(v, w)),
    );
    rules.invariant(
        "a proposal is made by the ballot's owner",
        implies(proposed([n, s, b, v]), owns([n, b])),
    );
    rules.invariant(
        "a ballot has one value in a slot",
        implies(proposed([n, s, b, v]) & proposed([n, s, b, w]), equal(v, w)),
    );
    rules.invariant(
        "a vote is for a proposal",
        implies(accepted([n, s, b, v]), exists([p], proposed([p, s, b, v]))),
    );
    rules.invariant(
        "a report stays true",
        implies(
            reported([n, s, top, b]),
            no_vote_between() & implies(lt([c, b]), left([n, c])),
        ),
    );
    rules.invariant(
        "a chosen value has a quorum",
        implies(chosen([s, v]), exists([b, q], quorum_accepted())),
    );
    rules.invariant(
        "a node has left exactly the ballots below its promise",
        implies(promised([n, c]), same(left([n, a]), lt([a, c]))),
    );
    rules.invariant(
        "no other value can be chosen below a proposal",
        implies(
            proposed([p, s, b, v]) & lt([a, b]) & !equal(v, w),
            exists([n], member([n, q]) & left([n, a]) & !accepted([n, s, a, w])),
        ),
    );
    rules
}
