//! The comparison with specifications, on small examples.

mod toy;
mod values;
