//! Recovery at startup: accepted requests that may not be in the store are replayed into assembly.

use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::{AppendError, ReadError};
use quorate_trace::wire::{Batch, Limits};

use crate::lane::Lane;
use crate::pipeline::{Pipeline, REQUESTS};

/// Reads the log back; returns how many requests there were. Sealers run at the same time: when the open
/// traces do not fit into memory, reading waits for them.
pub(crate) fn recover(pipeline: &Arc<Pipeline>) -> Result<u64, RecoverError> {
    let lane = pipeline.assembly.local(&pipeline.log);
    let (requests, begun) = read_back(pipeline, &lane)?;
    if !begun {
        begin_positions(pipeline, &lane)?;
    }
    Ok(requests)
}

fn read_back(pipeline: &Arc<Pipeline>, lane: &Lane) -> Result<(u64, bool), ReadError> {
    let mut begun = false;
    let count = pipeline
        .log
        .replay_batches(REQUESTS, &mut |number, body: Bytes| {
            if !begun {
                lane.positions.begin(number);
                begun = true;
            }
            let ticket = lane.positions.ticket(number, body.len());
            // The limits of the configuration were for the client; what was accepted under earlier ones stays.
            let batch = Batch::scan(body, &Limits::NONE).map_err(|error| error.to_string())?;
            if !batch.is_empty() {
                let _room = pipeline.wait_for_reservation(&batch);
                pipeline.assemble(lane, batch, ticket);
            }
            Ok(())
        })?;
    Ok((count, begun))
}

/// Begins to count positions with this run's first batch, an empty one, if nothing was recovered.
fn begin_positions(pipeline: &Pipeline, lane: &Lane) -> Result<(), AppendError> {
    let number = pipeline.log.append(REQUESTS, Vec::new(), Box::new(|| {}))?;
    lane.positions.begin(number);
    drop(lane.positions.ticket(number, 0));
    Ok(())
}

/// Why what was accepted before cannot be gone on with.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The log cannot be written.
    #[error(transparent)]
    Append(#[from] AppendError),
}
