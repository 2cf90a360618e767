//! Generates the messages of the API and of the log.

use prost_types::DescriptorProto;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut descriptors = protox::compile(["api.proto", "log.proto"], ["proto"])?;
    for file in &mut descriptors.file {
        file.message_type.iter_mut().for_each(shorten_names);
    }
    let mut config = prost_build::Config::new();
    // Maps are ordered, so that all members store the same bytes.
    Ok(config
        .bytes(["."])
        .btree_map(["."])
        .compile_fds(descriptors)?)
}

/// etcd's names would give `Request::RequestPut` and `peer_ur_ls`.
fn shorten_names(message: &mut DescriptorProto) {
    for field in &mut message.field {
        let name = match field.name() {
            "result" => "relation",
            "request_delete_range" | "response_delete_range" => "delete",
            name if field.oneof_index.is_some() => (name.trim_start_matches("request_"))
                .trim_start_matches("response_")
                .trim_end_matches("_request"),
            name => name,
        };
        field.name = Some(name.replace("URLs", "Urls"));
    }
}
