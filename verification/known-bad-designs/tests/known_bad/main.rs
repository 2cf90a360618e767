//! The checker must find the flaw of each known bad design.

mod designs;
mod election_without_zxids;
mod limited_retries;
mod local_read;
mod replication;
