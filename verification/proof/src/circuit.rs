//! Boolean circuits, as input for the solver's SAT engine.

use std::collections::HashMap;
use std::fmt::{self, Display, Write};
use std::ops::Not;

/// An input or a gate of a [`Circuit`], or with a negative number its negation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Bit(i32);

pub(crate) const TRUE: Bit = Bit(1);
pub(crate) const FALSE: Bit = Bit(-1);

impl Not for Bit {
    type Output = Bit;

    fn not(self) -> Bit {
        Bit(-self.0)
    }
}

impl From<bool> for Bit {
    fn from(value: bool) -> Bit {
        if value { TRUE } else { FALSE }
    }
}

impl Display for Bit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            number @ 0.. => write!(out, "b{number}"),
            number => write!(out, "(not b{})", -number),
        }
    }
}

/// A circuit in which equal gates are shared and constants are folded.
pub(crate) struct Circuit {
    bits: i32,
    gates: HashMap<Vec<Bit>, Bit>,
    script: String,
}

impl Circuit {
    pub(crate) fn new() -> Self {
        Circuit {
            bits: 1,
            gates: HashMap::new(),
            script: format!("(declare-const {TRUE} Bool)\n(assert {TRUE})\n"),
        }
    }

    /// The circuit and its requirements as SMT-LIB text.
    pub(crate) fn script(&self) -> &str {
        &self.script
    }

    /// A bit whose value the solver chooses.
    pub(crate) fn input(&mut self) -> Bit {
        self.bits += 1;
        let bit = Bit(self.bits);
        self.emit(format_args!("(declare-const {bit} Bool)\n"));
        bit
    }

    pub(crate) fn and(&mut self, bits: impl IntoIterator<Item = Bit>) -> Bit {
        let mut bits = Vec::from_iter(bits.into_iter().filter(|bit| *bit != TRUE));
        if bits.contains(&FALSE) {
            return FALSE;
        }
        bits.sort_unstable();
        bits.dedup();
        match bits[..] {
            [] => TRUE,
            [bit] => bit,
            _ => match self.gates.get(&bits) {
                Some(gate) => *gate,
                None => {
                    let gate = self.input();
                    self.emit(format_args!("(assert (= {gate} (and"));
                    bits.iter()
                        .for_each(|bit| self.emit(format_args!(" {bit}")));
                    self.script += ")))\n";
                    self.gates.insert(bits, gate);
                    gate
                }
            },
        }
    }

    pub(crate) fn or(&mut self, bits: impl IntoIterator<Item = Bit>) -> Bit {
        !self.and(bits.into_iter().map(Bit::not))
    }

    /// Requires that at least one of the bits is true.
    pub(crate) fn require(&mut self, bits: &[Bit]) {
        if !bits.contains(&TRUE) {
            self.script += "(assert (or false";
            bits.iter()
                .for_each(|bit| self.emit(format_args!(" {bit}")));
            self.script += "))\n";
        }
    }

    fn emit(&mut self, text: fmt::Arguments<'_>) {
        self.script.write_fmt(text).expect("a string can grow");
    }
}
