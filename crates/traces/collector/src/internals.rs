//! Private items for this package's tests, which are all in `tests` so that the library is compiled only once.

pub use crate::cluster::shares::{Merge, Plan, Share, served};
pub use crate::compact::count_to_move;
pub use crate::disk::{DiskSpace, Usage, problems};
pub use crate::mask::Rules;
pub use crate::memory::{Budget, share_of};
pub use crate::pace::Pace;
pub use crate::pipeline::{Parts, Pipeline, admission_bytes};
pub use crate::positions::Positions;
pub use crate::region::call::{digest, fingerprint};
pub use crate::relay::Relays;
pub use crate::seal::round;
pub use crate::telemetry::{Tracer, unix_nanos};
pub use crate::tenants::Tenants;
pub use crate::waits::Waits;
