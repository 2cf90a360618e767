//! Tests of single modules of the library.

mod authority;
mod config_file;
mod gaps;
mod lookups;
mod tokens;
mod tree;
