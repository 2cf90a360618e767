//! ZAB: discovery, synchronization and broadcast.
//!
//! A node's two epochs and its log are those on its disk. Synchronization takes any number of steps, and a node can
//! take part in a later discovery after each of them. The leader election has no rule, because safety does not depend
//! on it.

use super::same;
use quorate_proof::{Rules, all, equal, exists, implies};

/// The rules of ZAB.
pub fn zab() -> Rules {
    let mut rules = Rules::new();
    let node = rules.nodes("Node");
    let (quorum, member) = rules.quorums(node);
    let logs = rules.logs("Epoch");
    let (epoch, zero, empty, last) = (logs.term, logs.zero, logs.empty, &logs.last);
    let (le, lt, covers) = (&logs.le, &logs.lt, &logs.covers);
    let (prefix, agree, extends) = (&logs.prefix, &logs.agree, &logs.extends);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [q, r] = rules.variables(quorum, ["q", "r"]);
    let [e, f, now, own, other] = rules.variables(epoch, ["e", "f", "now", "own", "other"]);
    let [x, y, old, new, whole] = rules.variables(logs.log, ["x", "y", "old", "new", "whole"]);

    let accepted = rules.register("accepted", [node, epoch], zero);
    let current = rules.register("current", [node, epoch], zero);
    let log = rules.register("log", [node, logs.log], empty);
    let counted = rules.local("counted", [node, epoch, node]);
    let won = rules.local("won", [node, epoch, quorum]);
    let leads = rules.local("leads", [node, epoch, logs.log]);
    let promised = rules.message("promised", [node, epoch, node]);
    // With its promise of the first epoch, the sender reports its current epoch and its log.
    let reported = rules.message("reported", [node, epoch, epoch, logs.log]);
    // The leader of the epoch has had this log: its initial history, or that with later transactions.
    let history = rules.anonymous_message("history", [epoch, logs.log]);
    let acked = rules.message("acked", [node, epoch, logs.log]);
    let committed = rules.anonymous_message("committed", [epoch, logs.log]);
    // The first log was delivered because the second one is committed in the epoch.
    let delivered = rules.history("delivered", [logs.log, epoch, logs.log]);
    // The node has accepted a later epoch. A quantifier for that epoch would make the proof undecidable.
    let left = rules.history("left", [node, epoch]);

    let is_later = || accepted([n, now]) & lt([now, e]);
    let quorum_acked = || all([m], implies(member([m, q]), acked([m, e, new])));
    rules
        .action("accept", [n, now, e])
        .guard("the epoch rises", is_later())
        .set(accepted([n, e]))
        .insert_where(left([n, f]), lt([f, e]));
    rules
        .action("promise", [n, now, e, c, own, old])
        .guard("the epoch rises", is_later())
        .guard("it reports its disk", current([n, own]) & log([n, old]))
        .set(accepted([n, e]))
        .insert_where(left([n, f]), lt([f, e]))
        .insert(promised([n, e, c]))
        .insert(reported([n, e, own, old]));
    rules
        .action("count", [n, e, own, old, m, other, x])
        .guard("the follower has promised", promised([m, e, n]))
        .guard(
            "the follower's history is not more recent",
            reported([n, e, own, old])
                & reported([m, e, other, x])
                & (lt([other, own]) | (equal(other, own) & covers([old, x]))),
        )
        .insert(counted([n, e, m]));
    rules
        .action("lead", [n, e, q, own, old])
        .guard("it keeps its history", reported([n, e, own, old]))
        .guard("it leads an epoch once", !won([n, e, r]))
        .guard(
            "a quorum is counted",
            implies(member([m, q]), counted([n, e, m])),
        )
        .insert(won([n, e, q]))
        .insert(leads([n, e, old]))
        .insert(history([e, old]));
    rules
        .action("propose", [n, e, old, new])
        .guard("it leads with this log", leads([n, e, old]))
        .guard(
            "it appends one transaction of its epoch",
            extends([new, old]) & equal(last(new), e),
        )
        .remove(leads([n, e, x]))
        .insert(leads([n, e, new]))
        .insert(history([e, new]));
    let keeps_shared = implies(prefix([x, old]) & prefix([x, whole]), prefix([x, new]));
    rules
        .action("store", [n, e, own, old, new, whole])
        .guard(
            "the transactions are its leader's",
            accepted([n, e]) & history([e, whole]) & prefix([new, whole]),
        )
        .guard(
            "none of the leader's transactions is removed",
            log([n, old]) & (prefix([old, new]) | all([x], keeps_shared)),
        )
        .guard(
            "a synchronized log only grows",
            current([n, own]) & implies(equal(own, e), prefix([old, new]) & history([e, new])),
        )
        .set(log([n, new]));
    rules
        .action("synchronize", [n, e, old])
        .guard("it has accepted the epoch", accepted([n, e]))
        .guard(
            "it has the leader's whole initial history, and nothing else",
            log([n, old]) & history([e, old]),
        )
        .set(current([n, e]));
    rules
        .action("acknowledge", [n, e, old, new])
        .guard("it is synchronized", accepted([n, e]) & current([n, e]))
        .guard("its disk has the log", log([n, old]) & prefix([new, old]))
        .guard("the log has the initial history", history([e, new]))
        .insert(acked([n, e, new]));
    rules
        .action("commit", [n, e, new, q])
        .guard("a quorum has acknowledged", quorum_acked())
        .insert(committed([e, new]));
    rules
        .action("deliver", [n, new, e, whole])
        .guard(
            "the transactions are committed",
            committed([e, whole]) & prefix([new, whole]),
        )
        .insert(delivered([new, e, whole]));

    rules.property(
        "at most one leader in an epoch",
        implies(won([n, e, q]) & won([m, e, r]), equal(n, m)),
    );
    rules.property(
        "leader completeness: later leaders have every committed transaction",
        implies(
            committed([e, x]) & history([f, y]) & lt([e, f]),
            prefix([x, y]),
        ),
    );
    rules.property(
        "total order: all nodes deliver the same transactions in the same order",
        implies(
            delivered([x, e, old]) & delivered([y, f, new]),
            agree([x, y]),
        ),
    );

    rules.invariant(
        "a node promises an epoch once",
        implies(promised([n, e, m]) & promised([n, e, c]), equal(m, c)),
    );
    rules.invariant(
        "a node reports once in an epoch, and reports an earlier one",
        implies(
            reported([n, e, own, x]) & reported([n, e, other, y]),
            equal(own, other) & equal(x, y) & lt([own, e]),
        ),
    );
    let has_reached = promised([n, e, m])
        | reported([n, e, own, x])
        | counted([n, e, m])
        | current([n, e])
        | acked([n, e, x]);
    rules.invariant(
        "a node has accepted every epoch that it acted in",
        implies(has_reached & lt([f, e]), left([n, f])),
    );
    rules.invariant(
        "a node has left exactly the epochs below its accepted one",
        implies(accepted([n, now]), same(left([n, e]), lt([e, now]))),
    );
    rules.invariant(
        "a counted node has promised",
        implies(counted([n, e, m]), promised([m, e, n])),
    );
    rules.invariant(
        "a winner has a quorum",
        implies(won([n, e, q]) & member([m, q]), counted([n, e, m])),
    );
    rules.invariant(
        "a leader has won, and has every history of its epoch",
        implies(
            leads([n, e, y]),
            history([e, y])
                & implies(won([m, e, q]), equal(n, m))
                & implies(history([e, x]), prefix([x, y])),
        ),
    );
    rules.invariant(
        "every history has a leader",
        implies(
            history([e, x]),
            exists([n, q], won([n, e, q])) & !equal(e, zero),
        ),
    );
    rules.invariant(
        "the histories of one epoch agree",
        implies(history([e, x]) & history([e, y]), agree([x, y])),
    );
    let is_bounded = history([e, whole]) | (log([n, whole]) & accepted([n, e]));
    rules.invariant(
        "epochs ascend along a log",
        implies(
            (is_bounded | reported([n, e, own, whole])) & prefix([x, y]) & prefix([y, whole]),
            le([last(x), last(y)]) & le([last(y), e]),
        ),
    );
    rules.invariant(
        "a node acknowledges histories of epochs that were current",
        implies(
            acked([n, e, x]),
            history([e, x])
                & implies(current([n, own]), le([e, own]))
                & implies(reported([n, f, own, y]) & lt([e, f]), le([e, own])),
        ),
    );
    // A member of the quorum has left the epoch `e` without acknowledging `x`, so the quorum cannot commit `x` in `e`.
    let is_lost = || exists([m], member([m, q]) & left([m, e]) & !acked([m, e, x]));
    let has_credentials = || (current([n, own]) & log([n, y])) | reported([n, f, own, y]);
    rules.invariant(
        "a node drops only what cannot be committed",
        implies(
            acked([n, e, x]) & (log([n, y]) | (reported([n, f, own, y]) & lt([e, f]))),
            prefix([x, y]) | is_lost(),
        ),
    );
    rules.invariant(
        "a node with a later current epoch has all that can be committed",
        implies(has_credentials() & lt([e, own]), prefix([x, y]) | is_lost()),
    );
    rules.invariant(
        "a node agrees with all that can be committed in its current epoch",
        implies(
            has_credentials() & equal(own, e) & !equal(e, zero),
            history([e, y]) | agree([x, y]) | is_lost(),
        ),
    );
    rules.invariant(
        "a leader has what the counted nodes have acknowledged",
        implies(
            counted([c, f, n]) & reported([c, f, own, y]) & acked([n, e, x]) & lt([e, f]),
            prefix([x, y]) | is_lost(),
        ),
    );
    rules.invariant(
        "what a later leader lacks cannot be committed",
        implies(history([f, y]) & lt([e, f]), prefix([x, y]) | is_lost()),
    );
    rules.invariant(
        "a committed log has a quorum",
        implies(committed([e, new]), exists([q], quorum_acked())),
    );
    rules.invariant(
        "delivered transactions are committed",
        implies(delivered([x, e, y]), committed([e, y]) & prefix([x, y])),
    );
    rules
}
