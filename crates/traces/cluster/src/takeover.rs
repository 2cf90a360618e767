//! Reading a closed ledger from a fenced holder, and appending its entries to a ledger of this node.

use crate::call::{PAGE_BYTES, Request};
use crate::peers::CallError;
use crate::route::select;
use crate::{Origin, Shared, Writer, blocking, slot_of};
use bytes::Bytes;
use quorate_ledger::{Command, Excerpt, Kind, Position, Slot};
use quorate_trace::wire::{Batch, Limits};
use quorate_trace_store::{decode_fragments, encode_fragments};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause while the collector has no memory for replayed spans.
const MEMORY_PAUSE: Duration = Duration::from_millis(20);

/// A page ends after reading this much, even if little of it was wanted.
const READ_BYTES_MAX: usize = 16 * PAGE_BYTES;

impl Shared {
    /// Copies an excerpt, and tells the machine how that ended.
    pub(crate) async fn take_over(self: &Arc<Self>, writer: &Arc<Writer>, excerpt: Excerpt) {
        let ledger = writer.ledger();
        let span = self.begin_span(ledger, "read", Some(excerpt.source));
        let copied = self.copy(writer, excerpt).await;
        self.end_span(span);
        self.engine.command(match copied {
            Ok(()) => Command::ReadDone { ledger },
            Err(error) => {
                let (source, holder) = (excerpt.source, excerpt.holder.0);
                tracing::warn!(?ledger, ?source, holder, %error, "cannot read a closed ledger; trying again");
                Command::ReadFailed { ledger }
            }
        });
    }

    async fn copy(
        self: &Arc<Self>,
        writer: &Arc<Writer>,
        excerpt: Excerpt,
    ) -> Result<(), CallError> {
        let mut after = excerpt.after;
        while after < excerpt.last {
            let entries;
            (after, entries) = self.read_from_any(excerpt, after).await?;
            if excerpt.kind.has_revisions() {
                for entry in entries {
                    let fragments = decode_fragments(entry.clone()).map_err(CallError::new)?;
                    let appended = writer.append_revisions(Kind::Adopted, fragments.into(), entry);
                    appended.await.map_err(CallError::new)?;
                }
            } else if !entries.is_empty() {
                // OTLP messages one after the other are one message.
                self.replay(writer, entries.concat().into()).await?;
            }
        }
        Ok(())
    }

    /// Reads a page from the fenced holder. If that answers with an error, its entry may be damaged, and the same entry is read
    /// from another holder: a ledger has one writer, so all copies of an entry are equal.
    async fn read_from_any(
        self: &Arc<Self>,
        excerpt: Excerpt,
        after: Position,
    ) -> Result<(Position, Vec<Bytes>), CallError> {
        let page = self.read_from(excerpt, after).await;
        let table = self.table();
        let source = table.view().ledgers.get(&excerpt.source);
        let holders = source.iter().flat_map(|ledger| &ledger.holders);
        let is_damaged = page.is_err() && self.monitor.is_reachable(excerpt.holder);
        for holder in holders.filter(|it| is_damaged && **it != excerpt.holder) {
            let mut entry = excerpt;
            (entry.holder, entry.last) = (*holder, after.next());
            if self.monitor.is_reachable(*holder)
                && let Ok(page) = self.read_from(entry, after).await
            {
                return Ok(page);
            }
        }
        page
    }

    async fn read_from(
        self: &Arc<Self>,
        excerpt: Excerpt,
        after: Position,
    ) -> Result<(Position, Vec<Bytes>), CallError> {
        if excerpt.holder == self.id {
            let own = Arc::clone(self);
            return blocking(move || own.read_page(&excerpt, after)).await;
        }
        let request = Request::Read { excerpt, after };
        self.peers.call(excerpt.holder, &request, Vec::new()).await
    }

    /// Appends spans as if a client had sent them. The sealers free memory meanwhile, by eviction if they must.
    async fn replay(&self, writer: &Arc<Writer>, spans: Bytes) -> Result<(), CallError> {
        loop {
            let batch = Batch::scan(spans.clone(), &Limits::NONE).map_err(CallError::new)?;
            match self.collector.accept(writer, batch, Origin::Ledger).await {
                Ok(()) => return Ok(()),
                Err(_) => sleep(MEMORY_PAUSE).await,
            }
        }
    }

    /// Reads entries of an excerpt that follow `after`. Returns the last position read, and the wanted parts; blocks.
    pub(crate) fn read_page(
        &self,
        excerpt: &Excerpt,
        mut after: Position,
    ) -> Result<(Position, Vec<Bytes>), CallError> {
        let (mut parts, mut wanted_bytes, mut read_bytes) = (Vec::new(), 0, 0);
        let first = after.next();
        while after < excerpt.last && wanted_bytes < PAGE_BYTES && read_bytes < READ_BYTES_MAX {
            after = after.next();
            let location = self.engine.locate(excerpt.source, after);
            let location = location.ok_or_else(|| CallError::new("the entries are released"))?;
            if location.kind.has_revisions() != excerpt.kind.has_revisions() {
                continue;
            }
            let entry = match location.read(self.engine.log()) {
                // The next page begins with the damaged entry.
                Err(_) if after > first => return Ok((after.previous(), parts)),
                entry => entry.map_err(CallError::new)?,
            };
            read_bytes += entry.len();
            if let Some(part) = wanted_part(excerpt, entry)? {
                wanted_bytes += part.len();
                parts.push(part);
            }
        }
        Ok((after, parts))
    }
}

/// The spans or revisions of an entry that belong to the excerpt's slots. Revisions are returned in the plain form, which
/// every release reads.
fn wanted_part(excerpt: &Excerpt, entry: Bytes) -> Result<Option<Bytes>, CallError> {
    if excerpt.kind.has_revisions() {
        let mut fragments = decode_fragments(entry).map_err(CallError::new)?;
        fragments.retain(|fragment| excerpt.slots.contains(slot_of(fragment.trace_id)));
        return Ok((!fragments.is_empty()).then(|| encode_fragments(&fragments)));
    }
    let batch = Batch::scan(entry, &Limits::NONE).map_err(CallError::new)?;
    let slots: Vec<Slot> = batch.trace_ids().map(slot_of).collect();
    Ok(select(&batch, &slots, excerpt.slots))
}
