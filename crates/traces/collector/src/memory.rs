//! The memory budget of the process: one total, divided among open traces, requests, the cache and queries.
//!
//! The budget counts the data of each part, and estimates the copies that are made of it. These have limits of their own,
//! but are not in it:
//!
//! | memory | limit |
//! |---|---|
//! | what a connection has received before its request is read | 8 MiB for each of `intake.connections` over HTTP/2 |
//! | compiled regular expressions | 64 of 2 MiB for each query |
//! | unread responses over gRPC, except those of `GetTrace` | one response for each call |
//! | calls from other regions | 8 at once; usually 1 MiB each, and 68 MiB at most |
//! | an export | about 8 MiB for its queue, its requests in flight, and for an archive a row group of 32 MiB |
//! | copies between the nodes of a cluster | the windows and batches of each peer |
//! | data that the store has only in its journal | 128 MiB |
//! | data read from the store's files | 40 MiB |
//! | filters of tables from releases up to 0.5, until they are compacted | about 2 bytes for each trace |
//! | latency history | 8 192 operations |
//! | span metrics and the service graph | 10 000 operations and 5 000 edges, plus entries for overflow; 16 384 recent producer spans |
//!
//! A whole request stays in memory while any span refers to it. Spans that stay open for long are therefore copied out, a few
//! requests at a time, so that only those are in memory twice.
//!
//! `tests/overload/queries.py` runs three nodes in cgroups of 512 MiB each, under more spans and wide queries than they
//! accept. It fails if a node is killed.

use std::sync::OnceLock;

use bytesize::ByteSize;

use crate::config::Settings;

/// The part of the total that open traces get if nothing else is set: a quarter.
const SHARE: u64 = 4;

/// The memory that does not depend on the total: the program, the buffers of the store and the log, statistics, and
/// what the allocator keeps.
const FIXED_BYTES: u64 = 176 << 20;

/// The additional memory of a node: the revisions that it holds for other owners, and the buffers of its connections to them.
const NODE_BYTES: u64 = 32 << 20;

/// In a cluster, a request is in memory as it was received, as the parts for its owners, and on the way to their holders.
const CLUSTER_COPIES: u64 = 3;

/// Queries get this much even if the other parts leave less.
const QUERY_BYTES_MIN: u64 = 64 << 20;

/// The parts of the budget besides `assembly.memory`, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Unanswered requests with spans. Those with metrics and logs get a quarter of this in addition.
    pub requests: u64,
    /// The results that are kept for repeated metrics queries.
    pub cache: u64,
    /// All running queries, including this node's shares of the queries of other nodes.
    pub queries: u64,
}

impl Budget {
    pub fn new(config: &Settings, is_node: bool) -> Self {
        Budget::within(limit_bytes(), config, is_node)
    }

    /// The total is the limit of the process, or four times `assembly.memory` if that is less.
    pub fn within(limit: Option<u64>, config: &Settings, is_node: bool) -> Self {
        let open_traces = config.assembly.memory.as_u64();
        let total = open_traces
            .saturating_mul(SHARE)
            .min(limit.unwrap_or(u64::MAX));
        let (share, copies, fixed) = match is_node {
            true => (4, CLUSTER_COPIES, FIXED_BYTES + NODE_BYTES),
            false => (2, 1, FIXED_BYTES),
        };
        // The largest request must fit while it is decompressed.
        let intake = config.intake.fitted(&config.assembly);
        let largest = intake.message.as_u64() + intake.decompressed.as_u64();
        let requests = (open_traces / share)
            .max(largest)
            .min(intake.buffered.as_u64());
        let cache = open_traces / 16;
        let others = [fixed, open_traces, requests * copies, requests / 4, cache];
        let left = others.into_iter().fold(total, u64::saturating_sub);
        Budget {
            requests,
            cache,
            queries: left.max(QUERY_BYTES_MIN),
        }
    }
}

/// The container's limit, or else the memory of the machine.
fn limit_bytes() -> Option<u64> {
    static LIMIT: OnceLock<Option<u64>> = OnceLock::new();
    *LIMIT.get_or_init(quorate_process::memory::limit_bytes)
}

/// The default of `assembly.memory`: 64 MiB at least and 1 GiB at most.
pub(crate) fn for_open_traces() -> ByteSize {
    share_of(limit_bytes())
}

pub fn share_of(limit: Option<u64>) -> ByteSize {
    let share = limit.map_or(u64::MAX, |limit| limit / SHARE);
    ByteSize::b(share).clamp(ByteSize::mib(64), ByteSize::gib(1))
}
