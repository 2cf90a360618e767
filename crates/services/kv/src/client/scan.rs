//! Reads a range of any length as of one revision.

use super::{Client, ClientError, Page, Stub, key_after, lost, read_request};
use crate::item::Item;
use crate::proto::{RangeRequest, RangeResponse};
use bytes::Bytes;
use quorate_client::silence;
use quorate_process::task::Boxed;
use std::collections::BTreeMap;
use tokio::time::timeout;
use tonic::{Code, Response, Streaming};

/// The pages of a range, all of one revision.
pub struct Scan {
    /// The whole range, if it is not streamed.
    whole: Option<Page>,
    stream: Option<Streaming<RangeResponse>>,
    client: Client,
}

impl Scan {
    /// The next page; `None` after the last one. The first page always exists, and may be empty. The last one has
    /// [`more`](Page::more) set if the limit has left out keys.
    ///
    /// # Errors
    ///
    /// [`ClientError::Ended`] if the member is lost, or if the caller has paused for more than a minute. Start a new scan then.
    pub async fn next(&mut self) -> Result<Option<Page>, ClientError> {
        let Some(stream) = &mut self.stream else {
            return Ok(self.whole.take());
        };
        let max_wait = self.client.inner.options.timeout;
        let page = timeout(max_wait, stream.message()).await;
        let page = page.map_err(|_| ClientError::Ended(silence(max_wait)))?;
        let page = page.map_err(|status| lost(&status))?.map(Page::from);
        Ok(page.inspect(|page| self.client.consistency.note_read(page.revision)))
    }
}

impl From<RangeResponse> for Page {
    fn from(response: RangeResponse) -> Self {
        Page {
            items: response.items.into_iter().map(Into::into).collect(),
            more: response.more,
            revision: response.revision,
        }
    }
}

/// Whether `items` are as many as `limit` allows. The limit 0 allows any number.
fn is_at_limit(items: usize, limit: u32) -> bool {
    limit > 0 && items >= limit as usize
}

impl Client {
    /// The items from `start` to before `end` as of one revision, however many they are. An empty `end` means to the last
    /// key, and the `limit` 0 means all items. A range that needs several pages is linearizable at every level.
    ///
    /// # Errors
    ///
    /// As [`Client::range`].
    pub async fn scan(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
        limit: u32,
    ) -> Result<Scan, ClientError> {
        let (start, end) = (start.into(), end.into());
        self.open_scan(RangeRequest { start, end, limit }).await
    }

    fn open_scan(&self, request: RangeRequest) -> Boxed<'_, Result<Scan, ClientError>> {
        Box::pin(async move {
            let (start, end) = (request.start.clone(), request.end.clone());
            let first = self.page(start, end, request.limit).await?;
            let (whole, stream) = if !first.more || is_at_limit(first.items.len(), request.limit) {
                (Some(first), None)
            } else if let Some(stream) = self.open_stream(&request).await? {
                (None, Some(stream))
            } else {
                (Some(self.join_pages(&request, first).await?), None)
            };
            Ok(Scan {
                whole,
                stream,
                client: self.clone(),
            })
        })
    }

    /// Returns `None` at a member of release 0.9, which lacks the method.
    async fn open_stream(
        &self,
        request: &RangeRequest,
    ) -> Result<Option<Streaming<RangeResponse>>, ClientError> {
        let open = |mut stub: Stub| {
            let request = read_request(request.clone(), self.any_member);
            async move {
                match stub.scan(request).await {
                    // Access rules deny an unknown method. The first page has shown that the client may read the range.
                    Err(it)
                        if matches!(it.code(), Code::Unimplemented | Code::PermissionDenied) =>
                    {
                        Ok(Response::new(None))
                    }
                    opened => opened.map(|response| response.map(Some)),
                }
            }
        };
        self.read(open).await
    }

    /// Reads the pages after `page`, and applies the changes that were made meanwhile. The result is the range at the revision
    /// of the last page.
    async fn join_pages(
        &self,
        request: &RangeRequest,
        mut page: Page,
    ) -> Result<Page, ClientError> {
        let (begun, mut items) = (page.revision, BTreeMap::new());
        let end = loop {
            let next = page.items.last().map(|last| key_after(&last.key));
            items.extend(page.items.drain(..).map(|it| (it.key.clone(), it)));
            match next.filter(|_| page.more) {
                None => break request.end.clone(),
                Some(next) if is_at_limit(items.len(), request.limit) => break next,
                Some(start) => {
                    let limit = request.limit.saturating_sub(items.len() as u32);
                    let end = request.end.clone();
                    page = self.read_page(RangeRequest { start, end, limit }).await?;
                }
            }
        };
        if begun != page.revision {
            let (start, all) = (request.start.clone(), request.end.clone());
            let mut watch = self.watch_from(start, all, begun).await?;
            while watch.revision() < page.revision {
                let event = timeout(self.inner.options.timeout, watch.step()).await;
                let event = event.map_err(|_| ClientError::Ended(UNCONFIRMED.to_owned()))??;
                let Some(event) = event else { continue };
                let (key, revision) = (event.key, event.revision);
                match event.value {
                    _ if Some(revision) > page.revision => break,
                    _ if !end.is_empty() && key >= end => None,
                    None => items.remove(&key),
                    Some(value) => items.insert(
                        key.clone(),
                        Item {
                            key,
                            value,
                            revision,
                        },
                    ),
                };
            }
        }
        page.items = items.into_values().collect();
        if request.limit > 0 && page.items.len() > request.limit as usize {
            page.items.truncate(request.limit as usize);
            page.more = true;
        }
        Ok(page)
    }
}

/// A watch reports no progress for an entry without a command, such as the one that opens a session.
const UNCONFIRMED: &str = "a member of release 0.9 has not confirmed that the pages of the range fit together: read it again";
