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
//!
//! A store that is ahead of its own member's log is harmless, because it holds only committed commands.
//!
//! A restore copies a marker without passing the filter of the third rule, and a store can be lost while its log survives. A
//! member whose store is behind its own marker therefore drops all messages of the protocol until it has an image. To the
//! others it is still down.
//!
//! A store that is damaged or differs from the majority is *discarded*: the applier forgets its notes, and treats it like a
//! lost store. The image must reach the old index, because the commands up to there have left the queue. The discarding is not
//! durable: after a restart the fault is found again, or was not real.
//!
//! `verification/protocols/stored` checks the applier together with the production protocols.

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
