//! Generates the gRPC services, and the descriptors for the JSON gateway. The messages are those of `quorate-etcd-core`.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed=../core/proto");
    let mut compiler = protox::Compiler::new(["proto", "../core/proto"])?;
    compiler.include_imports(true);
    compiler.open_files(["services.proto", "lock.proto", "election.proto"])?;
    let descriptors = Path::new(&std::env::var("OUT_DIR")?).join("descriptors");
    std::fs::write(descriptors, compiler.encode_file_descriptor_set())?;
    let builder = tonic_prost_build::configure()
        .extern_path(".etcdserverpb", "::quorate_etcd_core::pb")
        .build_transport(false)
        .codec_path("quorate::protocol::transport::SmallCodec")
        .emit_rerun_if_changed(false);
    Ok(builder.compile_fds(compiler.file_descriptor_set())?)
}
