//! A link with a limited rate, made of TCP proxies on loopback.
//!
//! The kernel buffers megabytes on both sides of a proxy, so the link has a long queue, as a congested router has.

use crate::cluster::Cluster;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The most that passes at once.
const PACKET_BYTES: usize = 4 << 10;

/// The time that a proxy may make up for when its thread was scheduled late.
const BURST: Duration = Duration::from_millis(50);

/// A link that all its proxies and their connections share. Each direction has the full rate. The proxies stop
/// accepting connections when this is dropped.
#[derive(Default)]
pub struct Throttle {
    link: Arc<Link>,
    proxies: Vec<SocketAddr>,
}

#[derive(Default)]
struct Link {
    /// Zero for no limit.
    bits_per_second: AtomicU64,
    delay_ms: AtomicU64,
    bytes: AtomicU64,
    /// When the bytes that each direction has taken will have passed.
    free_at: [Mutex<Option<Instant>>; 2],
    closed: AtomicBool,
    is_cut: AtomicBool,
}

impl Throttle {
    /// Starts a proxy for `target`, and returns its address.
    pub fn proxy(&mut self, target: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a listener has an address");
        self.proxies.push(address);
        let (link, target) = (self.link.clone(), target.to_owned());
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                if link.closed.load(SeqCst) {
                    return;
                }
                // A target that is down shows as a connection that ends at once.
                if let Ok(far) = TcpStream::connect(&target) {
                    link.join(near, far);
                }
            }
        });
        address.to_string()
    }

    /// A link for each pair of members, in the order 1-2, 1-3, 2-3. Call it before the members start.
    pub fn between_members(cluster: &Cluster) -> [Throttle; 3] {
        [(1, 2), (1, 3), (2, 3)].map(|(one, other)| {
            let mut link = Throttle::default();
            for (near, far) in [(one, other), (other, one)] {
                let address = cluster.peer_address(far);
                let proxy = format!("\"{}\"", link.proxy(address));
                let config = std::fs::read_to_string(cluster.config(near));
                let config = config.expect("a member has a configuration");
                cluster.write_config(near, |_| config.replace(&format!("\"{address}\""), &proxy));
            }
            link
        })
    }

    /// Limits the rate from now on.
    pub fn limit(&self, kbit_per_second: u64) {
        self.link
            .bits_per_second
            .store(kbit_per_second * 1000, SeqCst);
    }

    /// Holds each packet back for `delay` from now on. A connection has only one packet in flight in each direction.
    pub fn delay(&self, delay: Duration) {
        self.link.delay_ms.store(delay.as_millis() as u64, SeqCst);
    }

    /// Ends every connection that has something to send from now on, or lets data pass again.
    pub fn cut(&self, is_cut: bool) {
        self.link.is_cut.store(is_cut, SeqCst);
    }

    /// The bytes that have passed in both directions.
    pub fn bytes(&self) -> u64 {
        self.link.bytes.load(SeqCst)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.link.closed.store(true, SeqCst);
        for proxy in &self.proxies {
            // The connection only wakes the thread that accepts.
            let _ = TcpStream::connect(proxy);
        }
    }
}

impl Link {
    fn join(self: &Arc<Self>, near: TcpStream, far: TcpStream) {
        let ends = Arc::new([near, far]);
        for direction in 0..2 {
            let (link, ends) = (self.clone(), ends.clone());
            thread::spawn(move || {
                // An error means that one side has gone, and then the other is disconnected as well.
                let _ = link.copy(direction, &ends[direction], &ends[1 - direction]);
                for end in &*ends {
                    let _ = end.shutdown(Shutdown::Both);
                }
            });
        }
    }

    fn copy(
        &self,
        direction: usize,
        mut from: &TcpStream,
        mut to: &TcpStream,
    ) -> std::io::Result<()> {
        to.set_nodelay(true)?;
        let mut packet = [0; PACKET_BYTES];
        while let bytes @ 1.. = from.read(&mut packet)? {
            if self.is_cut.load(SeqCst) {
                break;
            }
            let delay = Duration::from_millis(self.delay_ms.load(SeqCst));
            thread::sleep(delay + self.reserve(direction, bytes as u64));
            to.write_all(&packet[..bytes])?;
            self.bytes.fetch_add(bytes as u64, SeqCst);
        }
        Ok(())
    }

    /// Queues `bytes`, and returns the time until they have passed.
    fn reserve(&self, direction: usize, bytes: u64) -> Duration {
        let rate = self.bits_per_second.load(SeqCst);
        let Some(nanos) = (bytes * 8_000_000_000).checked_div(rate) else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        let mut free_at = self.free_at[direction]
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let begins = free_at.map_or(now, |at| at.max(now - BURST));
        *free_at.insert(begins + Duration::from_nanos(nanos)) - now
    }
}
