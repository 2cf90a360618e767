//! Queries time servers over SNTP (RFC 4330, RFC 5905) and estimates the offset of this machine's clock.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_sntp::{Options, Server, survey};
//!
//! let servers: Vec<Server> = ["ntp1.example", "ntp2.example:1123", "[2001:db8::1]"]
//!     .map(str::parse)
//!     .into_iter()
//!     .collect::<Result<_, _>>()?;
//! let survey = survey(&servers, &Options::default()).await?;
//! if let Some(estimate) = survey.estimate {
//!     println!("behind by {} ns", estimate.offset_ns);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The arithmetic and the selection are [`quorate_clocks::offset`], which does no I/O; here are the packets
//! ([`packet`]), the sockets, and the timeouts.
//!
//! # Accepted responses
//!
//! - **Only responses to this request.** The request's transmit timestamp is a random number in place of the time (as
//!   draft-ietf-ntp-data-minimization recommends), and the response must repeat it. A host that cannot see the request
//!   cannot answer it, and this machine's time is not disclosed. Datagrams that do not repeat it are ignored: they must
//!   not block the real response.
//! - **Only synchronised servers.** A server that reports that it is not synchronised, or refuses service (a
//!   kiss-o'-death), is listed with its reason.
//! - **No single server, if there are several.** A majority decides, and an address has one vote, however many names it
//!   has.
//!
//! The time that an exchange took is read from the monotonic clock, so that a wall clock that is set meanwhile
//! does no harm.
//!
//! # Limits
//!
//! The numbers of servers, of addresses per server and of ignored datagrams are limited, and every wait has a timeout.
//!
//! # Why not a client from the registry
//!
//! `rsntp` panics where a machine's clock is before 1970, takes both of its readings from the wall clock, gives
//! up at the first datagram that is not the answer, and keeps the four timestamps and the server's own error to
//! itself; without those there are no bounds, and no vote. The packet is 48 bytes.

pub mod packet;
mod query;
mod server;
mod survey;

pub use query::{Answer, QueryError};
pub use server::{InvalidServer, Server};
pub use survey::{InvalidSurvey, Rejection, SERVERS_MAX, ServerResult, Survey, survey};

use std::time::Duration;

/// Options for querying time servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Timeout for the response of one address, and for resolving a name; an hour at most.
    pub timeout: Duration,
    /// Maximum error bound (distance) of a sample; samples above it have no vote.
    pub distance_max: Duration,
}

impl Default for Options {
    /// A timeout of two seconds, and a maximum distance of one second, as in RFC 5905 (MAXDIST).
    fn default() -> Self {
        Options {
            timeout: Duration::from_secs(2),
            distance_max: Duration::from_secs(1),
        }
    }
}
