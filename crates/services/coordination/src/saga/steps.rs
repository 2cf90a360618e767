//! The steps of a saga file, and the participants that a worker may call.

use std::str::FromStr;
use std::sync::Arc;

use http::Uri;
use quorate_access::parse_secret_toml;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use toml::value::Datetime;

use super::secrets::public_text;
use super::{Next, StoredSaga};
use quorate_process::secrets::public_url;

/// The environment variable with a step's input, as JSON.
pub(super) const INPUT: &str = "QUORATE_SAGA_INPUT";

/// Linux's limit on one argument or environment variable, including the final NUL (`MAX_ARG_STRLEN`).
const ARGUMENT_BYTES_MAX: usize = 128 << 10;

/// The longest input that fits into `NAME=VALUE`.
pub const INPUT_BYTES_MAX: usize = ARGUMENT_BYTES_MAX - INPUT.len() - 2;

/// Why a saga file or the address of a participant is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StepsError {
    /// The file is not TOML, or lacks a key, or has an unknown one.
    #[error("{0}")]
    Syntax(String),
    /// A step names a text that is not an HTTP URL. This is its first word, without credentials.
    #[error("{0:?} is not an http:// or https:// URL; a program is written as [{0:?}]")]
    Url(String),
    /// This text is not an [`Origin`].
    #[error("{0:?} is not like http://host:port, without a path")]
    Origin(String),
    /// The input of the step with this number is too long for the environment of its program.
    #[error(
        "step {0}: an input of more than {INPUT_BYTES_MAX} bytes does not fit into {INPUT}; `stdin = true` passes it on standard input"
    )]
    InputTooLong(usize),
    /// A program of the step with this number has an argument that no system can pass.
    #[error(
        "step {0}: an argument must be shorter than {ARGUMENT_BYTES_MAX} bytes, and cannot contain NUL"
    )]
    Argument(usize),
    /// The input of the step with this number contains `nan` or `inf`.
    #[error("step {0}: the input is sent as JSON, which has no nan or inf; write it as a string")]
    NotFinite(usize),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    step: Vec<Step>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    #[serde(rename = "do")]
    pub(super) act: Call,
    pub(super) undo: Call,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    input: Option<Value>,
    // Defaults are not stored, so that a saga has the same bytes as in the backups of earlier releases.
    /// Whether programs get the input on standard input instead of in the environment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) stdin: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) accepted: Accepted,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The meaning of the HTTP status 202.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Accepted {
    #[default]
    Done,
    AskAgain,
}

impl Step {
    pub(super) fn input(&self) -> &Value {
        self.input.as_ref().unwrap_or(&Value::Null)
    }

    fn validate(&self, number: usize) -> Result<(), StepsError> {
        for call in [&self.act, &self.undo] {
            match call {
                Call::Url(url) if Origin::of(url).is_none() => {
                    // The error shows how to write a program, so it has the path. The arguments may be secret.
                    let word = url.split_whitespace().next().unwrap_or_default();
                    let is_path = !word.contains([':', '@', '?']);
                    let shown = if is_path { url } else { &public_url(url) };
                    return Err(StepsError::Url(first_word(shown).to_owned()));
                }
                Call::Program(words) if !words.is_empty() => {
                    let fits =
                        |word: &String| word.len() < ARGUMENT_BYTES_MAX && !word.contains('\0');
                    if !words.iter().all(fits) {
                        return Err(StepsError::Argument(number));
                    }
                    if !self.stdin && self.input().to_string().len() > INPUT_BYTES_MAX {
                        return Err(StepsError::InputTooLong(number));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Also ends before the value of a variable, as in `TOKEN=… ./pay.sh`.
fn first_word(text: &str) -> &str {
    let word = text.split_whitespace().next().unwrap_or_default();
    word.split('=').next().unwrap_or_default()
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a URL, or a program with its arguments as an array"
)]
pub(super) enum Call {
    /// An empty array does nothing.
    Program(Vec<String>),
    Url(String),
}

/// Parses a saga file, and returns its steps in the form that is stored and that a [`Caller`](super::Caller) runs.
///
/// # Errors
///
/// If the file is invalid.
pub fn parse_steps(text: &str) -> Result<Vec<String>, StepsError> {
    let mut file: File =
        parse_secret_toml(text).map_err(|problem| StepsError::Syntax(public_text(&problem)))?;
    for (number, step) in file.step.iter_mut().enumerate() {
        if let Some(input) = &mut step.input {
            convert_input(input, number)?;
        }
        step.validate(number)?;
    }
    Ok(file
        .step
        .iter()
        .map(|step| json!(step).to_string())
        .collect())
}

/// Converts the values of TOML that JSON lacks: dates and times become strings, and the others are refused.
fn convert_input(value: &mut Value, step: usize) -> Result<(), StepsError> {
    // The parser passes a date as a table with one private key.
    if value.as_object().is_some_and(|table| table.len() == 1)
        && let Ok(date) = Datetime::deserialize(&*value)
    {
        *value = Value::String(date.to_string());
    }
    match value {
        // TOML has no null, so this was a number that is not finite.
        Value::Null => Err(StepsError::NotFinite(step)),
        Value::Array(all) => all.iter_mut().try_for_each(|it| convert_input(it, step)),
        Value::Object(all) => all.values_mut().try_for_each(|it| convert_input(it, step)),
        _ => Ok(()),
    }
}

/// The origin or the program that a saga calls next. It is empty if the saga calls neither.
pub(super) fn participant_of(saga: &StoredSaga) -> String {
    let participant = || {
        let next = saga.progress.next().ok()?;
        let (Next::Do(number) | Next::Undo(number)) = next;
        let step: Step = serde_json::from_str(saga.steps.get(number as usize)?).ok()?;
        let call = match next {
            Next::Do(_) => step.act,
            Next::Undo(_) => step.undo,
        };
        match call {
            Call::Program(words) => words.into_iter().next(),
            Call::Url(url) => Origin::of(&url).map(|it| format!("{}:{}", it.host, it.port)),
        }
    };
    participant().unwrap_or_default()
}

/// The scheme, host and port of a participant.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Origin {
    https: bool,
    host: String,
    port: u16,
}

impl Origin {
    pub(super) fn of(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let (https, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let host = uri.host().filter(|host| !host.is_empty())?;
        // `Uri` takes a malformed port for a missing one.
        let has_no_port = uri.authority()?.as_str().ends_with(host);
        Some(Origin {
            https,
            host: host.to_ascii_lowercase(),
            port: uri.port_u16().or(has_no_port.then_some(default_port))?,
        })
    }

    /// Whether the scheme is `https`.
    pub fn is_https(&self) -> bool {
        self.https
    }
}

impl FromStr for Origin {
    type Err = StepsError;

    fn from_str(text: &str) -> Result<Self, StepsError> {
        let is_bare = text
            .parse()
            .is_ok_and(|uri: Uri| uri.path() == "/" && uri.query().is_none());
        Origin::of(text)
            .filter(|_| is_bare)
            .ok_or_else(|| StepsError::Origin(public_text(text)))
    }
}

impl TryFrom<String> for Origin {
    type Error = StepsError;

    fn try_from(text: String) -> Result<Self, StepsError> {
        text.parse()
    }
}

/// The participants that a worker may call. Every client of the store can write sagas.
#[derive(Clone)]
#[non_exhaustive]
pub enum Allowed {
    /// Any URL and any program.
    All,
    /// Any URL, but no program.
    Http,
    /// Only URLs with one of these origins.
    Origins(Arc<[Origin]>),
    /// Any URL, and the programs of exactly these steps, such as those that this process has read from a file.
    Steps(Arc<[String]>),
}

impl Allowed {
    /// Whether a stored step comes from a saga file and is allowed. Other steps belong to other workers.
    #[doc(hidden)]
    pub fn includes(&self, step: &str) -> bool {
        serde_json::from_str(step)
            .is_ok_and(|it: Step| self.allows(step, &it.act) && self.allows(step, &it.undo))
    }

    /// Whether `call`, which belongs to the stored `step`, is allowed.
    pub(super) fn allows(&self, step: &str, call: &Call) -> bool {
        match (self, call) {
            (Allowed::All, _) | (Allowed::Http | Allowed::Steps(_), Call::Url(_)) => true,
            (Allowed::Steps(own), _) if own.iter().any(|it| it == step) => true,
            (_, Call::Program(words)) => words.is_empty(),
            (Allowed::Origins(origins), Call::Url(url)) => {
                Origin::of(url).is_some_and(|origin| origins.contains(&origin))
            }
        }
    }
}
