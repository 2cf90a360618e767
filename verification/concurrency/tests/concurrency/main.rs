//! Explorations of the code that threads share. They run only with `--cfg loom`.

mod assembly;
mod batch;
mod inbox;
mod outbox;
mod pairs;
mod stepping;
