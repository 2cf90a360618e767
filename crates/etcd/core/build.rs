//! Generates the messages of the API and of the log.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["api.proto", "log.proto"], ["proto"])?;
    let mut config = prost_build::Config::new();
    Ok(config.bytes(["."]).compile_fds(descriptors)?)
}
