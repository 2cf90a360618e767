//! Administration of a cluster as a client: what `quorate cluster`, `quorate member` and `quorate backup` do.
//!
//! [`Survey`] asks all members for their status. [`MembershipChange`] adds and removes members, and first has those that
//! leave hand over the data that only they have. [`backup`] saves and restores the data of all replicated services.

#![warn(missing_docs)]

pub mod backup;
mod change;
mod founding;
mod hand_over;
mod survey;

pub use change::{ChangeError, MembershipChange, Progress};
pub use survey::{MemberStatus, STATUS_TIMEOUT, Survey};

/// The reason that a member gives among its stalled work if its transactions have not settled in the latest view. The
/// status shows it as a warning, as it shows the lost stores that cause it.
#[doc(hidden)]
pub const TRANSACTIONS_LACK_MAJORITY: &str = "transactions have not reached a majority since the last membership change, \
    and may not run: start all members. If that does not help, too many stores for transactions are lost, and only a \
    new cluster ends this";

use quorate_kv::{Credentials, Tls, Token};

/// The generated services, clients and messages of `records.proto` and `founding.proto`.
#[doc(hidden)]
#[allow(unreachable_pub, clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.records.v1");
    tonic::include_proto!("quorate.founding.v1");

    /// The definitions as an encoded `FileDescriptorSet`, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");

    /// The longest record.
    pub const RECORD_BYTES_MAX: usize = 4 << 20;

    /// The longest name of data that is saved as records.
    pub const NAME_BYTES_MAX: usize = 1 << 10;

    /// The longest message: a record, a name, and what protobuf adds.
    pub const MESSAGE_BYTES_MAX: usize = RECORD_BYTES_MAX + NAME_BYTES_MAX + 64;
}

/// The name under which members list their stores for transactions.
const TRANSACTIONS: &str = "transactions";

/// How to reach a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cluster {
    /// Client addresses of members. One that answers is enough, since it names the others.
    pub endpoints: Vec<String>,
    /// `None` for plain text.
    pub tls: Option<Tls>,
    /// For members with access rules.
    pub token: Option<Token>,
}

impl Cluster {
    /// Describes a cluster; makes no connection.
    pub fn new(endpoints: Vec<String>, tls: Option<Tls>) -> Self {
        Cluster {
            endpoints,
            tls,
            token: None,
        }
    }

    /// The TLS and the token for a client of this cluster.
    pub fn credentials(&self) -> Credentials {
        Credentials::new(self.tls.clone(), self.token.clone())
    }
}

/// Clients choose keys and values, so control characters are escaped before they reach a terminal.
fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}
