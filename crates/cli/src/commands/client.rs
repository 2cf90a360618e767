//! Code shared by the client commands: endpoints and timeouts, and explanations of failed requests.

use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_admin::{Cluster, STATUS_TIMEOUT, Survey};
use quorate_client::ClientError;
use quorate_tool_support::{Failure, TlsArgs, parse_seconds};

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

    /// The timeout of a request, including all retries, in seconds or with a unit, such as 500ms or 2m.
    #[arg(long, global = true, default_value = "10", value_parser = parse_seconds)]
    pub(super) timeout: Duration,

    /// Print JSON, one value per line. Bytes that are not UTF-8 are in hexadecimal, under a name that ends in `_hex`.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

impl ClientArgs {
    /// Reads the files that are named.
    pub(super) fn cluster(&self) -> Result<Cluster, Failure> {
        let mut cluster = Cluster::new(self.endpoints.clone(), self.tls.open()?);
        cluster.token = self.tls.token()?;
        Ok(cluster)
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
    members: &Cluster,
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
pub(super) async fn explanation(error: &ClientError, members: &Cluster, needs: Needs) -> String {
    let what = match error {
        ClientError::Unavailable { .. } => "",
        ClientError::Unknown { .. } => "the write may or may not take effect: ",
        ClientError::Ended(_) => "the stream has ended: ",
        _ => return error.to_string(),
    };
    let Ok(survey) = Survey::take(members, STATUS_TIMEOUT).await else {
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
