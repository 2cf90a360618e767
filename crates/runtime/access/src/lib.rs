//! Access control for members and the collector.
//!
//! A rules file lists clients, how each is recognised, and its rights. [`Access`] holds the rules in force and follows
//! the file. A [`Policy`] says which right each method or route needs, and refuses all others.
//!
//! ```text
//! rules file ─► Access ─┐
//!                       ├─► Caller ─► Caller::require(Right) ─► the service, or a refusal that is logged and counted
//! token, certificate ───┘                    ▲
//!                                  Policy: path ─► Rule
//! ```

#![warn(missing_docs)]

mod access;
mod caller;
mod identity;
mod inventory;
mod policy;
mod revocation;
mod right;
mod rules;
mod secret_toml;

pub use access::Access;
pub use caller::{Caller, Denied};
pub use identity::CertificateNames;
pub use policy::{Policy, Rule};
pub use right::Right;
pub use rules::RulesError;
pub use secret_toml::parse_secret_toml;
