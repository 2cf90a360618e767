//! Raft with fixed members, and the safety properties of figure 3 of its paper.
//!
//! A node's term, vote and log are those on its disk. A leader also has a log in memory, which followers may store
//! before the leader's own disk has it.

use quorate_proof::{Rules, all, equal, exists, implies};

/// The rules of Raft.
pub fn raft() -> Rules {
    let mut rules = Rules::new();
    let node = rules.sort("Node");
    let (quorum, member) = rules.quorums(node);
    let logs = rules.logs("Term");
    let (zero, empty, last) = (logs.zero, logs.empty, &logs.last);
    let (le, lt, covers) = (&logs.le, &logs.lt, &logs.covers);
    let (prefix, agree, extends) = (&logs.prefix, &logs.agree, &logs.extends);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [q, r] = rules.variables(quorum, ["q", "r"]);
    let [t, now] = rules.variables(logs.term, ["t", "now"]);
    let [x, y, old, new, whole] = rules.variables(logs.log, ["x", "y", "old", "new", "whole"]);

    let term = rules.register("term", [node, logs.term], zero);
    let log = rules.register("log", [node, logs.log], empty);
    let won = rules.local("won", [node, logs.term, quorum]);
    let leads = rules.local("leads", [node, logs.term, logs.log]);
    let asked = rules.message("asked", [node, logs.term, logs.log]);
    let voted = rules.message("voted", [node, logs.term, node]);
    // The leader of the log's last term has had this log.
    let appended = rules.anonymous_message("appended", [logs.log]);
    // The sender's disk had this log while the sender was in the log's last term.
    let acked = rules.message("acked", [node, logs.log]);
    let committed = rules.anonymous_message("committed", [logs.log]);
    // The first log was applied because the second one is committed.
    let applied = rules.history("applied", [logs.log, logs.log]);

    let is_later = || term([n, now]) & lt([now, t]);
    let one_more_entry = || extends([new, old]) & equal(last(new), t);
    let quorum_acked = || all([m], implies(member([m, q]), acked([m, new])));
    rules
        .action("advance", [n, now, t])
        .guard("the term rises", is_later())
        .set(term([n, t]));
    rules
        .action("stand", [n, now, t, old])
        .guard("the term rises", is_later())
        .guard("it stands with its own log", log([n, old]))
        .set(term([n, t]))
        .insert(asked([n, t, old]))
        .insert(voted([n, t, n]));
    rules
        .action("vote", [n, t, old, c, whole])
        .guard("the candidate has asked", asked([c, t, whole]))
        .guard("it is in the candidate's term", term([n, t]))
        .guard("one vote in a term", !voted([n, t, m]))
        .guard(
            "the candidate's log is up to date",
            log([n, old]) & covers([whole, old]),
        )
        .insert(voted([n, t, c]));
    rules
        .action("win", [n, t, q, old, new])
        .guard("it keeps the log that it stood with", asked([n, t, old]))
        .guard("it wins a term once", !won([n, t, r]))
        .guard(
            "a quorum has voted",
            implies(member([m, q]), voted([m, t, n])),
        )
        .guard("it appends one entry of its term", one_more_entry())
        .insert(won([n, t, q]))
        .insert(leads([n, t, new]))
        .insert(appended([new]));
    rules
        .action("append", [n, t, old, new])
        .guard("it leads with this log", leads([n, t, old]))
        .guard("it appends one entry of its term", one_more_entry())
        .remove(leads([n, t, x]))
        .insert(leads([n, t, new]))
        .insert(appended([new]));
    rules
        .action("store", [n, old, new, whole])
        .guard(
            "the entries are a leader's",
            appended([whole]) & prefix([new, whole]),
        )
        .guard("it is in that leader's term", term([n, last(whole)]))
        .guard(
            "only conflicting entries are removed",
            log([n, old]) & !prefix([new, old]),
        )
        .set(log([n, new]));
    rules
        .action("acknowledge", [n, old, new])
        .guard("its disk has the log", log([n, old]) & prefix([new, old]))
        .guard("the log ends in its term", term([n, last(new)]))
        .insert(acked([n, new]));
    rules
        .action("commit", [n, new, q])
        .guard(
            "a quorum has the entry, in the entry's term",
            quorum_acked(),
        )
        .insert(committed([new]));
    rules
        .action("apply", [n, new, whole])
        .guard(
            "the entries are committed",
            committed([whole]) & prefix([new, whole]),
        )
        .insert(applied([new, whole]));

    rules.property(
        "election safety: at most one leader in a term",
        implies(won([n, t, q]) & won([m, t, r]), equal(n, m)),
    );
    let are_stored = log([n, old]) & prefix([x, old]) & log([m, new]) & prefix([y, new]);
    let same_length = (logs.not_longer)([x, y]) & (logs.not_longer)([y, x]);
    rules.property(
        "log matching: logs are equal up to an entry with the same index and term",
        implies(
            are_stored & same_length & equal(last(x), last(y)),
            equal(x, y),
        ),
    );
    rules.property(
        "leader completeness: later leaders have every committed entry",
        implies(
            committed([x]) & leads([n, t, y]) & le([last(x), t]),
            prefix([x, y]),
        ),
    );
    rules.property(
        "state machine safety: no two nodes apply different entries at an index",
        implies(applied([x, old]) & applied([y, new]), agree([x, y])),
    );

    let is_made = |log| appended([log]) | equal(log, empty);
    rules.invariant(
        "a node votes once in a term",
        implies(voted([n, t, m]) & voted([n, t, c]), equal(m, c)),
    );
    rules.invariant(
        "voter and candidate have reached the term",
        implies(
            voted([n, t, c]) & (term([n, now]) | term([c, now])),
            le([t, now]),
        ),
    );
    rules.invariant(
        "a candidate has voted for itself, with a log of earlier terms",
        implies(
            asked([n, t, x]),
            voted([n, t, n]) & is_made(x) & lt([last(x), t]),
        ),
    );
    rules.invariant(
        "a candidate asks with one log",
        implies(asked([n, t, x]) & asked([n, t, y]), equal(x, y)),
    );
    rules.invariant(
        "a winner has a quorum",
        implies(won([n, t, q]) & member([m, q]), voted([m, t, n])),
    );
    rules.invariant(
        "a leader has won, and its log ends in its term",
        implies(
            leads([n, t, x]),
            appended([x]) & equal(last(x), t) & implies(won([m, t, q]), equal(n, m)),
        ),
    );
    rules.invariant(
        "a leader has all entries of its term",
        implies(
            leads([n, t, y]) & appended([x]) & equal(last(x), t),
            prefix([x, y]),
        ),
    );
    rules.invariant(
        "every entry has a leader",
        implies(
            appended([x]),
            exists([n, q], won([n, last(x), q])) & !equal(last(x), zero),
        ),
    );
    rules.invariant(
        "terms ascend along a log",
        implies(
            appended([y]) & prefix([x, y]),
            is_made(x) & le([last(x), last(y)]),
        ),
    );
    rules.invariant(
        "the logs of one term agree",
        implies(
            appended([x]) & appended([y]) & equal(last(x), last(y)),
            agree([x, y]),
        ),
    );
    rules.invariant(
        "stored and acknowledged logs come from leaders",
        implies(
            log([n, x]) | acked([n, x]),
            is_made(x) & implies(term([n, now]), le([last(x), now])),
        ),
    );
    // A member of the quorum has left the last term of `x` without acknowledging it, so the quorum cannot commit `x`.
    let is_lost = || {
        let has_left = all([now], implies(term([m, now]), lt([last(x), now])));
        exists([m], member([m, q]) & has_left & !acked([m, x]))
    };
    rules.invariant(
        "a node drops only what cannot be committed",
        implies(acked([n, x]) & log([n, y]), prefix([x, y]) | is_lost()),
    );
    rules.invariant(
        "a vote respects what the voter has acknowledged",
        implies(
            voted([n, t, c]) & asked([c, t, y]) & acked([n, x]) & lt([last(x), t]),
            covers([y, x]) | is_lost(),
        ),
    );
    rules.invariant(
        "what a later leader lacks cannot be committed",
        implies(
            appended([y]) & lt([last(x), last(y)]),
            prefix([x, y]) | is_lost(),
        ),
    );
    rules.invariant(
        "a committed log has a quorum",
        implies(committed([new]), exists([q], quorum_acked())),
    );
    rules.invariant(
        "applied entries are committed",
        implies(applied([x, y]), committed([y]) & prefix([x, y])),
    );
    rules
}
