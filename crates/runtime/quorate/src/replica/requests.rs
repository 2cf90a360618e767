//! The way of a command or a query from its caller to the protocol.
//!
//! A caller waits for as long as its member has a leader and keeps applying commands, and for five election timeouts without
//! such progress. A leader that is behind [queues](super::backlog) commands. Callers get `Busy` beyond `max_waiting` requests, and
//! if they would give up before their turn.
//!
//! Every request has an entry in one table, under its session and sequence or its number, and is answered only under that key. The
//! commands wait in a batch, which the driver takes whole. A queue in the order of the log could not replace the table: refusals,
//! reads, forwarded writes and retries are answered in another order.
//!
//! Only the member that was asked evaluates a query, so a slow query does not delay the leader. A follower asks the leader for
//! a read index, once for all queries that wait, and evaluates them when it has applied that index. A leader with a
//! user's own `Consensus` needs a query to confirm a read. The follower then sends it one of the waiting queries, or
//! writes an entry to the log if none fits into a message.
//!
//! A panic in a query is caught, because a query cannot change the state. The caller gets `QueryPanicked`. The model checker
//! does not catch the panic, and reports it.

pub(super) mod announce;
pub(super) mod anywhere;
pub(super) mod batches;
pub(super) mod leader;
pub(super) mod relay;
pub(super) mod reminders;
pub(super) mod retries;
pub(super) mod sessions;
pub(super) mod terms;
