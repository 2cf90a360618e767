//! Distinguishes a slow name server from a member that does not answer.
//!
//! A resolver waits five seconds before it asks its second server, which is longer than a survey waits. A connection does not
//! report how far it has come, so the name is looked up a second time beside it.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::Instant;

use super::Survey;

/// Why a member has not answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NoAnswer {
    pub(super) why: String,
    pub(super) is_lookup_slow: bool,
}

impl From<String> for NoAnswer {
    fn from(why: String) -> Self {
        NoAnswer {
            why,
            is_lookup_slow: false,
        }
    }
}

/// Awaits the `answer` of the member at `address`. If that fails after `max_wait`, and the address has not been resolved
/// either, the error says so.
pub(super) async fn naming_slow_lookup<T>(
    address: &str,
    max_wait: Duration,
    answer: impl Future<Output = Result<T, String>>,
) -> Result<T, NoAnswer> {
    if address.parse::<SocketAddr>().is_ok() {
        return Ok(answer.await?);
    }
    let lookup = async { drop(lookup_host(address).await) };
    race(address, max_wait, lookup, answer).await
}

async fn race<T>(
    address: &str,
    max_wait: Duration,
    lookup: impl Future<Output = ()>,
    answer: impl Future<Output = Result<T, String>>,
) -> Result<T, NoAnswer> {
    let (mut answer, started) = (std::pin::pin!(answer), Instant::now());
    let answered_first = tokio::select! {
        biased;
        () = lookup => return Ok(answer.await?),
        answer = &mut answer => answer,
    };
    answered_first.map_err(|why| match started.elapsed() >= max_wait {
        true => {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let why = format!(
                "the lookup of the name {host} has taken more than {max_wait:?}: check the name servers"
            );
            NoAnswer { why, is_lookup_slow: true }
        }
        false => why.into(),
    })
}

impl Survey {
    /// The reason of the first address that could not be resolved in time.
    pub(super) fn slow_lookup(&self) -> Option<&str> {
        let slow = self.members.iter().find(|member| member.is_lookup_slow)?;
        slow.answer.as_ref().err().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::MemberStatus;
    use std::future::{pending, ready};

    const MAX_WAIT: Duration = Duration::from_millis(2);

    #[tokio::test]
    async fn a_timeout_is_blamed_on_the_lookup_only_while_that_runs() {
        let times_out = || async {
            tokio::time::sleep(MAX_WAIT).await;
            Err::<(), _>("timeout".to_owned())
        };
        let resolved = race("db:7201", MAX_WAIT, ready(()), times_out()).await;
        assert_eq!(resolved, Err("timeout".to_owned().into()));
        let refuses = ready(Err::<(), _>("refused".to_owned()));
        let refused = race("db:7201", Duration::MAX, pending(), refuses).await;
        assert_eq!(refused, Err("refused".to_owned().into()));

        let slow = race("db:7201", MAX_WAIT, pending(), times_out()).await;
        let slow = slow.unwrap_err();
        let mut survey = Survey::default();
        survey.members.push(MemberStatus {
            address: "db:7201".to_owned(),
            id: None,
            answer: Err(slow.why),
            is_lookup_slow: slow.is_lookup_slow,
            details: Default::default(),
            clock_offset_ms: None,
        });
        assert_eq!(
            survey.verdict().unwrap_err(),
            "no member answers: the lookup of the name db has taken more than 2ms: check the name servers"
        );
    }
}
