//! Explorations of the code that threads share. They run only with `--cfg loom`.

mod assembly;
mod inbox;
mod outbox;
mod stepping;
