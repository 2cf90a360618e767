//! The calls `Range` and `RangeStream`.

use crate::layout::{Position, Version};
use crate::pb::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};
use crate::{Error, KeyRange, Result, Revision, View, header};
use bytes::Bytes;

pub fn validate(request: &RangeRequest) -> Result<()> {
    if request.key.is_empty() {
        return Err(Error::Invalid("key is not provided"));
    }
    let is_valid = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    match is_valid {
        true => Ok(()),
        false => Err(Error::Invalid("invalid sort option")),
    }
}

fn is_sorted_by_key(request: &RangeRequest) -> bool {
    request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend
}

fn has_filters(request: &RangeRequest) -> bool {
    let of_mod = [request.min_mod_revision, request.max_mod_revision];
    let of_create = [request.min_create_revision, request.max_create_revision];
    of_mod != [0, 0] || of_create != [0, 0]
}

fn passes_filters(request: &RangeRequest, version: Version) -> bool {
    let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    let (modified, created) = (version.position.revision, version.created);
    within(modified, request.min_mod_revision, request.max_mod_revision)
        && within(
            created,
            request.min_create_revision,
            request.max_create_revision,
        )
}

fn limit(request: &RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).ok();
    limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

impl View<'_> {
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse> {
        validate(request)?;
        if request.revision > 0 {
            self.check_revision(request.revision)?;
        }
        Ok(RangeResponse {
            header: header(self.summary.revision),
            ..self.range_before(request, self.now())?
        })
    }

    /// Answers `request` as if it had run just before `now`. The response has no header.
    pub(crate) fn range_before(
        &self,
        request: &RangeRequest,
        now: Position,
    ) -> Result<RangeResponse> {
        let position = match request.revision {
            ..=0 => now,
            revision => Position::after(revision),
        };
        let limit = limit(request);
        // With a sort target but no order, etcd sorts only the first keys.
        let is_unordered = request.sort_order() == SortOrder::None && !has_filters(request);
        let candidates = match is_sorted_by_key(request) || is_unordered {
            _ if request.count_only => 0,
            true => limit.saturating_add(1),
            false => usize::MAX,
        };
        let (mut found, mut count) = (Vec::new(), 0);
        let range = KeyRange::new(&request.key, &request.range_end);
        self.each_latest(&range, position, |key, latest| {
            if found.len() == candidates {
                count += i64::from(self.existed(key, latest, position)?);
            } else if let Some(version) = self.rewind(key, latest, position)? {
                count += 1;
                if passes_filters(request, version) {
                    found.push((version, Bytes::copy_from_slice(key)));
                }
            }
            Ok(true)
        })?;

        let more = found.len() > limit;
        self.sort(request, &mut found)?;
        let kvs = found.into_iter().take(limit);
        let kvs = kvs.map(|(version, key)| self.item(request, version, key));
        Ok(RangeResponse {
            header: None,
            kvs: kvs.collect::<Result<_>>()?,
            more,
            count,
        })
    }

    /// Sorts keys that are in ascending order. Equal ones keep that order.
    fn sort(&self, request: &RangeRequest, found: &mut Vec<(Version, Bytes)>) -> Result<()> {
        if is_sorted_by_key(request) {
            return Ok(());
        }
        let rank = |(version, key): (Version, Bytes)| {
            let rank = match request.sort_target() {
                SortTarget::Key => (0, key.clone()),
                SortTarget::Version => (version.puts, Bytes::new()),
                SortTarget::Create => (version.created, Bytes::new()),
                SortTarget::Mod => (version.position.revision, Bytes::new()),
                SortTarget::Value => (0, self.load(version)?.value),
            };
            Ok((rank, (version, key)))
        };
        let mut ranked = found.drain(..).map(rank).collect::<Result<Vec<_>>>()?;
        ranked.sort_by(|(a, _), (b, _)| match request.sort_order() {
            SortOrder::Descend => b.cmp(a),
            _ => a.cmp(b),
        });
        found.extend(ranked.into_iter().map(|(_, item)| item));
        Ok(())
    }

    fn item(&self, request: &RangeRequest, version: Version, key: Bytes) -> Result<KeyValue> {
        if !request.keys_only {
            return self.load(version);
        }
        // etcd omits the lease whenever it has not read the value.
        let has_lease = request.sort_target() == SortTarget::Value;
        Ok(KeyValue {
            key,
            create_revision: version.created,
            mod_revision: version.position.revision,
            version: version.puts,
            value: Bytes::new(),
            lease: if has_lease { version.lease } else { 0 },
        })
    }
}

/// A `RangeStream` in progress. All its chunks show one revision, although each is read from a later view.
#[derive(Debug)]
pub struct Listing {
    /// Its key is the first one of the next chunk.
    request: RangeRequest,
    header_revision: Revision,
    sent: usize,
}

impl Listing {
    /// Checks the rules that do not depend on the state.
    pub fn validate(request: &RangeRequest) -> Result<()> {
        validate(request)?;
        if !is_sorted_by_key(request) && request.sort_order() != SortOrder::None {
            let why = "RangeStream does not support custom sort orders";
            return Err(Error::Unsupported(why));
        }
        if has_filters(request) {
            let why = "RangeStream does not support revision filters";
            return Err(Error::Unsupported(why));
        }
        Ok(())
    }

    pub fn new(view: &View<'_>, mut request: RangeRequest) -> Result<Self> {
        Listing::validate(&request)?;
        if request.revision <= 0 {
            request.revision = view.summary.revision;
        }
        view.check_revision(request.revision)?;
        Ok(Listing {
            request,
            header_revision: view.summary.revision,
            sent: 0,
        })
    }

    /// The revision that is listed.
    pub fn revision(&self) -> Revision {
        self.request.revision
    }

    /// Reads about `bytes_max` of keys and values. Only the last chunk has a header, a count and `more`.
    pub fn next_chunk(&mut self, view: &View<'_>, bytes_max: usize) -> Result<RangeResponse> {
        let request = &self.request;
        // etcd sorts each chunk by a target that has no order. Only a single chunk gives the answer of `Range`.
        if !is_sorted_by_key(request) {
            let all = view.range_before(request, view.now())?;
            return Ok(RangeResponse {
                header: header(self.header_revision),
                ..all
            });
        }
        let wanted = match request.count_only {
            true => 0,
            false => limit(request) - self.sent,
        };
        let (mut kvs, mut bytes, mut beyond_limit, mut next) = (Vec::new(), 0, 0, None);
        let range = KeyRange::new(&request.key, &request.range_end);
        let position = Position::after(request.revision);
        view.each_latest(&range, position, |key, latest| {
            if kvs.len() == wanted {
                beyond_limit += i64::from(view.existed(key, latest, position)?);
            } else if let Some(version) = view.rewind(key, latest, position)? {
                let key = Bytes::copy_from_slice(key);
                if bytes >= bytes_max {
                    next = Some(key);
                } else {
                    bytes += version.size_bytes as usize;
                    kvs.push(view.item(request, version, key)?);
                }
            }
            Ok(next.is_none())
        })?;
        self.sent += kvs.len();
        let mut chunk = RangeResponse {
            kvs,
            ..RangeResponse::default()
        };
        match next {
            Some(key) => self.request.key = key,
            None => {
                chunk.header = header(self.header_revision);
                chunk.count = self.sent as i64 + beyond_limit;
                chunk.more = beyond_limit > 0 && !self.request.count_only;
            }
        }
        Ok(chunk)
    }
}
