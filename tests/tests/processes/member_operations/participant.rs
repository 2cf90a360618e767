//! The service that sagas call. It postpones a saga's second step, so that every procedure meets a half-done saga.

use quorate_process::task::SpawnBoxed;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

/// A register that exists before the first saga. A restore writes it after the sagas' keys.
pub(super) const WITNESS: &str = "before-all-sagas";

#[derive(Default)]
struct Shared {
    /// The sagas up to this number may finish.
    released: u64,
    /// A client of the cluster into which a backup is being restored.
    restored: Option<quorate_register::Client>,
    /// A saga that has called while that cluster lacked the [`WITNESS`].
    premature: Option<u64>,
}

pub(super) struct Participant {
    url: String,
    shared: Arc<Mutex<Shared>>,
}

impl Participant {
    pub(super) fn start(runtime: &Runtime) -> Self {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
        let (listener, shared) = (listener.unwrap(), Arc::<Mutex<Shared>>::default());
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = axum::Router::new().route("/{saga}/{step}", axum::routing::post(answer));
        let routes = routes.with_state(shared.clone());
        runtime
            .handle()
            .spawn_boxed(async { axum::serve(listener, routes).await });
        Participant { url, shared }
    }

    pub(super) fn url(&self) -> String {
        self.url.clone()
    }

    /// The file of the saga with this number.
    pub(super) fn definition(&self, saga: u64) -> String {
        let url = &self.url;
        let step = |step| format!("[[step]]\ndo = '{url}/{saga}/{step}'\nundo = '{url}/undo'\n");
        step(0) + &step(1)
    }

    pub(super) fn release_up_to(&self, saga: u64) {
        self.shared.lock().released = saga;
    }

    /// Checks at each call from now on that this cluster has the [`WITNESS`].
    pub(super) fn watch_restore(&self, cluster: quorate_register::Client) {
        self.shared.lock().restored = Some(cluster);
    }

    /// Ends the checks, and returns a saga that has run on a half-restored cluster, if there is one.
    pub(super) fn end_watch(&self) -> Option<u64> {
        let mut shared = self.shared.lock();
        shared.restored = None;
        shared.premature.take()
    }
}

async fn answer(
    State(shared): State<Arc<Mutex<Shared>>>,
    Path((saga, step)): Path<(u64, u32)>,
) -> Response {
    let restored = shared.lock().restored.clone();
    if let Some(cluster) = restored
        && matches!(cluster.read(WITNESS).await, Ok(None))
    {
        shared.lock().premature = Some(saga);
    }
    match step == 0 || saga <= shared.lock().released {
        true => StatusCode::OK.into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", "1")]).into_response(),
    }
}
