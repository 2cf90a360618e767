//! Private items for this package's tests, which are all in `tests` so that the library is compiled only once.

pub use crate::cadence::{BEAT, Cadence, IDLE_AFTER, IDLE_BEAT};
pub use crate::call::Joined;
pub use crate::checked::{read, write};
pub use crate::commits::{Commits, LARGE_BYTES, REVISIONS_DELAY, SPANS_DELAY};
pub use crate::directory::{Identity, MARKED};
pub use crate::epochs::Epochs;
pub use crate::failures::Failures;
pub use crate::impairment::{Suspensions, ends_to_leave_out};
pub use crate::journal::{Journal, PART_BYTES};
pub use crate::recover::clean_up_logs;
