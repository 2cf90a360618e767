//! The receiver's side of the transfer of an image.

use crate::events::Part;
use crate::store::{Number, Store};
use quorate_machine::NodeId;
use quorate_replicated::Index;
use quorate_stored::Notes;

/// The parts of one image that have arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Download {
    /// The source and the index of the image. A source has only one image for an index.
    id: Option<(NodeId, Index)>,
    list: Option<Vec<Number>>,
    notes: Option<Notes<Number>>,
}

impl Download {
    /// Discards the parts of any image but this one.
    pub(crate) fn select(&mut self, source: NodeId, index: Index) {
        let id = Some((source, index));
        if self.id != id {
            (self.id, self.list, self.notes) = (id, None, None);
        }
    }

    pub(crate) fn add(&mut self, part: Part) {
        match part {
            Part::List(list) => self.list = Some(list),
            Part::Notes(notes) => self.notes = Some(notes),
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.list.is_some() && self.notes.is_some()
    }

    pub(crate) fn into_image(self) -> Option<Store> {
        let (list, notes) = self.list.zip(self.notes)?;
        Some(Store { list, notes })
    }
}
