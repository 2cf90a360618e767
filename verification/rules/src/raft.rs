//! Raft with joint consensus, and the safety properties of figure 3 of its paper.
//!
//! A node's term, vote and log are those on its disk. A leader also has a log in memory, which followers may store
//! before the leader's own disk has it.
//!
//! Any node may store entries and vote; the configuration decides only whose answers count. The rules therefore include
//! learners and removed members.

use super::configurations::Configurations;
use quorate_proof::{Rules, all, equal, exists, implies};

/// The rules of Raft.
pub fn raft() -> Rules {
    let mut rules = Rules::new();
    let node = rules.nodes("Node");
    let logs = rules.logs("Term");
    let (zero, empty, last) = (logs.zero, logs.empty, &logs.last);
    let (le, lt, covers) = (&logs.le, &logs.lt, &logs.covers);
    let (prefix, agree, extends) = (&logs.prefix, &logs.agree, &logs.extends);
    let group = Configurations::declare(&mut rules, node, &logs);
    let (member, majority) = (&group.member, &group.majority);
    let (old_voters, new_voters) = (&group.old_voters, &group.new_voters);
    let (entry, latest, follows) = (&group.entry, &group.latest, &group.follows);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [q, r] = rules.variables(group.set, ["q", "r"]);
    let [j, k, before] = rules.variables(group.configuration, ["j", "k", "before"]);
    let [t, u, v, now] = rules.variables(logs.term, ["t", "u", "v", "now"]);
    let [x, y, old, new, whole] = rules.variables(logs.log, ["x", "y", "old", "new", "whole"]);

    let term = rules.register("term", [node, logs.term], zero);
    let log = rules.register("log", [node, logs.log], empty);
    // The last argument is the last term of the log with which the node has won.
    let won = rules.local("won", [node, logs.term, group.set, logs.term]);
    let began = rules.local("began", [node, logs.term]);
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
    // The log is no prefix of the log with which some node has won a term after this one.
    let skipped = rules.history("skipped", [logs.log, logs.term]);
    // A later configuration was committed in this term or an earlier one.
    let replaced = rules.history("replaced", [group.configuration, logs.term]);

    let is_later = || term([n, now]) & lt([now, t]);
    let one_more_entry = || extends([new, old]) & equal(last(new), t);
    let no_configuration = || !equal(entry(j), new);
    let all_acked = |log| all([m], implies(member([m, q]), acked([m, log])));
    let governs = |log| latest([k, log]) & follows([k, before]);
    let has_committed = |one, log| committed([x]) & prefix([entry(one), x]) & prefix([x, log]);
    let replaces = |log, one| prefix([entry(one), log]) & !latest([one, log]);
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
        .action("win", [n, t, q, old, k, before])
        .guard(
            "it counts by the latest configuration of its log",
            asked([n, t, old]) & governs(old),
        )
        .guard(
            "the set has voted",
            implies(member([m, q]), voted([m, t, n])),
        )
        .guard(
            "a majority of the old voters has voted",
            majority([q, old_voters(k)]),
        )
        .guard(
            "a majority of the new voters has voted",
            majority([q, new_voters(k)]),
        )
        .insert(won([n, t, q, last(old)]))
        .insert_where(skipped([x, u]), lt([u, t]) & !prefix([x, old]));
    rules
        .action("lead", [n, t, q, old, new])
        .guard(
            "it keeps the log that it won with",
            won([n, t, q, last(old)]) & asked([n, t, old]),
        )
        .guard("it begins a term once", !began([n, t]))
        .guard("it appends one entry of its term", one_more_entry())
        .guard("the entry is no configuration", no_configuration())
        .insert(began([n, t]))
        .insert(leads([n, t, new]))
        .insert(appended([new]));
    rules
        .action("append", [n, t, old, new])
        .guard("it leads with this log", leads([n, t, old]))
        .guard("it appends one entry of its term", one_more_entry())
        .guard("the entry is no configuration", no_configuration())
        .remove(leads([n, t, x]))
        .insert(leads([n, t, new]))
        .insert(appended([new]));
    rules
        .action("reconfigure", [n, t, old, new, k, before, x])
        .guard("it leads with this log", leads([n, t, old]))
        .guard(
            "it appends one configuration of its term",
            one_more_entry() & equal(entry(k), new) & follows([k, before]),
        )
        .guard(
            "the previous configuration is committed",
            has_committed(before, old),
        )
        // Only changes without a joint phase depend on this (Ongaro, raft-dev, 2015).
        .unneeded_guard("an entry of its term is committed", equal(last(x), t))
        .guard(
            "the voters change through a joint configuration",
            equal(old_voters(k), new_voters(before)),
        )
        .remove(leads([n, t, y]))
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
    // A leader counts by the latest configuration of its whole log. Once that is the successor of `k`, it no longer asks
    // the old voters of `k`, even for earlier entries.
    rules
        .action("commit", [n, new, q, k, before, x])
        .guard("it counts by the entry's configuration", governs(new))
        .guard("the set has the entry, in the entry's term", all_acked(new))
        .guard(
            "a majority of the new voters has the entry",
            majority([q, new_voters(k)]),
        )
        .guard(
            "a majority of the old voters has the entry, unless the configuration is committed",
            majority([q, old_voters(k)]) | has_committed(k, new),
        )
        .insert(committed([new]))
        .insert_where(replaced([j, u]), replaces(new, j) & le([last(new), u]));
    rules
        .action("apply", [n, new, whole])
        .guard(
            "the entries are committed",
            committed([whole]) & prefix([new, whole]),
        )
        .insert(applied([new, whole]));

    rules.property(
        "election safety: at most one leader in a term",
        implies(won([n, t, q, u]) & won([m, t, r, v]), equal(n, m)),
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
        "a winner has its votes, and a log of earlier terms",
        implies(
            won([n, t, q, u]),
            lt([u, t]) & implies(member([m, q]) | equal(m, n), voted([m, t, n])),
        ),
    );
    rules.invariant(
        "a term has one leader, whose log ends in that term",
        implies(
            leads([n, t, x]),
            appended([x]) & equal(last(x), t) & implies(leads([m, t, y]), equal(n, m)),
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
            exists([n, q, u], won([n, last(x), q, u]) & began([n, last(x)]))
                & !equal(last(x), zero),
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

    // Only the election of a leader that lacks a log can remove it from a node.
    let is_skipped = |log| skipped([log, last(log)]);
    rules.invariant(
        "a node drops only what a leader has skipped",
        implies(acked([n, x]) & log([n, y]), prefix([x, y]) | is_skipped(x)),
    );
    rules.invariant(
        "a vote respects what the voter has acknowledged",
        implies(
            voted([n, t, c]) & asked([c, t, y]) & acked([n, x]) & lt([last(x), t]),
            prefix([x, y]) | is_skipped(x),
        ),
    );
    rules.invariant(
        "what a winner lacks is skipped",
        implies(
            won([n, t, q, u]) & asked([n, t, y]) & lt([last(x), t]),
            prefix([x, y]) | is_skipped(x),
        ),
    );
    rules.invariant(
        "what a later leader lacks is skipped",
        implies(
            appended([y]) & lt([last(x), last(y)]),
            prefix([x, y]) | is_skipped(x),
        ),
    );
    rules.invariant(
        "a skipped log is not empty, and its extensions are skipped",
        implies(
            skipped([x, t]),
            !equal(x, empty) & implies(prefix([x, y]) & le([u, t]), skipped([y, u])),
        ),
    );
    // A member of the set has left the last term of `x` without acknowledging it, so the set cannot commit `x`.
    let has_left = all([now], implies(term([m, now]), lt([last(x), now])));
    let is_lost = exists([m], member([m, q]) & has_left & !acked([m, x]));
    rules.invariant(
        "a configuration that is neither skipped nor replaced cannot commit a skipped log",
        implies(
            is_skipped(x) & majority([q, new_voters(k)]),
            is_lost | skipped([entry(k), last(x)]) | replaced([k, last(x)]),
        ),
    );
    rules.invariant(
        "no leader skips a committed log",
        implies(committed([x]), is_made(x) & !is_skipped(x)),
    );
    rules.invariant(
        "a committed log has a majority of its new voters",
        implies(
            committed([x]) & latest([k, x]),
            exists([q], majority([q, new_voters(k)]) & all_acked(x)),
        ),
    );

    // These invariants give the elections and the commits of different configurations a common majority.
    let is_earlier = has_committed(j, entry(k)) & !equal(x, entry(k));
    rules.invariant(
        "a configuration continues a committed one",
        implies(
            appended([entry(k)]) & follows([k, j]),
            equal(old_voters(k), new_voters(j)) & exists([x], is_earlier),
        ),
    );
    rules.invariant(
        "a winner has a majority of the new voters of each configuration in its log that is not replaced",
        implies(
            won([n, t, q, u]) & lt([v, t]) & !skipped([entry(k), v]),
            majority([q, new_voters(k)]) | replaced([k, u]),
        ),
    );
    rules.invariant(
        "committing a later configuration replaces the earlier ones",
        implies(
            committed([x]) & replaces(x, k) & le([last(x), t]),
            replaced([k, t]),
        ),
    );
    // The witness depends only on the configuration. One for each term would make the proof undecidable.
    let is_first =
        committed([x]) & replaces(x, k) & all([u], implies(replaced([k, u]), le([last(x), u])));
    rules.invariant(
        "a majority of a configuration's new voters has acknowledged its first replacement",
        implies(
            exists([t], replaced([k, t])),
            exists(
                [x, q],
                is_first & majority([q, new_voters(k)]) & all_acked(x),
            ),
        ),
    );
    rules.invariant(
        "applied entries are committed",
        implies(applied([x, y]), committed([y]) & prefix([x, y])),
    );
    rules
}
