//! Compiles the service. protox is a protobuf compiler in Rust, so no `protoc` is needed.

use std::error::Error;
use std::path::Path;

use protox::prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut descriptors =
        protox::compile(["kv.proto", "extensions.proto", "levels.proto"], ["proto"])?;
    let encoded = Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin");
    std::fs::write(encoded, descriptors.encode_to_vec())?;
    // `src/traced.rs` has these two fields, so that a request without a trace context stays small.
    for message in descriptors
        .file
        .iter_mut()
        .flat_map(|file| &mut file.message_type)
    {
        (message.field).retain(|field| !matches!(field.name(), "traceparent" | "tracestate"));
    }
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("quorate::protocol::transport::SmallCodec")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
