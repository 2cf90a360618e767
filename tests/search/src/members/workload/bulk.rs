//! A load that makes the stores for transactions write a checkpoint.

use super::{Workload, id};
use fastrand::Rng;
use quorate::NodeId;
use quorate_transactions::{Mode, Operation, Outcome, Share, VALUE_BYTES_MAX};
use std::thread::sleep;
use std::time::Duration;

/// A store writes a checkpoint when it has more than 4 MiB of changes. No setting changes that.
const CHECKPOINT_BYTES: usize = 4 << 20;

/// The members in each transaction, and the keys at each. Together they stay below the limit of a transaction.
const PARTICIPANTS: usize = 3;
const KEYS: usize = 5;

impl Workload {
    /// Overwrites a few keys until each participant has written a checkpoint, and leaves them short.
    pub(in crate::members) fn load_stores(&self, rng: &mut Rng) {
        let count = CHECKPOINT_BYTES.div_ceil(KEYS * VALUE_BYTES_MAX);
        for length in vec![VALUE_BYTES_MAX; count].into_iter().chain([1]) {
            self.world.wait_for("a large transaction commits", || {
                // A member that has given up its store never votes again.
                match self.overwrite(length) {
                    Err(_) if self.is_any_store_hit() => Ok(()),
                    result => result,
                }
            });
            // Without pauses, the load would be over before most faults begin.
            sleep(Duration::from_millis(rng.u64(0..300)));
        }
        self.world.finish_step_on_all("the bulk load");
    }

    fn overwrite(&self, length: usize) -> Result<(), String> {
        let put = |key| Operation::put(format!("bulk {key}"), vec![b'x'; length]);
        let shares = Vec::from_iter(self.world.nodes()[..PARTICIPANTS].iter().map(|node| Share {
            member: NodeId(id(*node)),
            operations: (0..KEYS).map(put).collect(),
        }));
        let result = self.request("large transaction", async {
            let transactions = &self.clients().transactions;
            let id = transactions.new_id(None).await?;
            transactions.run(id, &shares, Mode::Blocking).await
        });
        match result {
            Ok(Outcome::Committed) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }
}
