//! Races every two operations of trace assembly, with a trace in each of two shards.
//!
//! In a collector, several threads insert, several seal, and any number read. So every two [`Role`]s can run at once, and
//! so can two threads with the same role. Two readers are not raced, because neither changes anything.
#![cfg(loom)]

use loom::sync::Mutex;
use loom::thread;
use quorate_assembly::{Arrival, Assembly, Base, Config, Due, Judgement, Millis, Outline};
use quorate_concurrency::{explore, explore_up_to};
use quorate_trace::{Completeness, SpanId, TraceId, Verdict};
use std::sync::Arc;

use Role::*;

const SPAN_BYTES: u64 = 100;
/// Under loom, these two traces are in different shards. The first has all its parents, and the second lacks one.
const TRACES: [u8; 2] = [1, 2];
/// The spans that are open when a race begins, by trace. Span 1 of each trace is stored, and is the root.
const OPEN: [(u8, u8); 2] = [(1, 2), (2, 3)];
/// The spans that [`Insert`] brings. The last one is a duplicate of a stored span.
const INSERTED: [(u8, u8); 3] = [(1, 3), (2, 2), (2, 1)];

/// The operation that one thread performs during a race.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Insert,
    /// `take_due`, `judge` and `sealed`.
    Seal,
    /// `take_due`, `judge_late` and `sealed`.
    SealLate,
    /// `take_due`, `judge` and `failed`.
    Fail,
    /// `take_due` and `put_back`.
    PutBack,
    /// `take_due_within` without any memory, `judge` and `sealed`.
    Evict,
    /// `drain`, `judge` and `sealed`.
    Drain,
    Exchange,
    Open,
    Bytes,
    /// `figures`, `waiting` and `is_outgrown`.
    Count,
}

const WRITERS: [Role; 8] = [
    Insert, Seal, SealLate, Fail, PutBack, Evict, Drain, Exchange,
];
const READERS: [Role; 3] = [Open, Bytes, Count];

/// The state of the timers when a race begins.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Scene {
    /// No timer has expired.
    Early,
    /// The quiet window of both traces is over.
    Quiet,
    /// The deadline of both traces expires. The whole one has just received a span, so it is extended.
    Deadline,
    /// The whole trace was extended, and its further window expires.
    Extended,
}

const SCENES: [Scene; 4] = [Scene::Early, Scene::Quiet, Scene::Deadline, Scene::Extended];

fn trace(number: u8) -> TraceId {
    TraceId::new([number; 16]).expect("not zero")
}

fn id(number: u8) -> SpanId {
    SpanId::new([number; 8]).expect("not zero")
}

/// Each span is the child of the one before, except for span 9, which is a child of the root.
fn parent(span: u8) -> Option<SpanId> {
    match span {
        1 => None,
        9 => Some(id(1)),
        _ => Some(id(span - 1)),
    }
}

/// A stored revision of a trace: the verdict, and the new spans.
type Revision = (Completeness, Vec<u8>);

/// An assembly and its store. The payload of a span is its number.
struct Node {
    assembly: Assembly<u8>,
    stores: [Mutex<Vec<Revision>>; 2],
    now: Millis,
    /// The spans that have been inserted when the race begins.
    known: Vec<(u8, u8)>,
}

impl Node {
    fn new(scene: Scene) -> Self {
        let root = Completeness {
            verdict: Verdict::Complete,
            spans: 1,
            roots: 1,
            missing: Vec::new(),
            missing_count: 0,
        };
        let mut node = Node {
            assembly: Assembly::new(Config {
                quiet_ms: 16,
                deadline_ms: 40,
                memory_bytes: 1_000_000,
                trace_bytes: 1_000_000,
                shards: 2,
            }),
            stores: TRACES.map(|_| Mutex::new(vec![(root.clone(), vec![1])])),
            now: Millis(0),
            known: [[(1, 1), (2, 1)], OPEN].concat(),
        };
        node.insert(&OPEN);
        node.now = Millis(match scene {
            Scene::Early => 1,
            Scene::Quiet => 20,
            Scene::Deadline | Scene::Extended => 40,
        });
        if matches!(scene, Scene::Deadline | Scene::Extended) {
            node.insert(&[(1, 9)]);
            node.known.push((1, 9));
        }
        if scene == Scene::Extended {
            let [whole, other] = TRACES.map(trace);
            for due in node.assembly.take_due(node.now, 2) {
                match due.trace() == whole {
                    true => node.seal(Seal, due),
                    false => node.assembly.put_back(node.now, due),
                }
            }
            assert!(node.assembly.open(&whole).is_some() && node.assembly.open(&other).is_some());
            node.now = Millis(56);
        }
        node
    }

    fn insert(&self, spans: &[(u8, u8)]) {
        let arrivals = spans.iter().map(|(of, span)| Arrival {
            trace: trace(*of),
            span: id(*span).into(),
            parent: parent(*span),
            bytes: SPAN_BYTES as u32,
            payload: *span,
        });
        self.assembly.insert(self.now, arrivals.collect());
    }

    fn store(&self, trace: TraceId) -> loom::sync::MutexGuard<'_, Vec<Revision>> {
        let at = usize::from(trace != self::trace(1));
        self.stores[at].lock().expect("no panic")
    }

    fn stored(&self, trace: TraceId) -> Vec<u8> {
        spans_of(&self.store(trace))
    }

    fn seal(&self, role: Role, due: Due<u8>) {
        let revisions = self.store(due.trace()).clone();
        let (revision, stored) = (revisions.len() as u32, spans_of(&revisions));
        let ids = stored.iter().map(|span| id(*span));
        let judgement = if role == SealLate {
            let mut named = Vec::from_iter(stored.iter().filter_map(|span| parent(*span)));
            named.sort_unstable();
            let outline = Outline {
                revision,
                completeness: revisions[revisions.len() - 1].0.clone(),
                stored: ids.clone().map(Into::into).collect(),
                there: ids.collect(),
                named,
            };
            self.assembly.judge_late(due, &outline)
        } else {
            let parents = stored.iter().map(|span| parent(*span));
            let spans = ids.map(Into::into).zip(parents).collect();
            self.assembly.judge(due, Some(Base { revision, spans }))
        };
        match judgement {
            Judgement::Seal(sealing) if role == Fail => self.assembly.failed(self.now, sealing),
            Judgement::Seal(sealing) => {
                let spans = sealing.spans().iter().map(|span| span.payload).collect();
                let mut store = self.store(sealing.trace());
                assert_eq!(sealing.revision as usize, store.len() + 1, "two sealers");
                store.push((sealing.completeness.clone(), spans));
                drop(store);
                self.assembly.sealed(sealing);
            }
            Judgement::Waits | Judgement::Nothing { .. } => {}
        }
    }

    fn play(&self, role: Role) {
        let (assembly, now) = (&self.assembly, self.now);
        let seal = |due: Vec<Due<u8>>| due.into_iter().for_each(|due| self.seal(role, due));
        // A limit above the number of traces saves `take_due` its second pass over the shards.
        let max = 8;
        match role {
            Insert => self.insert(&INSERTED),
            Seal | SealLate | Fail => seal(assembly.take_due(now, max)),
            Evict => seal(assembly.take_due_within(now, max, 0)),
            Drain => seal(assembly.drain(now)),
            PutBack => {
                let due = assembly.take_due(now, max).into_iter();
                due.for_each(|due| assembly.put_back(now, due));
            }
            Exchange => {
                for of in TRACES {
                    assembly.exchange(&trace(of), |span| Some(span.payload));
                }
            }
            Open => {
                for of in TRACES {
                    // A span moves from the assembly to the store, so a reader must look in this order.
                    let open = assembly.open(&trace(of)).into_iter();
                    let open = open.flat_map(|open| open.spans).map(|span| span.payload);
                    let seen = [open.collect(), self.stored(trace(of))].concat();
                    let mut known = self.known.iter().filter(|(trace, _)| *trace == of);
                    assert!(known.all(|(_, span)| seen.contains(span)), "{seen:?}");
                }
            }
            Bytes => self.check_bytes(),
            Count => {
                assert!(assembly.figures(now).traces() <= TRACES.len());
                let waiting = assembly.waiting(now, max);
                assert!(waiting.len() < 2 || waiting[0] != waiting[1]);
                assert!(!assembly.is_outgrown(&trace(1)));
            }
        }
    }

    fn check_bytes(&self) {
        let most = SPAN_BYTES * (self.known.len() + INSERTED.len()) as u64;
        let bytes = self.assembly.bytes();
        assert!(bytes <= most, "the assembly holds {bytes} bytes");
    }

    /// After a race, the memory is accounted for, and the timers alone get every span stored exactly once.
    fn check_end(&self, inserted: &[(u8, u8)]) {
        let figures = self.assembly.figures(self.now);
        assert_eq!(figures.bytes, SPAN_BYTES * figures.spans as u64);
        assert_eq!(figures.sealing, 0);
        let due = self.assembly.take_due(Millis(200), 8);
        due.into_iter().for_each(|due| self.seal(Seal, due));
        assert_eq!(self.assembly.figures(self.now), Default::default());
        for of in TRACES {
            let all = self.known.iter().chain(inserted);
            let mut expected = Vec::from_iter(all.filter(|it| it.0 == of).map(|it| it.1));
            expected.sort_unstable();
            expected.dedup();
            let store = self.store(trace(of));
            assert_eq!(spans_of(&store), expected, "the spans of trace {of}");
            let last = &store[store.len() - 1].0;
            assert_eq!(last.spans as usize, expected.len());
            let lacks_parent = !expected.contains(&2);
            assert_eq!(last.missing_count, u32::from(lacks_parent));
        }
    }
}

/// The sorted spans of all revisions.
fn spans_of(revisions: &[Revision]) -> Vec<u8> {
    let mut spans = Vec::from_iter(revisions.iter().flat_map(|(_, spans)| spans.clone()));
    spans.sort_unstable();
    spans
}

fn race(scene: Scene, one: Role, other: Role) -> impl Fn() + Send + Sync {
    // The harness shows this only if the test fails.
    println!("{scene:?}: {one:?} and {other:?}");
    move || {
        let node = Arc::new(Node::new(scene));
        let shared = Arc::clone(&node);
        let thread = thread::spawn(move || shared.play(other));
        node.play(one);
        // A wrong count is visible only until the other thread has finished.
        node.check_bytes();
        thread.join().expect("no panic");
        let has_inserted = one == Insert || other == Insert;
        node.check_end(if has_inserted { &INSERTED } else { &[] });
    }
}

fn pairs() -> impl Iterator<Item = (Role, Role)> {
    (0..).zip(WRITERS).flat_map(|(at, one)| {
        let others = WRITERS.into_iter().skip(at).chain(READERS);
        others.map(move |other| (other, one))
    })
}

#[test]
fn every_pair_at_a_deadline_with_one_preemption() {
    pairs().for_each(|(one, other)| explore_up_to(1, race(Scene::Deadline, one, other)));
}

#[test]
#[ignore = "takes too long for every run"]
fn every_pair_in_every_scene_and_interleaving() {
    for scene in SCENES {
        pairs().for_each(|(one, other)| explore(race(scene, one, other)));
    }
}

#[test]
fn memory_is_counted_before_a_sealer_can_free_it() {
    explore_up_to(2, race(Scene::Early, Drain, Insert));
}

#[test]
fn a_span_arrives_while_payloads_are_exchanged() {
    explore(race(Scene::Early, Exchange, Insert));
}

#[test]
fn two_threads_evict_from_two_shards() {
    explore_up_to(2, race(Scene::Early, Evict, Evict));
}
