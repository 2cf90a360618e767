//! The description of a checkpoint: the search that it belongs to, what that has found, and its files.
//!
//! The first line has the format's version and the CRC-32 of the rest, which is JSON.

use super::Error;
use super::directory::{Stored, failure};
use super::probes::Probes;
use super::queue::Queue;
use super::space::{Discovery, Recorded};
use crate::Bound;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::sync::OnceLock;

const MAGIC: &str = "quorate-checkpoint";
const VERSION: &str = "1";
const OTHER_PROGRAM: &str = "by another build of the program";
pub(super) const OTHER_MODEL: &str = "for a model that has other properties or takes other steps";

#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) identity: Identity,
    pub(super) reached: Reached,
    /// See [`Space::behaviour`](super::Space::behaviour).
    pub(super) behaviour: u64,
    pub(super) recorded: Recorded,
    pub(super) visited: Vec<Stored>,
    pub(super) queue: Queue,
    /// The digests of the images of parts under symmetry.
    pub(super) digests: Option<Stored>,
}

/// Everything that decides which states a search visits.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) bounds: Vec<Bound>,
    pub(super) uses_symmetry: bool,
    /// The size and the CRC-32 of the executable file.
    pub(super) program: (u64, u32),
    /// See [`Space::sample`](super::Space::sample).
    pub(super) sample: u64,
}

/// The progress of a search over all its runs.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Reached {
    /// States generated, repetitions included.
    pub(super) generated: usize,
    pub(super) unique: usize,
    pub(super) expanded: usize,
    /// States on the longest path that was expanded.
    pub(super) depth: usize,
    pub(super) seconds: f64,
    pub(super) discoveries: Vec<Discovery>,
    pub(super) probes: Probes,
    /// The reason why the search has begun again without symmetry.
    pub(super) asymmetry: Option<String>,
}

impl Reached {
    pub(super) fn has_violation(&self) -> bool {
        self.discoveries.iter().any(|one| one.is_invariant)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.has_violation() || self.expanded == self.unique
    }
}

impl Manifest {
    pub(super) fn files(&self) -> Vec<Stored> {
        let files = self.visited.iter().chain(&self.queue.files);
        files.chain(&self.digests).copied().collect()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let body = serde_json::to_string(self).expect("all keys are strings or numbers");
        let checksum = crc32fast::hash(body.as_bytes());
        format!("{MAGIC} {VERSION} {checksum:08x}\n{body}").into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let text = String::from_utf8_lossy(bytes);
        let (head, body) = text.split_once('\n').unwrap_or_default();
        let checksum = format!("{:08x}", crc32fast::hash(body.as_bytes()));
        let foreign = || Error::Foreign(OTHER_PROGRAM.to_owned());
        match Vec::from_iter(head.split(' '))[..] {
            [MAGIC, VERSION, written] if written == checksum => {
                serde_json::from_str(body).map_err(|_| foreign())
            }
            [MAGIC, version, _] if version != VERSION => Err(foreign()),
            _ => Err(Error::Damaged(
                "the manifest is incomplete or has a wrong checksum".to_owned(),
            )),
        }
    }
}

impl Identity {
    /// Refuses a checkpoint of the search `theirs`, unless that is this search.
    pub(super) fn admit(&self, theirs: &Identity) -> Result<(), Error> {
        let only = |these: &Identity, those: &Identity| {
            let bounds = these
                .bounds
                .iter()
                .filter(|one| !those.bounds.contains(one));
            let bounds = bounds.map(|bound| format!("{}: {}", bound.name, bound.limit));
            Vec::from_iter(bounds).join(", ")
        };
        let difference = if theirs.name != self.name {
            format!("for `{}`, not for `{}`", theirs.name, self.name)
        } else if theirs.label != self.label {
            format!("for `{}`, not for `{}`", theirs.label, self.label)
        } else if theirs.bounds != self.bounds {
            let (then, now) = (only(theirs, self), only(self, theirs));
            format!("with other bounds: `{then}` instead of `{now}`")
        } else if theirs.uses_symmetry != self.uses_symmetry {
            let setting = if theirs.uses_symmetry { "on" } else { "off" };
            format!("with symmetry reduction turned {setting}")
        } else if theirs.program != self.program {
            OTHER_PROGRAM.to_owned()
        } else if theirs.sample != self.sample {
            OTHER_MODEL.to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Foreign(difference))
    }
}

/// The size and the CRC-32 of the executable file of this process.
pub(super) fn program() -> Result<(u64, u32), Error> {
    static PROGRAM: OnceLock<(u64, u32)> = OnceLock::new();
    if let Some(known) = PROGRAM.get() {
        return Ok(*known);
    }
    let read = || -> io::Result<(u64, u32)> {
        let file = File::open(quorate_process::processes::executable()?);
        let mut file = BufReader::with_capacity(64 << 10, file?);
        let (mut bytes, mut checksum) = (0, crc32fast::Hasher::new());
        while let piece @ [_, ..] = file.fill_buf()? {
            let length = piece.len();
            checksum.update(piece);
            file.consume(length);
            bytes += length as u64;
        }
        Ok((bytes, checksum.finalize()))
    };
    let program = read().map_err(failure(Path::new("the program's own file")))?;
    Ok(*PROGRAM.get_or_init(|| program))
}
