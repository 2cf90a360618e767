//! Command-line options that several commands have.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::{Credentials, KeyPair, Tls, Token};

use crate::Failure;

/// The variable that holds a token. It has no flag, because other users can read a process's arguments.
const TOKEN_VARIABLE: &str = "QUORATE_AUTH_TOKEN";

/// The TLS and the token of a client.
#[derive(Debug, Default, Args)]
pub struct TlsArgs {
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

    /// A file with this client's bearer token, for servers with access rules. Without a file, the token is taken from
    /// QUORATE_AUTH_TOKEN.
    #[arg(
        long,
        global = true,
        env = "QUORATE_AUTH_TOKEN_FILE",
        value_name = "FILE"
    )]
    auth_token_file: Option<PathBuf>,
}

impl TlsArgs {
    /// Reads the files that are named.
    pub fn credentials(&self) -> Result<Credentials, Failure> {
        Ok(Credentials::new(self.open()?, self.token()?))
    }

    /// `None` if neither a file nor the variable gives a token.
    pub fn token(&self) -> Result<Option<Token>, Failure> {
        let variable = std::env::var_os(TOKEN_VARIABLE).filter(|value| !value.is_empty());
        let (source, token) = match (&self.auth_token_file, variable) {
            (Some(file), _) => ("--auth-token-file", Token::follow(file)),
            (None, Some(value)) => (TOKEN_VARIABLE, Token::new(&value.to_string_lossy())),
            (None, None) => return Ok(None),
        };
        let token = token.map_err(|error| Failure::usage(format!("{source}: {error}")))?;
        Ok(Some(token))
    }

    /// `None` for plain text.
    pub fn open(&self) -> Result<Option<Tls>, Failure> {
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

/// Parses a timeout or a time to live: a number of seconds, or a duration with units.
pub fn parse_seconds(text: &str) -> Result<Duration, String> {
    let duration = quorate_process::duration::parse_or_seconds(text);
    match duration.map_err(|error| format!("{error}, or a number of seconds"))? {
        duration if duration.is_zero() || duration > Duration::from_secs(86_400) => {
            Err("more than 0 and at most a day".into())
        }
        duration => Ok(duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_positive_and_at_most_a_day() {
        assert_eq!(parse_seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_seconds("1h30m"), Ok(Duration::from_secs(5400)));
        for text in ["0", "-1", "nan", "1e9", "2d", "soon"] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }
}
