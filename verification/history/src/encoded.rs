//! A history with numbers in place of sessions, keys and values.
//!
//! Every value is a sequence of tokens, and the absent value is the empty sequence. The value of a register is one
//! token, and a list has one for each element. A string that is appended to has one for each written piece, so the
//! checkers treat it as a list.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use crate::{History, Operation, Outcome, Step, Value};

pub(crate) type Key = usize;

/// A value, element or piece. Different keys never share a token.
pub(crate) type Token = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// The first half of a compare-and-set. Unlike a read, it also constrains an operation of unknown outcome.
    Compare,
    Mismatch,
    Write,
    Append,
}

impl Kind {
    pub(crate) fn changes_key(self) -> bool {
        matches!(self, Kind::Write | Kind::Append)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) kind: Kind,
    pub(crate) key: Key,
    pub(crate) tokens: Rc<[Token]>,
    /// The index in [`Operation::steps`].
    pub(crate) step: usize,
}

/// One operation.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The operation's index in the [`History`].
    pub(crate) origin: usize,
    pub(crate) session: usize,
    pub(crate) outcome: Outcome,
    /// In a history without times, both times are the position within the session.
    pub(crate) start: u64,
    /// The maximum if the outcome is unknown.
    pub(crate) end: u64,
    pub(crate) accesses: Vec<Access>,
}

/// How the values of a key are split into tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Register,
    List,
    Text,
}

#[derive(Debug)]
pub(crate) struct KeyInfo {
    pub(crate) name: Value,
    pub(crate) shape: Shape,
    pub(crate) initial: Rc<[Token]>,
}

/// The meaning of key numbers and tokens.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub(crate) keys: Vec<KeyInfo>,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Part {
    Whole(Value),
    Element(Value),
}

/// The entries are in an order that agrees with each session's.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) entries: Vec<Entry>,
    pub(crate) names: Rc<Names>,
    pub(crate) is_timed: bool,
}

impl Encoded {
    pub(crate) fn new(history: &History) -> Self {
        let is_timed = history.is_timed();
        let mut encoder = Encoder::new(history);
        let mut sessions: HashMap<&Value, (usize, u64)> = HashMap::new();
        let mut entries = Vec::with_capacity(history.operations.len());
        for (origin, operation) in history.operations.iter().enumerate() {
            let next = sessions.len();
            let (session, position) = sessions.entry(&operation.session).or_insert((next, 0));
            *position += 1;
            let (start, end) = match (is_timed, operation.start) {
                (true, Some(start)) => (start, operation.end.unwrap_or(start)),
                _ => (*position, *position),
            };
            let is_unknown = operation.outcome == Outcome::Unknown;
            entries.push(Entry {
                origin,
                session: *session,
                outcome: operation.outcome,
                start,
                end: if is_unknown { u64::MAX } else { end },
                accesses: encoder.accesses(operation),
            });
        }
        entries.sort_by_key(|entry| entry.start);
        Encoded {
            entries,
            names: Rc::new(encoder.names),
            is_timed,
        }
    }

    pub(crate) fn with_entries(&self, entries: Vec<Entry>) -> Self {
        Encoded {
            entries,
            names: self.names.clone(),
            is_timed: self.is_timed,
        }
    }

    pub(crate) fn accesses(&self) -> impl Iterator<Item = (&Entry, &Access)> {
        let entries = self.entries.iter();
        entries.flat_map(|entry| entry.accesses.iter().map(move |access| (entry, access)))
    }

    /// Converts the entries back, taking sessions, times and lines from the history that was encoded.
    pub(crate) fn decode(&self, original: &History) -> History {
        let operation = |entry: &Entry| {
            let source = &original.operations[entry.origin];
            Operation {
                session: source.session.clone(),
                steps: self.names.steps(&entry.accesses),
                ..*source
            }
        };
        History {
            operations: self.entries.iter().map(operation).collect(),
            initial: original.initial.clone(),
        }
    }
}

impl Names {
    fn steps(&self, accesses: &[Access]) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut accesses = accesses.iter().peekable();
        while let Some(access) = accesses.next() {
            let key = self.keys[access.key].name.clone();
            let value = self.value(access.key, &access.tokens);
            let completes = |next: &&Access| next.kind == Kind::Write && next.key == access.key;
            steps.push(match (access.kind, value) {
                (Kind::Compare, value) => match accesses.next_if(completes) {
                    Some(write) => Step::cas(key, value, self.value(write.key, &write.tokens)),
                    None => Step::read(key, value),
                },
                (Kind::Read, value) => Step::read(key, value),
                (Kind::Mismatch, value) => Step::mismatch(key, value),
                (Kind::Write, value) => Step::write(key, value),
                (Kind::Append, Value::List(mut list)) => Step::append(key, list.pop()),
                (Kind::Append, value) => Step::append(key, value),
            });
        }
        steps
    }

    pub(crate) fn value(&self, key: Key, tokens: &[Token]) -> Value {
        let mut elements = Vec::new();
        for &token in tokens {
            match &self.parts[token] {
                Part::Whole(value) => return value.clone(),
                Part::Element(element) => elements.push(element.clone()),
            }
        }
        match self.keys[key].shape {
            _ if elements.is_empty() => Value::Nil,
            Shape::Text => Value::Text(elements.iter().map(Value::to_plain).collect()),
            Shape::Register | Shape::List => Value::List(elements),
        }
    }
}

/// The strings that were written or appended to one key.
#[derive(Default)]
struct Pieces {
    texts: HashSet<String>,
    lengths: BTreeSet<usize>,
}

enum Split<'a> {
    Impossible,
    Unique(Vec<&'a str>),
    Ambiguous,
}

impl Pieces {
    fn insert(&mut self, text: String) {
        if !text.is_empty() {
            self.lengths.insert(text.len());
            self.texts.insert(text);
        }
    }

    /// Splits `text` into pieces.
    fn split<'a>(&self, text: &'a str) -> Split<'a> {
        // For each offset: the ways to reach it, counted up to two, and where the last piece began.
        let mut ways = vec![(0_u8, 0); text.len() + 1];
        ways[0].0 = 1;
        for from in 0..text.len() {
            if ways[from].0 == 0 {
                continue;
            }
            for length in self.lengths.range(..=text.len() - from) {
                let to = from + length;
                if text.get(from..to).is_some_and(|it| self.texts.contains(it)) {
                    ways[to] = ((ways[to].0 + ways[from].0).min(2), from);
                }
            }
        }
        match ways[text.len()].0 {
            0 => Split::Impossible,
            1 => {
                let (mut pieces, mut to) = (Vec::new(), text.len());
                while to > 0 {
                    pieces.push(&text[ways[to].1..to]);
                    to = ways[to].1;
                }
                pieces.reverse();
                Split::Unique(pieces)
            }
            _ => Split::Ambiguous,
        }
    }
}

struct Encoder<'a> {
    names: Names,
    keys: HashMap<&'a Value, Key>,
    tokens: HashMap<(Key, Part), Token>,
    /// The keys of shape `Text` whose values all split in at most one way. The others are split into characters.
    pieces: HashMap<Key, Pieces>,
    /// For each key, whether an empty value stands for an absent key.
    empty_is_absent: Vec<bool>,
}

impl<'a> Encoder<'a> {
    fn new(history: &'a History) -> Self {
        let mut keys = HashMap::new();
        let mut steps_by_key: Vec<Vec<&Step>> = Vec::new();
        for step in history.operations.iter().flat_map(|it| &it.steps) {
            let key = *keys.entry(step.key()).or_insert_with(|| {
                steps_by_key.push(Vec::new());
                steps_by_key.len() - 1
            });
            steps_by_key[key].push(step);
        }
        // Stores with appends report an absent key as empty. A register to which an empty value is written differs.
        let has_appends = history.has_appends();
        let empty_is_absent = steps_by_key.iter().map(|steps| {
            let writes_empty = |step: &&Step| step.written().is_some_and(Value::is_empty);
            steps.iter().any(is_append) || (has_appends && !steps.iter().any(writes_empty))
        });
        let mut encoder = Encoder {
            names: Names::default(),
            keys,
            tokens: HashMap::new(),
            pieces: HashMap::new(),
            empty_is_absent: empty_is_absent.collect(),
        };
        for (key, steps) in steps_by_key.iter().enumerate() {
            encoder.add_key(key, steps, &history.initial);
        }
        encoder
    }

    fn add_key(&mut self, key: Key, steps: &[&Step], initial: &Value) {
        let contents = steps.iter().filter(|step| !is_append(step));
        let contents = contents.flat_map(|step| [Some(step.parts().1), step.parts().2]);
        let contents = contents.flatten().chain([initial]);
        let mut texts = contents.filter_map(|value| match value {
            Value::Text(text) if !text.is_empty() => Some(text),
            _ => None,
        });
        let shape = match steps.iter().any(is_append) {
            false => Shape::Register,
            true if texts.clone().next().is_none() => Shape::List,
            true => Shape::Text,
        };
        if shape == Shape::Text {
            let mut pieces = Pieces::default();
            if let Value::Text(text) = initial {
                pieces.insert(text.clone());
            }
            for step in steps {
                match step {
                    Step::Append { value, .. }
                    | Step::Write {
                        value: value @ Value::Text(_),
                        ..
                    }
                    | Step::Cas {
                        new: value @ Value::Text(_),
                        ..
                    } => pieces.insert(value.to_plain()),
                    _ => {}
                }
            }
            let is_ambiguous = |text: &String| matches!(pieces.split(text), Split::Ambiguous);
            if !texts.any(is_ambiguous) && !pieces.texts.iter().any(is_ambiguous) {
                self.pieces.insert(key, pieces);
            }
        }
        self.names.keys.push(KeyInfo {
            name: steps[0].key().clone(),
            shape,
            initial: Rc::new([]),
        });
        self.names.keys[key].initial = self.contents(key, initial);
    }

    /// Leaves out the observations that the operation's outcome makes meaningless.
    fn accesses(&mut self, operation: &Operation) -> Vec<Access> {
        let mut accesses = Vec::with_capacity(operation.steps.len());
        for (index, step) in operation.steps.iter().enumerate() {
            let key = self.keys[step.key()];
            let mut add = |kind, tokens| {
                accesses.push(Access {
                    kind,
                    key,
                    tokens,
                    step: index,
                })
            };
            match step {
                Step::Read { value, .. } => add(Kind::Read, self.contents(key, value)),
                Step::Mismatch { expected, .. } => {
                    add(Kind::Mismatch, self.contents(key, expected))
                }
                Step::Write { value, .. } => add(Kind::Write, self.contents(key, value)),
                Step::Cas { expected, new, .. } => {
                    add(Kind::Compare, self.contents(key, expected));
                    add(Kind::Write, self.contents(key, new));
                }
                Step::Append { value, .. } if self.names.keys[key].shape == Shape::Text => {
                    add(Kind::Append, self.contents(key, &value.to_plain().into()));
                }
                Step::Append { value, .. } => {
                    add(
                        Kind::Append,
                        [self.token(key, Part::Element(value.clone()))].into(),
                    );
                }
            }
        }
        accesses.retain(|access| match (access.kind, operation.outcome) {
            (Kind::Append, _) => !access.tokens.is_empty(),
            (Kind::Write, _) | (_, Outcome::Ok) | (Kind::Compare, Outcome::Unknown) => true,
            _ => false,
        });
        accesses
    }

    fn contents(&mut self, key: Key, value: &Value) -> Rc<[Token]> {
        let parts = match (self.names.keys[key].shape, value) {
            (_, Value::Nil) => Vec::new(),
            _ if self.empty_is_absent[key] && value.is_empty() => Vec::new(),
            (Shape::List, Value::List(list)) => list.iter().cloned().map(Part::Element).collect(),
            (Shape::Text, Value::Text(text)) => {
                match self.pieces.get(&key).map(|it| it.split(text)) {
                    Some(Split::Unique(pieces)) => pieces
                        .into_iter()
                        .map(|it| Part::Element(it.into()))
                        .collect(),
                    Some(_) => vec![Part::Whole(value.clone())],
                    None => text
                        .chars()
                        .map(|c| Part::Element(c.to_string().into()))
                        .collect(),
                }
            }
            _ => vec![Part::Whole(value.clone())],
        };
        parts
            .into_iter()
            .map(|part| self.token(key, part))
            .collect()
    }

    fn token(&mut self, key: Key, part: Part) -> Token {
        let parts = &mut self.names.parts;
        *self
            .tokens
            .entry((key, part))
            .or_insert_with_key(|(_, part)| {
                parts.push(part.clone());
                parts.len() - 1
            })
    }
}

fn is_append(step: &&Step) -> bool {
    matches!(step, Step::Append { .. })
}
