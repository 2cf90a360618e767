//! Sorts that come with their axioms: nodes, ordered sorts and quorums.

use crate::rules::{Kind, relation};
use crate::{Action, Expr, Formula, Rules, Sort, equal, exists, implies};
use std::collections::BTreeSet;

/// The field's names for values that no node stands behind. Without a declaration, nothing but its name tells a term
/// that "grants itself to one node" from a lock server that does.
const NAMES_OF_DATA: &str = "ballot command config configuration decree entry epoch generation height index key log \
    message number phase position quorum round sequence slot stamp term time timestamp value version view zxid";

/// The name of the sort that [`Rules::quorums`] declares.
pub(crate) const QUORUM: &str = "Quorum";

/// The use of a sort.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The sort was declared by [`Rules::sort`].
    Plain,
    /// The sort was declared by [`Rules::nodes`].
    Nodes,
    /// Each value is a set of values of the sort `node`.
    Quorums {
        /// The sort of the members.
        node: Sort,
    },
    /// The terms of [`Rules::logs`].
    Terms,
    /// The logs of [`Rules::logs`].
    Logs,
}

/// The standard meaning of a fixed symbol.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The relation of [`Rules::total_order`].
    LessOrEqual,
    /// The node is a member of the quorum, which has this sort.
    Member(Sort),
    /// [`Logs::zero`](crate::Logs::zero).
    Zero,
    /// [`Logs::empty`](crate::Logs::empty).
    EmptyLog,
    /// [`Logs::prefix`](crate::Logs::prefix).
    Prefix,
    /// [`Logs::not_longer`](crate::Logs::not_longer).
    NotLonger,
    /// [`Logs::extends`](crate::Logs::extends).
    Extends,
    /// [`Logs::last`](crate::Logs::last).
    LastTerm,
}

impl Rules {
    /// Declares a sort of nodes. Call it once for each kind of node, such as servers and clients.
    ///
    /// Only nodes can take actions and own state. If no sort is declared in this way, [`Rules::validate`] has to infer
    /// which sorts are nodes.
    pub fn nodes(&mut self, name: &'static str) -> Sort {
        let sort = self.sort(name);
        self.roles[sort.0] = Role::Nodes;
        sort
    }

    /// Declares the fixed relation "less than or equal" on a sort, with the axioms of a total order.
    pub fn total_order(
        &mut self,
        name: &'static str,
        sort: Sort,
    ) -> impl Fn([Expr; 2]) -> Formula + Copy + use<> {
        let le = relation(self.symbol(name, &[sort, sort], Kind::Order));
        self.meanings.push((name, Meaning::LessOrEqual));
        let [x, y, z] = self.variables(sort, ["x", "y", "z"]);
        let is_transitive = implies(le([x, y]) & le([y, z]), le([x, z]));
        let is_antisymmetric = implies(le([x, y]) & le([y, x]), equal(x, y));
        self.axiom("the order is transitive", is_transitive);
        self.axiom("the order is antisymmetric", is_antisymmetric);
        self.axiom("the order is total", le([x, y]) | le([y, x]));
        le
    }

    /// Declares the sort `Quorum` and the fixed relation `member(node, quorum)`, with the axiom that any two quorums
    /// share a node. Majorities are such quorums. For several kinds of quorum, use [`Rules::quorum_kind`].
    pub fn quorums(&mut self, node: Sort) -> (Sort, impl Fn([Expr; 2]) -> Formula + Copy + use<>) {
        let (quorum, member) = self.quorum_kind(QUORUM, "member", node);
        self.intersect("any two quorums share a node", quorum, quorum);
        (quorum, member)
    }

    /// Declares a sort of sets of nodes with the name `sort`, and the fixed relation `member(node, set)`.
    ///
    /// The proof assumes nothing about the sets until [`Rules::intersect`] says which kinds share a node. Flexible
    /// Paxos has one kind for each phase, and needs only that the two kinds intersect.
    pub fn quorum_kind(
        &mut self,
        sort: &'static str,
        member: &'static str,
        node: Sort,
    ) -> (Sort, impl Fn([Expr; 2]) -> Formula + Copy + use<>) {
        let quorum = self.sort(sort);
        self.roles[quorum.0] = Role::Quorums { node };
        self.meanings.push((member, Meaning::Member(quorum)));
        (quorum, self.fixed(member, [node, quorum]))
    }

    /// Adds the axiom `name`: every quorum of the sort `one` shares a node with every quorum of the sort `other`. The
    /// two sorts may be the same.
    ///
    /// # Panics
    ///
    /// If a sort was not declared by [`Rules::quorum_kind`] or [`Rules::quorums`].
    pub fn intersect(&mut self, name: &'static str, one: Sort, other: Sort) {
        let [first, second] = [one, other].map(|sort| {
            let member = self.membership(sort);
            member.unwrap_or_else(|| panic!("`{}` is not a sort of quorums", self.sorts[sort.0]))
        });
        let n = self.variable(self.symbols[first].arguments[0], "n");
        let (q, r) = (self.variable(one, "q"), self.variable(other, "r"));
        let is_shared = relation(first)([n, q]) & relation(second)([n, r]);
        self.axiom(name, exists([n], is_shared));
        self.intersecting.extend([one, other]);
    }

    /// The symbol of the relation `member`, if `sort` is a sort of quorums.
    pub(crate) fn membership(&self, sort: Sort) -> Option<usize> {
        let mut symbols = self.symbols.iter();
        symbols.position(|symbol| self.meaning(symbol.name) == Some(Meaning::Member(sort)))
    }

    /// The symbol of the first total order on a sort.
    pub(crate) fn order(&self, sort: Sort) -> Option<usize> {
        let mut symbols = self.symbols.iter();
        symbols.position(|symbol| symbol.kind == Kind::Order && symbol.arguments[0] == sort)
    }

    /// The number of constants of a sort.
    pub(crate) fn constants(&self, sort: Sort) -> usize {
        let symbols = self.symbols.iter().filter(|one| one.arguments.is_empty());
        symbols
            .filter(|one| one.kind == Kind::Function(sort))
            .count()
    }

    /// The sort of the node that takes an action.
    pub(crate) fn actor(&self, action: &Action) -> Sort {
        self.variables[action.parameters[0]].1
    }

    pub(crate) fn acting_sorts(&self) -> BTreeSet<Sort> {
        self.actions.iter().map(|one| self.actor(one)).collect()
    }

    fn is_declared_as_nodes(&self, sort: Sort) -> bool {
        self.roles[sort.0] == Role::Nodes || self.roles.contains(&Role::Quorums { node: sort })
    }

    /// The reason why the values of a sort cannot take actions.
    pub(crate) fn why_not_nodes(&self, sort: Sort) -> Option<&'static str> {
        let is_called = |sort: Sort, name: &str| {
            let own = self.sorts[sort.0].to_lowercase();
            own == name || own.strip_suffix('s') == Some(name)
        };
        let is_known = |sort: &Sort| self.is_declared_as_nodes(*sort) || is_called(*sort, "node");
        let mut sorts = (0..self.sorts.len()).map(Sort);
        if self.is_declared_as_nodes(sort) {
            None
        } else if self.roles.contains(&Role::Nodes) || self.roles[sort.0] != Role::Plain {
            Some("that is not a sort of nodes")
        } else if NAMES_OF_DATA.split(' ').any(|name| is_called(sort, name)) {
            Some("that is not the name of a sort of nodes")
        } else if sorts.any(|one| is_known(&one)) && !self.acting_sorts().iter().any(is_known) {
            Some("the nodes are another sort, which takes no action")
        } else {
            None
        }
    }

    /// A note on the sorts that act without a declaration, if there is more than one candidate for the nodes.
    pub(crate) fn inferred_nodes(&self) -> Option<String> {
        let acting = self.acting_sorts();
        let inferred = acting
            .iter()
            .filter(|one| !self.is_declared_as_nodes(**one));
        let names = Vec::from_iter(inferred.map(|sort| self.sorts[sort.0])).join(" and each ");
        (acting.len() > 1 && !names.is_empty()).then(|| {
            format!("each {names} is taken for a node with state of its own; confirm that with `Rules::nodes`")
        })
    }

    /// Each sort with its name and its role.
    #[doc(hidden)]
    pub fn roles(&self) -> impl Iterator<Item = (Sort, &'static str, Role)> {
        (0..self.sorts.len()).map(|sort| (Sort(sort), self.sorts[sort], self.roles[sort]))
    }

    /// The standard meaning of the fixed symbol with this name; `None` if only the user's axioms describe it.
    #[doc(hidden)]
    pub fn meaning(&self, symbol: &str) -> Option<Meaning> {
        let found = self.meanings.iter().find(|(name, _)| *name == symbol);
        found.map(|(_, meaning)| *meaning)
    }
}
