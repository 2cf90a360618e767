//! The node whose machine a thread is running, so that a watchdog can name it if the run does not return.

use quorate_machine::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The value between two steps. No id of a node is this large.
const NO_NODE: u64 = u64::MAX;

thread_local!(static NODE: Arc<AtomicU64> = Arc::new(AtomicU64::new(NO_NODE)));

/// Marks the current thread as running the machine of a node, until it is dropped.
pub(crate) struct Stepping(());

impl Stepping {
    pub(crate) fn begin(node: NodeId) -> Self {
        NODE.with(|current| current.store(node.0.into(), Ordering::Relaxed));
        Stepping(())
    }
}

impl Drop for Stepping {
    fn drop(&mut self) {
        NODE.with(|current| current.store(NO_NODE, Ordering::Relaxed));
    }
}

/// A function with which any thread can describe the run of `seed` that the current thread is making.
pub fn describe_run(seed: u64) -> Box<dyn Fn() -> String + Send> {
    let node = NODE.with(Arc::clone);
    Box::new(move || match u32::try_from(node.load(Ordering::Relaxed)) {
        Ok(id) => format!("the run of seed {seed}, now in a step of {},", NodeId(id)),
        Err(_) => format!("the run of seed {seed}"),
    })
}
