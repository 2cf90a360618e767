//! Generates the gRPC services. Their messages are those of `quorate-etcd-core`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["services.proto"], ["proto", "../core/proto"])?;
    let builder = tonic_prost_build::configure()
        .extern_path(".etcdserverpb", "::quorate_etcd_core::pb")
        .build_transport(false)
        .emit_rerun_if_changed(false);
    Ok(builder.compile_fds(descriptors)?)
}
