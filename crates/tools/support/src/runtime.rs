//! The async runtime of a command.

use std::pin::Pin;

use tokio::runtime::Builder;

use crate::Failure;

/// A tokio runtime with timers and I/O.
pub struct Runtime(tokio::runtime::Runtime);

/// The single-threaded runtime of a client.
pub fn runtime() -> Result<Runtime, Failure> {
    Runtime::with_threads(1)
}

impl Runtime {
    /// With one thread, that is the calling one.
    pub fn with_threads(threads: u16) -> Result<Self, Failure> {
        match threads {
            1 => Self::build(&mut Builder::new_current_thread()),
            _ => Self::build(Builder::new_multi_thread().worker_threads(threads.into())),
        }
    }

    pub fn on_all_cores() -> Result<Self, Failure> {
        Self::build(&mut Builder::new_multi_thread())
    }

    fn build(builder: &mut Builder) -> Result<Self, Failure> {
        builder
            .enable_all()
            .build()
            .map(Runtime)
            .map_err(Failure::local("starting the runtime"))
    }

    /// Runs a future to its end. Boxed, as tokio's schedulers are compiled anew for each type of future.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
        self.0.block_on(future)
    }
}
