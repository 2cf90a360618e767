//! Deprecated items of release 0.2, kept so that existing programs compile.

use crate::{ConformError, MemberLogs};
use quorate_commit::{Commit, Work};
use quorate_driver::Divergence;
use quorate_transactions::critical_path;
use quorate_transport::Wire;
use quorate_views::Views;

pub use quorate_transactions::critical_path::{Hop, Path, TransactionPath};

/// The transactions that `members` have recorded, ordered by identifier.
///
/// # Errors
///
/// If a log cannot be read, or its replay diverges.
#[deprecated(
    since = "0.3.0",
    note = "moved to `quorate_transactions::critical_path`"
)]
pub fn transactions<W: Work + Wire>(
    members: &[MemberLogs<Views<Commit<W>>>],
) -> Result<Vec<TransactionPath>, ConformError> {
    let members = members.iter().map(|one| (&one.config, &one.logs[..]));
    critical_path::transactions(members).map_err(|error| match error {
        Divergence::Unreadable { file, error } => ConformError::Local {
            attempt: format!("reading {}", file.display()),
            source: error,
        },
        other => ConformError::Replay(other),
    })
}
