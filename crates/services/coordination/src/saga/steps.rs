//! The steps of a saga file, and the participants that a worker may call.

use std::str::FromStr;
use std::sync::Arc;

use http::Uri;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Why a saga file or the address of a participant is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StepsError {
    /// The file is not TOML, or lacks a key, or has an unknown one.
    #[error("{0}")]
    Syntax(String),
    /// A step names this text, which is not an HTTP URL.
    #[error("{0:?} is not an http:// or https:// URL; a program is written as [{0:?}]")]
    Url(String),
    /// This text is not an [`Origin`].
    #[error("{0:?} is not like http://host:port, without a path")]
    Origin(String),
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
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(super) input: Value,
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
    let file: File = toml::from_str(text).map_err(|error| StepsError::Syntax(error.to_string()))?;
    for call in file.step.iter().flat_map(|step| [&step.act, &step.undo]) {
        if let Call::Url(url) = call
            && Origin::of(url).is_none()
        {
            return Err(StepsError::Url(url.clone()));
        }
    }
    Ok(file
        .step
        .iter()
        .map(|step| json!(step).to_string())
        .collect())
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
            .ok_or_else(|| StepsError::Origin(text.to_owned()))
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
}

impl Allowed {
    /// Whether a stored step comes from a saga file and is allowed. Other steps belong to other workers.
    pub(super) fn includes(&self, step: &str) -> bool {
        serde_json::from_str(step)
            .is_ok_and(|step: Step| self.allows(&step.act) && self.allows(&step.undo))
    }

    pub(super) fn allows(&self, call: &Call) -> bool {
        match (self, call) {
            (Allowed::All, _) | (Allowed::Http, Call::Url(_)) => true,
            (_, Call::Program(words)) => words.is_empty(),
            (Allowed::Origins(origins), Call::Url(url)) => {
                Origin::of(url).is_some_and(|origin| origins.contains(&origin))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_written_as_a_url_is_refused() {
        let error = parse_steps("[[step]]\ndo = './book.sh'\nundo = []").unwrap_err();
        assert!(error.to_string().contains("[\"./book.sh\"]"), "{error}");
    }

    #[test]
    fn a_worker_takes_only_steps_that_it_may_run() {
        let step = |undo| {
            parse_steps(&format!(
                "[[step]]\ndo = 'http://localhost/'\nundo = {undo}"
            ))
            .unwrap()
            .remove(0)
        };
        assert!(Allowed::Http.includes(&step("[]")));
        assert!(Allowed::All.includes(&step("['true']")));
        assert!(!Allowed::Http.includes(&step("['true']")));
        assert!(!Allowed::All.includes("a step for a participant in Rust"));
        let listed = Allowed::Origins(["http://LOCALHOST:80".parse().unwrap()].into());
        assert!(listed.includes(&step("'http://localhost/refund?all'")));
        for other in [
            "['true']",
            "'http://localhost:81/'",
            "'https://localhost:80/'",
            "'http://localhost.test/'",
            "'http://localhost@a.test/'",
        ] {
            assert!(!listed.includes(&step(other)), "{other}");
        }
    }

    #[test]
    fn an_origin_has_a_scheme_a_valid_port_and_no_path() {
        for text in [
            "a:80",
            "http://a/pay",
            "http://a:99999",
            "http://:80",
            "ftp://a",
        ] {
            assert!(text.parse::<Origin>().is_err(), "{text}");
        }
    }
}
