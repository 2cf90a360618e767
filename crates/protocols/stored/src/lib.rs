//! The decisions of a replicated state machine on disk: when to apply, cut the log and accept a snapshot.
//!
//! The consensus protocol runs unchanged, with [`Ordered`] as its state machine. That state is one number, so the
//! protocol only orders commands and removes duplicates, and its snapshot is a small *marker*. An [`Applier`] follows the
//! protocol's outputs and says what the application's *store* must do next. A copy of a store is an *image*.
//!
//! ```text
//! messages ──► Applier::admits ──► consensus ──► Applier::observe ──► Applier::work ──► store
//!                     ▲                ▲                                                  │
//!                     │        Applier::commands                                          │
//!                     └────────────────┴──────────────── applied, synced, imported ◄──────┘
//! ```
//!
//! The store becomes durable independently of the log. Three rules keep the two consistent:
//!
//! 1. **A command is applied once.** The store writes its [`Notes`] in the transaction of each batch, and commands up to
//!    the index in the notes are skipped.
//! 2. **The store is durable before the log is cut.** A marker is saved only after a sync that has reached it.
//! 3. **The image comes before the marker.** A leader's marker is dropped, like a lost message, until the store has
//!    durably reached it. Otherwise a member without the data would acknowledge it and count for a majority.

#![warn(missing_docs)]

mod applier;
mod cut;
pub mod invariants;
mod notes;
mod ordered;
#[doc(hidden)]
pub mod origin;
#[doc(hidden)]
pub mod rejection;

pub use applier::{Applier, Batch, Committed, Limits, Work};
pub use notes::{Answer, Notes, Update};
pub use ordered::{Measured, Ordered};
