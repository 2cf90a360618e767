//! A load that makes the members sync their stores and cut their logs.

use super::Etcd;
use fastrand::Rng;
use quorate_etcd_core::pb::{self, compare, request_op};
use rustix::process::Signal;
use std::thread::sleep;
use std::time::Duration;

/// In production, a member's log keeps between this and twice as much.
pub(super) const LOG_BYTES: u64 = 16 << 20;

const REQUESTS: usize = 34;
const VALUE_BYTES: usize = 1 << 20;

impl Etcd {
    /// A member that is stopped during the load needs an image afterwards.
    pub(super) fn load(&self, rng: &mut Rng) {
        let absent = (rng.u32(0..3) == 0).then(|| self.any_node(rng));
        // The repair of another member's damage could need the stopped one.
        let absent = absent.map(|node| self.world.choose_casualty(node));
        absent.inspect(|node| self.world.stop(*node, Signal::TERM));
        for _ in 0..REQUESTS {
            let _: pb::TxnResponse = self.world.wait_for("a long request is answered", || {
                let node = match absent {
                    Some(absent) => self.other_than(absent, rng),
                    None => self.any_node(rng),
                };
                Ok(self
                    .client
                    .call(node, "KV/Txn", failing_swap(VALUE_BYTES))?)
            });
            // Without pauses, the load would be over before most faults begin.
            sleep(Duration::from_millis(rng.u64(0..100)));
        }
        absent.inspect(|node| self.world.start(*node));
        self.world.wait_until_green();
        self.world.finish_step_on_all("the bulk load");
    }
}

/// A swap that fails takes room in the log only. So it costs little, and each revision remains one put of the clients.
pub(super) fn failing_swap(value_bytes: usize) -> pb::TxnRequest {
    let key = || b"absent".to_vec().into();
    let put = request_op::Request::Put(pb::PutRequest {
        key: key(),
        value: vec![b'x'; value_bytes].into(),
        ..Default::default()
    });
    pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key(),
            target: compare::Target::Version.into(),
            operand: Some(compare::Operand::Version(1)),
            ..Default::default()
        }],
        success: vec![pb::RequestOp { request: Some(put) }],
        failure: Vec::new(),
    }
}
