//! The file that is being written, on the local disk: object stores take whole files only.
//!
//! In an archive that is partitioned by service, it consists of one Parquet file for each service. These parts begin and
//! end together, so that the queue is still cut at one place.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use flate2::Crc;
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedFileWriter;
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Limits, Span};

use super::layout::{Naming, service_value};
use super::rows::{Rows, Sealing};
use super::schema::{properties, schema};

/// Rows that are held in memory before they are written as a group, at most, for all parts together.
const GROUP_BYTES: u64 = 32 << 20;

/// A file ends early once it has this many parts, as each takes some memory.
const PARTS_MAX: usize = 1024;

/// Approximate ratio of the size in memory to the size in the file.
const COMPRESSION: u64 = 8;

/// No limits: these spans were already accepted.
const LIMITS: Limits = Limits {
    attributes: u32::MAX,
    nesting: 100,
};

const HOUR_MS: u64 = 3_600_000;

/// An unfinished file.
pub(crate) struct OpenFile {
    dir: PathBuf,
    naming: Naming,
    parts: Vec<Part>,
    /// The index of the part for each value of the service's partition.
    by_service: HashMap<String, usize>,
    /// The memory of the rows of all parts.
    buffered_bytes: u64,
    first_trace: Option<TraceId>,
    lacks_traces: bool,
    sealed_at_ms: u64,
    /// The batch of each record in it, in order.
    pub(crate) batches: Vec<u64>,
    /// Bytes of the queue that are in it.
    pub(crate) queue_bytes: u64,
    pub(crate) opened: Instant,
}

/// One Parquet file.
struct Part {
    spool: PathBuf,
    service: String,
    /// Created for the first row group.
    writer: Option<SerializedFileWriter<Spool>>,
    rows: Rows,
    buffered_bytes: u64,
    spans: u64,
}

/// A file that is opened for each write, so that many services do not use up the file descriptors. The Parquet writer
/// buffers small writes.
struct Spool {
    path: PathBuf,
    written: Crc,
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = File::options()
            .append(true)
            .open(&self.path)?
            .write(bytes)?;
        self.written.update(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A finished Parquet file, still on the local disk.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) spool: PathBuf,
    /// Where it belongs: partition and name.
    pub(crate) path: String,
    pub(crate) bytes: u64,
    /// The CRC-32 of the bytes that were written.
    pub(crate) checksum: u32,
    pub(crate) spans: u64,
    /// Whether traces of its batches have expired, which an earlier upload may have had.
    pub(crate) lacks_traces: bool,
}

impl OpenFile {
    /// An empty file. `sealed_at_ms` says in which hour's partition it goes.
    pub(crate) fn new(dir: &Path, naming: Naming, sealed_at_ms: u64) -> Self {
        OpenFile {
            dir: dir.to_owned(),
            naming,
            parts: Vec::new(),
            by_service: HashMap::new(),
            buffered_bytes: 0,
            first_trace: None,
            lacks_traces: false,
            sealed_at_ms,
            batches: Vec::new(),
            queue_bytes: 0,
            opened: Instant::now(),
        }
    }

    /// Adds a record of the queue.
    pub(crate) fn push(
        &mut self,
        batch: u64,
        sealing: Sealing,
        message: Bytes,
    ) -> Result<(), ParquetError> {
        self.batches.push(batch);
        self.queue_bytes += message.len() as u64;
        let Ok(spans) = Batch::scan(message, &LIMITS) else {
            // What was offered as a trace and is none has no spans.
            tracing::error!(
                batch,
                "a message in the queue of the archive cannot be read"
            );
            return Ok(());
        };
        let spans: Vec<Span<'_>> = spans.spans().collect();
        let is_by_service = self.naming.is_by_service;
        for run in spans.chunk_by(|one, next| !is_by_service || one.service == next.service) {
            self.first_trace.get_or_insert(run[0].trace_id);
            let at = self.part_of(run[0].service);
            self.buffered_bytes += self.parts[at].push(run, sealing);
        }
        while self.buffered_bytes > GROUP_BYTES
            && let Some(largest) = self.parts.iter_mut().max_by_key(|it| it.buffered_bytes)
        {
            self.buffered_bytes -= largest.buffered_bytes;
            largest.flush()?;
        }
        Ok(())
    }

    fn part_of(&mut self, service: &str) -> usize {
        let service = match self.naming.is_by_service {
            true => service_value(service),
            false => String::new(),
        };
        *self
            .by_service
            .entry(service)
            .or_insert_with_key(|service| {
                let at = self.parts.len();
                self.parts.push(Part {
                    spool: self.dir.join(format!("{at}.parquet")),
                    service: service.clone(),
                    writer: None,
                    rows: Rows::default(),
                    buffered_bytes: 0,
                    spans: 0,
                });
                at
            })
    }

    /// Adds a record whose spans are nowhere any more. The file keeps its name.
    pub(crate) fn push_empty(&mut self, batch: u64, trace: TraceId) {
        self.batches.push(batch);
        self.first_trace.get_or_insert(trace);
        self.lacks_traces = true;
    }

    /// The first batch in it.
    pub(crate) fn first_batch(&self) -> u64 {
        self.batches.first().copied().unwrap_or(0)
    }

    /// The last batch in it.
    pub(crate) fn last_batch(&self) -> u64 {
        self.batches.last().copied().unwrap_or(0)
    }

    /// Whether there are too many parts, or one would have about `max_bytes` if it ended here.
    pub(crate) fn is_full(&self, max_bytes: u64) -> bool {
        self.parts.len() >= PARTS_MAX || self.parts.iter().any(|part| part.bytes() >= max_bytes)
    }

    /// Whether what was sealed then belongs to the same partition.
    pub(crate) fn is_hour_of(&self, sealed_at_ms: u64) -> bool {
        self.sealed_at_ms / HOUR_MS == sealed_at_ms / HOUR_MS
    }

    /// Ends the parts, which are then complete on the local disk. Also returns the batch of each record.
    ///
    /// A name has the range of the queue's batches and the first trace, so a file that is made again gets the same one.
    pub(crate) fn finish(self) -> Result<(Vec<Finished>, Vec<u64>), ParquetError> {
        let trace = self.first_trace.map(|id| id.to_string());
        let (first, last) = (self.first_batch(), self.last_batch());
        let stem = format!("{first:010}-{last:010}-{}", trace.unwrap_or_default());
        let mut finished = Vec::new();
        for mut part in self.parts {
            part.flush()?;
            let spool = part
                .writer
                .map(SerializedFileWriter::into_inner)
                .transpose()?;
            finished.push(Finished {
                checksum: spool.map_or(0, |it| it.written.sum()),
                bytes: fs::metadata(&part.spool)?.len(),
                path: self.naming.path(self.sealed_at_ms, &part.service, &stem),
                spool: part.spool,
                spans: part.spans,
                lacks_traces: self.lacks_traces,
            });
        }
        Ok((finished, self.batches))
    }
}

impl Part {
    /// Adds spans, and returns the memory that they take.
    fn push(&mut self, spans: &[Span<'_>], sealing: Sealing) -> u64 {
        spans.iter().for_each(|span| self.rows.push(span, sealing));
        let before = std::mem::replace(&mut self.buffered_bytes, self.rows.bytes() as u64);
        self.buffered_bytes - before
    }

    /// Writes the rows in memory as a group.
    fn flush(&mut self) -> Result<(), ParquetError> {
        if self.rows.len() == 0 {
            return Ok(());
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => {
                File::create(&self.spool)?;
                let (path, written) = (self.spool.clone(), Crc::new());
                let (spool, properties) = (Spool { path, written }, Arc::new(properties()?));
                let writer = SerializedFileWriter::new(spool, schema()?, properties)?;
                self.writer.insert(writer)
            }
        };
        self.spans += self.rows.len() as u64;
        self.buffered_bytes = 0;
        // The buffers are given up, or each service would keep those of its largest group.
        std::mem::take(&mut self.rows).write(writer)
    }

    fn bytes(&self) -> u64 {
        let written = self.writer.as_ref().map_or(0, |it| it.bytes_written());
        written as u64 + self.buffered_bytes / COMPRESSION
    }
}
