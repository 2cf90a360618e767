//! Every endpoint, asked over HTTP, against a test double, real stores, and a cluster of them.

#![allow(clippy::unwrap_used)]

mod conventions;
mod double;
mod equivalence;
mod events;
mod go;
mod grafana;
mod grpc;
mod hostile;
mod incident;
mod index;
mod jaeger;
mod jaeger_storage;
mod jaeger_v3;
mod memory;
mod model;
mod nodes;
mod open;
mod own;
mod page;
mod partial;
mod repeated;
mod tempo;
mod traceql;
