//! Compiles the transport's wire format. protox is a protobuf compiler in Rust, so no `protoc` is needed.

use std::error::Error;

const FOLDER: &str = "../../crates/runtime/transport/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let descriptors = protox::compile(["peer.proto"], [FOLDER])?;
    // `Bytes` instead of `Vec<u8>`: a payload is a slice of the buffer that was received.
    tonic_prost_build::configure()
        .bytes(".")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
