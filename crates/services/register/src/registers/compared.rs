//! The checksums of the decided registers.
//!
//! A member need not know every decision, but a decision never changes. So the keys are divided into buckets, and a member
//! compares the values of a bucket if it knows the same keys in it as the coordinator.

use std::hash::Hash;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::checksums::{Checksums, Compared, Crc32, MembersOf, Sums};
use quorate::replica::NotReady;
use quorate::{GroupId, NodeId, Replica, StateMachine, Wire};
use tokio::sync::Mutex;

use super::Registers;
use crate::{Key, Member};

const BUCKETS: usize = 256;

/// The registers, and the bytes of their values, that are read in one turn of the driver.
const PAGE_REGISTERS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

/// The hashers of one bucket.
#[derive(Clone, Default)]
struct Bucket {
    keys: Crc32,
    values: Crc32,
}

/// The checksums of the keys and of the values in each bucket, as of a number of known decisions.
struct Digest {
    known: u64,
    sums: Vec<(u32, u32)>,
    work: Duration,
}

struct ComparedRegisters<S: StateMachine> {
    registers: Registers,
    members: MembersOf<S>,
    latest: Mutex<Option<Arc<Digest>>>,
}

impl Registers {
    /// Starts comparing the decided registers of `group` between the members of `store`. Call it before the node connects.
    #[doc(hidden)]
    pub fn compare<S: StateMachine<Command: Wire, Query: Wire>>(
        &self,
        group: GroupId,
        store: &Replica<S>,
    ) -> Checksums {
        let (checksums, rounds) = Checksums::new(self.node().transport(), group, 0);
        let compared = ComparedRegisters {
            registers: self.clone(),
            members: MembersOf(store.clone()),
            latest: Mutex::default(),
        };
        let registers = self.clone();
        store
            .node()
            .tasks()
            .spawn("register checksums", async move {
                tokio::select! {
                    () = registers.stopped() => {}
                    never = rounds.run(compared) => match never {},
                }
            });
        self.0.checksums.get_or_init(|| checksums.clone());
        checksums
    }

    /// Fails if this member's copy is known to differ from the majority's.
    pub(crate) fn check_agrees(&self) -> Result<(), NotReady> {
        (self.0.checksums.get()).map_or(Ok(()), Checksums::check_agrees)
    }
}

/// Adds the decided registers of the page after the key `after`. Returns the page's last key, if it has any.
fn add_page(member: &Member, after: Option<Key>, buckets: &mut [Bucket]) -> Option<Key> {
    let range = (
        after.map_or(Bound::Unbounded, Bound::Excluded),
        Bound::Unbounded,
    );
    let (mut last, mut bytes) = (None, 0);
    for (key, instance) in member
        .machine()?
        .state()
        .instances
        .range(range)
        .take(PAGE_REGISTERS)
    {
        last = Some(key);
        if let Some(value) = instance.decided() {
            let mut hasher = Crc32::new();
            key.hash(&mut hasher);
            let bucket = &mut buckets[hasher.finalize() as usize % BUCKETS];
            key.hash(&mut bucket.keys);
            value.hash(&mut bucket.values);
            bytes += value.len();
        }
        if bytes > PAGE_BYTES {
            break;
        }
    }
    last.cloned()
}

impl<S: StateMachine> ComparedRegisters<S> {
    /// Reads all registers, unless none was decided since the last call.
    async fn digest(&self) -> Option<Arc<Digest>> {
        let (mut latest, known) = (self.latest.lock().await, self.registers.status().known);
        if latest.as_ref().is_some_and(|it| it.known == known) {
            return latest.clone();
        }
        let (mut buckets, mut after, mut work) =
            (vec![Bucket::default(); BUCKETS], None, Duration::ZERO);
        loop {
            let page = self.registers.0.handle.look(move |member| {
                let began = Instant::now();
                let last = add_page(member, after, &mut buckets);
                (buckets, last, work + began.elapsed())
            });
            (buckets, after, work) = page.await.ok()?;
            if after.is_none() {
                break;
            }
        }
        let sums = buckets
            .into_iter()
            .map(|it| (it.keys.finalize(), it.values.finalize()))
            .collect();
        *latest = Some(Arc::new(Digest { known, sums, work }));
        latest.clone()
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Compared for ComparedRegisters<S> {
    type Prepared = ();

    fn members(&self) -> Vec<NodeId> {
        self.members.members()
    }

    fn is_coordinator(&self) -> bool {
        self.registers.status().known > 0 && self.members.is_coordinator()
    }

    async fn prepare(&self) -> Option<()> {
        Some(())
    }

    async fn position(&self) -> Option<Bytes> {
        let digest = self.digest().await?;
        Some(
            digest
                .sums
                .iter()
                .flat_map(|(keys, _)| keys.to_le_bytes())
                .collect(),
        )
    }

    async fn checksums(&self, (): (), position: Bytes) -> Option<(Sums, Duration)> {
        let (digest, (theirs, _)) = (self.digest().await?, position.as_chunks());
        let pairs = digest.sums.iter().zip(theirs);
        let sums = pairs
            .map(|((keys, values), theirs)| (keys.to_le_bytes() == *theirs).then_some(*values));
        Some((sums.collect(), digest.work))
    }
}
