//! Code shared by the client commands: endpoints and timeouts, the mapping of client errors to command failures, and
//! the input and output of bytes.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use serde_json::{Map, Value};

use super::cluster::survey::{PATIENCE, Survey};
use crate::outcome::Failure;
use crate::runtime::Runtime;
use quorate_client::{ClientError, KeyPair, Tls};

/// Whom to ask, and how.
#[derive(Debug, Args)]
pub(super) struct ClientArgs {
    /// Client addresses of members, as host:port or https://host:port; one that answers is enough.
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        env = "QUORATE_ENDPOINTS",
        default_value = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203"
    )]
    pub(super) endpoints: Vec<String>,

    #[command(flatten)]
    tls: TlsArgs,

    /// Seconds after which a request is given up, all attempts together.
    #[arg(long, global = true, default_value = "10", value_parser = parse_seconds)]
    pub(super) timeout: Duration,

    /// Print JSON, one value per line. Bytes that are not UTF-8 are in hexadecimal, under a name that ends in `_hex`.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

/// TLS of a client.
#[derive(Debug, Default, Args)]
pub(super) struct TlsArgs {
    /// Use TLS: the servers' certificates have to come from this CA, a PEM file.
    #[arg(
        long,
        global = true,
        visible_alias = "cacert",
        env = "QUORATE_TLS_CA",
        value_name = "FILE"
    )]
    tls_ca: Option<PathBuf>,

    /// This client's certificate, a PEM file, for servers that ask for one.
    #[arg(
        long,
        global = true,
        visible_alias = "cert",
        env = "QUORATE_TLS_CERT",
        value_name = "FILE"
    )]
    tls_cert: Option<PathBuf>,

    /// The private key of the certificate, a PEM file.
    #[arg(
        long,
        global = true,
        visible_alias = "key",
        env = "QUORATE_TLS_KEY",
        value_name = "FILE"
    )]
    tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// `None` for plain text.
    pub(super) fn open(&self) -> Result<Option<Tls>, Failure> {
        let own = match (self.tls_cert.clone(), self.tls_key.clone()) {
            (Some(cert), Some(key)) => Some(KeyPair { cert, key }),
            (None, None) => None,
            _ => {
                let both = "--tls-cert and --tls-key belong together: one of them is missing";
                return Err(Failure::usage(both.to_owned()));
            }
        };
        let Some(ca) = self.tls_ca.clone() else {
            return match own {
                Some(_) => Err(Failure::usage(
                    "--tls-ca is missing: the CA that the members' certificates come from"
                        .to_owned(),
                )),
                None => Ok(None),
            };
        };
        let tls = Tls::of_client(ca, own);
        Ok(Some(
            tls.map_err(|error| Failure::usage(error.to_string()))?,
        ))
    }
}

/// The members of a cluster, as they are reached.
#[derive(Clone)]
pub(super) struct Reached {
    pub(super) endpoints: Vec<String>,
    /// `None` for plain text.
    pub(super) tls: Option<Tls>,
}

impl ClientArgs {
    /// Reads the files that are named.
    pub(super) fn reached(&self) -> Result<Reached, Failure> {
        Ok(Reached {
            endpoints: self.endpoints.clone(),
            tls: self.tls.open()?,
        })
    }
}

pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number of seconds")?;
    match Duration::try_from_secs_f64(seconds) {
        Ok(duration) if !duration.is_zero() && seconds <= 86_400.0 => Ok(duration),
        _ => Err("more than 0 and at most a day".into()),
    }
}

/// The members that a service needs in order to answer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Needs {
    /// A leader that a majority follows.
    Leader,
    /// A majority of the members.
    Majority,
    /// Any member, or a certain one.
    Member,
}

/// The result of a request; if the cluster lacks what it needs, the error says so.
pub(super) async fn explained<T>(
    result: Result<T, Failure>,
    members: &Reached,
    needs: Needs,
) -> Result<T, Failure> {
    match result {
        Err(Failure::Client(error)) => {
            Err(Failure::Cluster(explanation(&error, members, needs).await))
        }
        other => other,
    }
}

/// Why a request came to no result: what the cluster lacks, or else what the members said.
pub(super) async fn explanation(error: &ClientError, members: &Reached, needs: Needs) -> String {
    let what = match error {
        ClientError::Unavailable { .. } => "",
        ClientError::Unknown { .. } => "the write may or may not take effect: ",
        ClientError::Ended(_) => "the stream has ended: ",
        _ => return error.to_string(),
    };
    let Ok(survey) = Survey::take(members, PATIENCE).await else {
        return error.to_string();
    };
    // Members take no writes before.
    if let Some(missing) = survey.not_founded() {
        return missing;
    }
    let lack = match needs {
        Needs::Leader => survey.verdict().err(),
        Needs::Majority => survey.too_few("majority"),
        Needs::Member => survey.too_few("member").filter(|_| survey.answering() == 0),
    };
    match (lack, survey.silent()) {
        (Some(lack), silent) if silent.is_empty() => format!("{what}{lack}"),
        (Some(lack), silent) => format!("{what}{lack} ({})", silent.join("; ")),
        (None, _) => error.to_string(),
    }
}

/// The single-threaded runtime of a client.
pub(super) fn runtime() -> Result<Runtime, Failure> {
    Runtime::with_threads(1)
}

/// The value that is meant: standard input if it is `-`. Of a value that is longer than `most` just so much is
/// read that it will be refused.
pub(super) fn value_of(text: String, most: usize) -> Result<Bytes, Failure> {
    if text != "-" {
        return Ok(text.into());
    }
    let mut value = Vec::new();
    io::stdin()
        .take(most as u64 + 1)
        .read_to_end(&mut value)
        .map_err(Failure::local("reading standard input"))?;
    Ok(value.into())
}

/// Prints a line of a result.
pub(super) fn print(line: &str) -> Result<(), Failure> {
    write(format!("{line}\n").as_bytes())
}

/// Writes bytes to standard output as they are.
pub(super) fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(Failure::local("writing to standard output"))
}

/// Bytes for people: as they are if they are text of one line, escaped otherwise.
pub(super) fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// Bytes for programs: a string if they are UTF-8, hexadecimal under a name that says so otherwise.
pub(super) fn insert(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => {
            let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
            object.insert(format!("{name}_hex"), digits.collect::<String>().into())
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_would_upset_a_terminal_are_escaped() {
        assert_eq!(text("grüß dich".as_bytes()), "grüß dich");
        assert_eq!(text(b"a\nb"), "a\\nb");
        assert_eq!(text(b"\x1b[2J"), "\\x1b[2J");
        assert_eq!(text(b"\xff"), "\\xff");
    }

    #[test]
    fn bytes_that_are_no_text_are_hexadecimal_in_json() {
        let mut object = Map::new();
        insert(&mut object, "key", b"k");
        insert(&mut object, "value", b"\xff\x00");
        let expected = serde_json::json!({ "key": "k", "value_hex": "ff00" });
        assert_eq!(Value::Object(object), expected);
    }

    #[test]
    fn a_time_is_more_than_nothing_and_at_most_a_day() {
        assert_eq!(parse_seconds("0.5"), Ok(Duration::from_millis(500)));
        for text in ["0", "-1", "nan", "1e9", "soon"] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }
}
