//! The model's senders: the spans that they offer to assembly, and the answers.

use super::AssemblyModel;
use quorate_assembly::machine::Offered;

/// The state of the senders: offered spans and received answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Senders {
    /// Times that each span was offered.
    pub(super) offered: Vec<u8>,
    /// Times that each span was acknowledged.
    pub(super) accepted: Vec<u8>,
    /// Evictions asked for.
    pub(super) evictions: u8,
}

impl AssemblyModel {
    /// The spans whose senders were told that they are accepted.
    pub(super) fn accepted(&self, senders: &Senders) -> impl Iterator<Item = &Offered> {
        let told = self.spans.iter().zip(&senders.accepted);
        told.filter(|(_, times)| **times > 0).map(|(span, _)| span)
    }

    pub(super) fn position(&self, offered: &Offered) -> Option<usize> {
        self.spans.iter().position(|span| span == offered)
    }
}
