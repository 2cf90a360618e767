//! Small random rules.

use crate::formula::{Atom, Tree};
use crate::rules::Kind;
use crate::{Expr, Formula, Rules, equal, exists, implies};
use fastrand::Rng;

struct Generator<'a> {
    rules: Rules,
    random: &'a mut Rng,
    /// For the nodes and for the values: two parameters or constants, and then a variable that is no parameter.
    expressions: [[Expr; 3]; 2],
    relations: Vec<usize>,
}

/// Rules with three relations, two or three actions and one property. They may be invalid.
pub(super) fn rules(random: &mut Rng) -> Rules {
    let mut rules = Rules::new();
    let (node, value) = (rules.nodes("Node"), rules.sort("Value"));
    let (quorum, member) = rules.quorums(node);
    let [n, c, m] = rules.variables(node, ["n", "c", "m"]);
    let ([v, w], [q]) = (
        rules.variables(value, ["v", "w"]),
        rules.variables(quorum, ["q"]),
    );
    let zero = rules.constant("zero", value);
    let mut relations = Vec::new();
    for name in ["a", "b", "c"] {
        relations.push(rules.symbols.len());
        match random.u8(..7) {
            0 => _ = rules.local(name, [node]),
            1 => _ = rules.local(name, [node, value]),
            2 => _ = rules.register(name, [node, value], zero),
            3 => _ = rules.message(name, [node, node]),
            4 => _ = rules.message(name, [node, value]),
            5 => _ = rules.anonymous_message(name, [value]),
            _ => _ = rules.history(name, [value]),
        }
    }
    let mut generator = Generator {
        rules,
        random,
        expressions: [[n, c, m], [v, zero, w]],
        relations,
    };
    for name in &["x", "y", "z"][generator.random.usize(..2)..] {
        generator.rules.action(name, [n, c, v, q]);
        for name in &["g", "h"][[0, 1, 1, 2][generator.random.usize(..4)]..] {
            // Most drawn guards read what their node cannot know.
            generator.add_valid(|this| {
                let guard = match this.random.u8(..12) {
                    0 => implies(member([m, q]), this.atom(3).1),
                    1 => exists([m, w], this.literal() & this.literal()),
                    2 => this.literal() | this.literal(),
                    _ => this.literal(),
                };
                this.rules.actions.last_mut().unwrap().guard(name, guard);
            });
        }
        for _ in 0..generator.random.usize(1..3) {
            generator.add_valid(Generator::update);
        }
    }
    let [mut a, b] = [(); 2].map(|()| generator.atom(3).1);
    let mut conclusion = generator.literal();
    // Few drawn properties are inductive. "An update implies a guard or update of its action" often is.
    let action = &generator.rules.actions[generator.random.usize(..2)];
    let updates = Vec::from_iter(action.updates.iter().map(|one| Tree::Atom(one.1.clone())));
    let guards = action.guards.iter().map(|one| &one.formula);
    if let [update, others @ ..] = &updates[..]
        && let Some(other) = generator
            .random
            .choice(Vec::from_iter(guards.chain(others)))
        && generator.random.u8(..4) > 0
    {
        (a, conclusion) = (Formula::new(update.clone()), Formula::new(other.clone()));
    }
    let property = match generator.random.u8(..8) {
        0 => !(a & b),
        1 => implies(a, exists([m], b)),
        2 | 3 => implies(a & b, conclusion),
        4 | 5 => implies(a & !conclusion, b),
        _ => implies(a, exists([c, q], conclusion)),
    };
    generator.rules.property("p", property);
    generator.rules
}

impl Generator<'_> {
    /// A fact whose arguments are among the first `choices` expressions of their sort.
    fn atom(&mut self, choices: usize) -> (Kind, Formula) {
        let symbol = self.relations[self.random.usize(..self.relations.len())];
        let declared = &self.rules.symbols[symbol];
        let arguments = declared.arguments.iter();
        let arguments =
            arguments.map(|sort| self.expressions[sort.0][self.random.usize(..choices)]);
        let arguments = arguments.collect();
        (
            declared.kind,
            Formula::new(Tree::Atom(Atom { symbol, arguments })),
        )
    }

    /// A fact or an equation, or its negation. Most positive ones can become true: they have no variable that stands
    /// for all values, and an action inserts their relation.
    fn literal(&mut self) -> Formula {
        if let sort @ (0 | 1) = self.random.usize(..12) {
            let [first, second, _] = self.expressions[sort];
            let equation = equal(first, second);
            return if self.random.bool() {
                equation
            } else {
                !equation
            };
        }
        let is_careful = self.random.u8(..8) > 0;
        let fact = self.atom(if is_careful { 2 } else { 3 }).1;
        let actions = self.rules.actions.split_last().map_or(&[][..], |all| all.1);
        let is_inserted = fact
            .0
            .mentions(&|symbol| actions.iter().any(|one| one.inserts(symbol)));
        match is_inserted || !is_careful {
            true => fact,
            false => !self.atom(3).1,
        }
    }

    fn update(&mut self) {
        let ((kind, fact), condition) = (self.atom(3), self.literal());
        let action = self.rules.actions.last_mut().unwrap();
        match (kind, self.random.u8(..3)) {
            (Kind::Register(_), _) => action.set(fact),
            (Kind::Local, 0) => action.remove(fact),
            (Kind::History, 0 | 1) => action.insert_where(fact, condition),
            _ => action.insert(fact),
        };
    }

    /// Applies the first of several drawn changes that leaves the rules valid.
    fn add_valid(&mut self, change: impl Fn(&mut Self)) {
        let before = self.rules.clone();
        for _ in 0..20 {
            change(self);
            let (mut whole, [n, ..]) = (self.rules.clone(), self.expressions[0]);
            whole.property("p", equal(n, n));
            if whole.validate().is_ok() {
                return;
            }
            self.rules = before.clone();
        }
    }
}
