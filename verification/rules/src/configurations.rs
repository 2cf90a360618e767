//! The configurations of joint consensus (Raft paper, section 6).
//!
//! A configuration is an entry of a log, so two entries with the same voters are different configurations. It has old
//! and new voters, which are equal unless it is joint. The initial configuration belongs to the empty log.
//!
//! The only assumption about quorums is that two majorities of the same voters share a node. That the quorums of
//! successive configurations intersect is not assumed: it follows from the guards.

use quorate_proof::{Expr, Formula, Logs, Relation, Rules, Sort, equal, exists, implies};

/// The sorts and fixed symbols of configurations and their quorums.
pub(crate) struct Configurations {
    pub(crate) configuration: Sort,
    /// Any set of nodes that has voted or acknowledged.
    pub(crate) set: Sort,
    pub(crate) member: Relation<2>,
    /// The set contains a majority of the voters.
    pub(crate) majority: Relation<2>,
    pub(crate) old_voters: Box<dyn Fn(Expr) -> Expr>,
    pub(crate) new_voters: Box<dyn Fn(Expr) -> Expr>,
    /// The log that ends with the configuration's entry.
    pub(crate) entry: Box<dyn Fn(Expr) -> Expr>,
    /// The configuration is the latest one in the log.
    pub(crate) latest: Relation<2>,
    /// The first configuration directly follows the second. The initial one follows itself.
    pub(crate) follows: Relation<2>,
}

impl Configurations {
    /// Declares the symbols with their axioms.
    pub(crate) fn declare(rules: &mut Rules, node: Sort, logs: &Logs) -> Self {
        let [set, voters, configuration] =
            ["NodeSet", "Voters", "Configuration"].map(|name| rules.sort(name));
        let member = rules.fixed("member", [node, set]);
        let majority = rules.fixed("majority", [set, voters]);
        let old_voters = rules.function("old_voters", configuration, voters);
        let new_voters = rules.function("new_voters", configuration, voters);
        let entry = rules.function("entry", configuration, logs.log);
        let latest = rules.fixed("latest", [configuration, logs.log]);
        let follows = rules.fixed("follows", [configuration, configuration]);

        let [n] = rules.variables(node, ["n"]);
        let [q, r] = rules.variables(set, ["q", "r"]);
        let [v] = rules.variables(voters, ["v"]);
        let [j, k] = rules.variables(configuration, ["j", "k"]);
        let [x, y] = rules.variables(logs.log, ["x", "y"]);
        let prefix = &logs.prefix;
        let between =
            |low, middle, high| -> Formula { prefix([low, middle]) & prefix([middle, high]) };

        rules.axiom(
            "two majorities of the same voters share a node",
            implies(
                majority([q, v]) & majority([r, v]),
                exists([n], member([n, q]) & member([n, r])),
            ),
        );
        rules.axiom(
            "an entry has one configuration",
            implies(equal(entry(j), entry(k)), equal(j, k)),
        );
        let is_not_later = implies(prefix([entry(j), x]), prefix([entry(j), entry(k)]));
        rules.axiom(
            "the latest configuration is in the log, after all others",
            implies(latest([k, x]), prefix([entry(k), x]) & is_not_later),
        );
        rules.axiom(
            "a configuration is the latest one from its entry on",
            implies(latest([k, x]) & between(entry(k), y, x), latest([k, y])),
        );
        let none_between = implies(
            between(entry(j), x, entry(k)),
            latest([j, x]) | equal(x, entry(k)),
        );
        rules.axiom(
            "a configuration is the latest one until the next follows",
            implies(
                follows([k, j]),
                prefix([entry(j), entry(k)])
                    & none_between
                    & implies(equal(j, k), equal(entry(k), logs.empty)),
            ),
        );
        Configurations {
            configuration,
            set,
            member: Box::new(member),
            majority: Box::new(majority),
            old_voters: Box::new(old_voters),
            new_voters: Box::new(new_voters),
            entry: Box::new(entry),
            latest: Box::new(latest),
            follows: Box::new(follows),
        }
    }
}
