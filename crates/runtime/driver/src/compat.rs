//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::Recorder;

impl Recorder {
    /// The former name of [`Recorder::compact`].
    #[deprecated(since = "0.3.0", note = "renamed to `compact`")]
    pub fn restate(&mut self) {
        self.compact();
    }
}
