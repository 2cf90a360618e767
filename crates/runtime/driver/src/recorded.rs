//! The encoding of effects in event logs from format 2 on; see [`event_log`](crate::event_log).

use crate::edge::DrivenMachine;
use crate::event_log::decode;
use bytes::BytesMut;
use fnv::FnvHasher;
use quorate_machine::{Effects, NodeId, Promise, Ticks, TimerEffect};
use quorate_transport::{Malformed, Wire};
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};

/// Between two effects.
const SEPARATOR: &str = ", ";

/// The text of `fx`. Records stand among the promises, which wait for those before them.
pub(crate) fn text<M: DrivenMachine>(fx: &Effects<M>, block: &mut BytesMut) -> String {
    let mut text = Text {
        text: String::new(),
        block,
    };
    let mut records = fx.records().iter();
    let mut written = 0;
    for (after, promise) in fx.promises_after_records() {
        for record in records.by_ref().take(after - written) {
            text.add(format_args!("persist"), record);
        }
        written = after;
        text.promise("", promise);
    }
    records.for_each(|record| text.add(format_args!("persist"), record));
    for promise in fx.immediate() {
        text.promise("now-", promise);
    }
    for timer in fx.timers() {
        match timer {
            TimerEffect::Arm(timer, ticks) => {
                text.add(format_args!("arm {} {}", ticks.start(), ticks.end()), timer);
            }
            TimerEffect::Disarm(timer) => text.add(format_args!("disarm"), timer),
        }
    }
    text.text
}

struct Text<'a> {
    text: String,
    block: &'a mut BytesMut,
}

impl Text<'_> {
    fn promise<M: DrivenMachine>(&mut self, when: &str, promise: &Promise<M>) {
        match promise {
            Promise::Send { to, message } => {
                self.add(format_args!("{when}send {}", to.0), message);
            }
            Promise::Output(output) => {
                self.begin(format_args!("{when}output {:016x}", digest(output)));
            }
        }
    }

    fn add(&mut self, what: fmt::Arguments<'_>, value: &impl Wire) {
        self.begin(what);
        self.text.push(' ');
        self.block.clear();
        value.encode(self.block);
        self.text.push_str(&hex::encode(&self.block));
    }

    fn begin(&mut self, what: fmt::Arguments<'_>) {
        if !self.text.is_empty() {
            self.text.push_str(SEPARATOR);
        }
        // Writing to a string does not fail.
        let _ = self.text.write_fmt(what);
    }
}

/// The encodings of the records in a text that has been [read](Recorded::read).
pub(crate) fn records(text: &str) -> impl Iterator<Item = Vec<u8>> + '_ {
    let effects = text.split(SEPARATOR);
    effects.filter_map(|effect| hex::decode(effect.strip_prefix("persist ")?).ok())
}

/// Effects that were read from a text, as values of today's types.
#[derive(PartialEq)]
pub(crate) struct Recorded<M: DrivenMachine> {
    records: Vec<M::Record>,
    /// Each with the number of records that precede it.
    promises: Vec<(usize, Leaving<M>)>,
    immediate: Vec<Leaving<M>>,
    timers: Vec<TimerEffect<M::Timer>>,
}

#[derive(PartialEq)]
enum Leaving<M: DrivenMachine> {
    Send { to: NodeId, message: M::Message },
    Output(Output),
}

/// An output: its digest, and what it is if that is known.
#[derive(PartialEq)]
struct Output {
    digest: u64,
    shown: Option<String>,
}

impl<M: DrivenMachine> Recorded<M> {
    /// The effects of `text`.
    pub(crate) fn read(text: &str) -> Result<Self, Malformed> {
        let mut read = Recorded {
            records: Vec::new(),
            promises: Vec::new(),
            immediate: Vec::new(),
            timers: Vec::new(),
        };
        let mut effects = text.split(SEPARATOR).filter(|effect| !effect.is_empty());
        effects.try_for_each(|effect| read.add(effect))?;
        Ok(read)
    }

    fn add(&mut self, effect: &str) -> Result<(), Malformed> {
        let unknown = || Malformed::new(format!("unknown effect: {effect}"));
        // Bytes come last: there may be none.
        let (what, bytes) = effect.rsplit_once(' ').ok_or_else(unknown)?;
        let mut words = what.split(' ');
        let kind = words.next().unwrap_or_default();
        let mut number = || words.next().and_then(|word| word.parse().ok());
        let before = self.records.len();
        match kind {
            "persist" => self.records.push(decode(bytes)?),
            "send" | "now-send" => {
                let to = NodeId(number().ok_or_else(unknown)?);
                let message = decode(bytes)?;
                self.leave(kind == "send", before, Leaving::Send { to, message });
            }
            "output" | "now-output" => {
                let digest = u64::from_str_radix(bytes, 16).map_err(|_| unknown())?;
                let output = Output {
                    digest,
                    shown: None,
                };
                self.leave(kind == "output", before, Leaving::Output(output));
            }
            "arm" => {
                let (least, most) = number().zip(number()).ok_or_else(unknown)?;
                let ticks: Ticks = least..=most;
                self.timers.push(TimerEffect::Arm(decode(bytes)?, ticks));
            }
            "disarm" => self.timers.push(TimerEffect::Disarm(decode(bytes)?)),
            _ => return Err(unknown()),
        }
        Ok(())
    }

    fn leave(&mut self, promised: bool, after: usize, leaving: Leaving<M>) {
        match promised {
            true => self.promises.push((after, leaving)),
            false => self.immediate.push(leaving),
        }
    }

    fn outputs(&mut self) -> impl Iterator<Item = &mut Output> {
        let promises = self.promises.iter_mut().map(|(_, leaving)| leaving);
        let leaving = promises.chain(&mut self.immediate);
        leaving.filter_map(|leaving| match leaving {
            Leaving::Output(output) => Some(output),
            Leaving::Send { .. } => None,
        })
    }

    /// Takes the outputs for those of `other`, as far as there are as many.
    pub(crate) fn assume_outputs(&mut self, other: &mut Self) {
        for (output, other) in self.outputs().zip(other.outputs()) {
            output.digest = other.digest;
        }
    }

    /// The `Debug` text that these effects have today. Outputs are known if `today` has them, too.
    pub(crate) fn shown(mut self, today: &Effects<M>) -> String {
        let leaving = today.promises().chain(today.immediate());
        let known: Vec<_> = leaving
            .filter_map(|promise| match promise {
                Promise::Output(output) => Some((digest(output), output)),
                Promise::Send { .. } => None,
            })
            .collect();
        for output in self.outputs() {
            let same = known.iter().find(|(digest, _)| *digest == output.digest);
            output.shown = same.map(|(_, same)| format!("{same:?}"));
        }
        format!("{self:?}")
    }
}

/// As [`Effects`] have it, so that both can be compared by eye.
impl<M: DrivenMachine> fmt::Debug for Recorded<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Effects")
            .field("records", &self.records)
            .field("promises", &self.promises)
            .field("immediate", &self.immediate)
            .field("timers", &self.timers)
            .finish()
    }
}

impl<M: DrivenMachine> fmt::Debug for Leaving<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Leaving::Send { to, message } => f
                .debug_struct("Send")
                .field("to", to)
                .field("message", message)
                .finish(),
            Leaving::Output(output) => match &output.shown {
                Some(shown) => write!(f, "Output({shown})"),
                None => write!(f, "Output(<another, digest {:016x}>)", output.digest),
            },
        }
    }
}

/// The digest of a value that has all that outputs are usually made of. Builds that agree on it have the same digests of
/// outputs.
pub(crate) fn sample() -> String {
    let sample = Some((1_usize, "two", [3_u16, 4], Err::<(), bool>(true)));
    format!("{:016x}", digest(&sample))
}

/// A hash of the value, without names: variants count by their position.
fn digest(value: &impl Hash) -> u64 {
    let mut digest = FnvHasher::default();
    value.hash(&mut digest);
    digest.finish()
}
