//! The service that sagas call. It postpones a saga's second step, so that every procedure meets a half-done saga.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use quorate::task::SpawnBoxed;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

pub(in crate::members) const ADDRESS: &str = "10.0.0.254:8080";

/// A client of a cluster into which a backup is being restored, and a register of that backup.
type Witness = (quorate_register::Client, String);

#[derive(Default)]
struct Shared {
    /// The sagas that may finish.
    released: BTreeSet<String>,
    witness: Option<Witness>,
    /// A saga that has called while the witness was missing.
    premature: Option<String>,
}

#[derive(Default)]
pub(super) struct Participant(Arc<Mutex<Shared>>);

impl Participant {
    /// Serves until the run ends.
    pub(super) fn start(&self, runtime: &Runtime) {
        let listener = runtime.block_on(TcpListener::bind(ADDRESS));
        let listener = listener.expect("a run has its own network");
        let routes = axum::Router::new().route("/{saga}/{step}", axum::routing::post(answer));
        let routes = routes.with_state(self.0.clone());
        let serve = async { axum::serve(listener, routes).await };
        runtime.handle().spawn_boxed(serve);
    }

    /// The file of a saga.
    pub(super) fn definition(&self, saga: &str) -> String {
        let url = format!("http://{ADDRESS}");
        let step = |step| format!("[[step]]\ndo = '{url}/{saga}/{step}'\nundo = '{url}/undo'\n");
        step(0) + &step(1)
    }

    pub(super) fn release(&self, saga: &str) {
        self.0.lock().released.insert(saga.to_owned());
    }

    /// Looks for `witness` at each call from now on. Returns a saga that has called while the previous one was missing.
    pub(super) fn watch(&self, witness: Option<Witness>) -> Option<String> {
        let mut shared = self.0.lock();
        shared.witness = witness;
        shared.premature.take()
    }
}

async fn answer(
    State(shared): State<Arc<Mutex<Shared>>>,
    Path((saga, step)): Path<(String, u32)>,
) -> Response {
    let witness = shared.lock().witness.clone();
    if let Some((cluster, register)) = witness
        && matches!(cluster.read(register).await, Ok(None))
    {
        shared.lock().premature = Some(saga.clone());
    }
    match step == 0 || shared.lock().released.contains(&saga) {
        true => StatusCode::OK.into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", "1")]).into_response(),
    }
}
