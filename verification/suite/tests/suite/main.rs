//! Tests that cover every protocol in the table.

mod simulations;
mod table;
