//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::WriteOptions;

/// The former name of [`WriteOptions`].
#[deprecated(since = "0.3.0", note = "renamed to `WriteOptions`")]
pub type Terms = WriteOptions;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_text_of_write_options_is_that_of_stored_counterexamples() {
        let text = format!("{:?}", WriteOptions::default());
        assert_eq!(text, "Terms { guard: None, lease: None }");
    }
}
