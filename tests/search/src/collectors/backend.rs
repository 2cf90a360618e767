//! An OTLP backend over HTTP, which refuses every request that has one of certain traces.

use opentelemetry_proto::tonic::trace::v1::TracesData;
use parking_lot::Mutex;
use prost::Message;
use quorate_tests::spans::TraceNumber;
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

pub(super) const ADDRESS: &str = "10.0.0.254:4318";

/// The backend refuses the traces whose numbers are multiples of this.
const REFUSED_EVERY: TraceNumber = 8;

#[derive(Clone, Default)]
pub(super) struct Backend {
    accepted: Arc<Mutex<BTreeSet<TraceNumber>>>,
    hangs: Arc<AtomicBool>,
    accepts_all: Arc<AtomicBool>,
}

impl Backend {
    /// Serves until the run ends.
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind(ADDRESS).expect("a run has its own network");
        let backend = Backend::default();
        let shared = backend.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let backend = shared.clone();
                // Faults break connections, and the collector then opens a new one.
                thread::spawn(move || backend.serve(&stream));
            }
        });
        backend
    }

    pub(super) fn accepted(&self) -> BTreeSet<TraceNumber> {
        self.accepted.lock().clone()
    }

    pub(super) fn hang(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::Relaxed);
    }

    /// A refused trace waits for further traffic, which a node does not get during a check or while it leaves.
    pub(super) fn accept_all(&self, accepts_all: bool) {
        self.accepts_all.store(accepts_all, Ordering::Relaxed);
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let traces = traces_in(&read_body(&mut reader)?).expect("a request is OTLP");
            while self.hangs.load(Ordering::Relaxed) {
                thread::sleep(Duration::from_millis(200));
            }
            let accepts_all = self.accepts_all.load(Ordering::Relaxed);
            let status = if !accepts_all && traces.iter().copied().any(is_refused) {
                "400 Bad Request"
            } else {
                self.accepted.lock().extend(traces);
                "200 OK"
            };
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes())?;
        }
    }
}

pub(super) fn is_refused(trace: TraceNumber) -> bool {
    trace.is_multiple_of(REFUSED_EVERY)
}

fn read_body(reader: &mut BufReader<&TcpStream>) -> io::Result<Vec<u8>> {
    let (mut line, mut length) = (String::new(), None);
    while line != "\r\n" {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().ok();
        }
    }
    let mut body = vec![0; length.expect("a request has a length")];
    reader.read_exact(&mut body)?;
    Ok(body)
}

/// The traces in an OTLP message, unless it is invalid.
pub(super) fn traces_in(message: &[u8]) -> Option<BTreeSet<TraceNumber>> {
    let resources = TracesData::decode(message).ok()?.resource_spans;
    let scopes = resources.into_iter().flat_map(|it| it.scope_spans);
    let ids = scopes.flat_map(|it| it.spans).map(|span| span.trace_id);
    ids.map(|id| Some(TraceNumber::from_be_bytes(id.try_into().ok()?)))
        .collect()
}
