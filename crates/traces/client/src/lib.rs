//! Reads traces from files and from a running collector, as `quorate trace` does.

mod cluster;
mod collector;
mod file;
mod regions;
pub mod report;

pub use cluster::{activity, describe_cluster};
pub use collector::{Collector, Found, connect};
pub use file::{FORMATS, TraceFile, parse_file};
pub use regions::{RegionLink, RegionNode, Regions};

/// Why traces cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file has none of the known formats, or is damaged.
    #[error("{0}")]
    Format(String),
    /// The text is not the address of a collector.
    #[error("{0}: an address such as http://127.0.0.1:16686 is needed")]
    Address(String),
    /// The address begins with `https://`, and no CA was given.
    #[error("an https:// address needs the CA that the collector's certificate comes from")]
    MissingCa,
    /// The collector refused the request as invalid. The message is the collector's, and is not sanitised.
    #[error("{0}")]
    Invalid(String),
    /// The collector's access rules refused the request. The message is the collector's, and is not sanitised.
    #[error("{0}")]
    Denied(String),
    /// The collector cannot be reached, has failed, or is another program. The reason is not sanitised.
    #[error("{0}")]
    Unavailable(String),
}
