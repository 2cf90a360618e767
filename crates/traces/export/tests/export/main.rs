//! The archive of Parquet files, and forwarding to other collectors.

mod archive;
mod forward;
