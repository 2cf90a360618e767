//! Streams a range of any length from one clone of the map.

use super::{KvService, SNAPSHOT_TIMEOUT, invalid};
use crate::client::key_after;
use crate::proto::{RangeRequest, RangeResponse};
use crate::state::Query;
use crate::wire::bound;
use quorate_process::task;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::codegen::BoxStream;

impl KvService {
    /// See `Scan` in `kv.proto`.
    pub(super) async fn scan_range(
        &self,
        request: RangeRequest,
        any_member: bool,
    ) -> Result<BoxStream<RangeResponse>, Status> {
        let mut start = bound(request.start).map_err(invalid)?;
        let end = bound(request.end).map_err(invalid)?;
        let mut left = match request.limit {
            0 => usize::MAX,
            limit => limit as usize,
        };
        // A clone after this read reflects all writes that were answered before the call.
        let first = Query::Range {
            start: start.clone(),
            end: end.clone(),
            limit: 1,
        };
        self.read(first, any_member).await?;
        let cloned = self.replica.state().await;
        let (map, index) = cloned.map_err(|error| self.refusal(error))?;
        let revision = Some(map.revision_at(index));
        let (sender, pages) = mpsc::channel(1);
        task::spawn_for_request(async move {
            loop {
                let (items, more) = map.range(&start, &end, left);
                left -= items.len();
                let next = items.last().filter(|_| more && left > 0);
                let next = next.map(|last| key_after(&last.key));
                let items = items.into_iter().map(Into::into).collect();
                let page = RangeResponse {
                    items,
                    more,
                    revision,
                };
                sender.send_timeout(Some(page), SNAPSHOT_TIMEOUT).await?;
                match next {
                    Some(next) => start = next,
                    None => return sender.send_timeout(None, SNAPSHOT_TIMEOUT).await,
                }
            }
        });
        // Only the task's `None` ends the stream without an error, so no client takes a part of the range for all of it.
        let cut_off = Status::aborted(
            "the range is incomplete, because the member has stopped or the client has read nothing for a minute",
        );
        let pages = ReceiverStream::new(pages).map(|page| page.map(Ok));
        let pages = pages.chain(tokio_stream::once(Some(Err(cut_off))));
        Ok(Box::pin(pages.map_while(|page| page)))
    }
}
