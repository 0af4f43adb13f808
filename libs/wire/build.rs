//! Compiles the protobuf schemas without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let schemas = ["identity", "tunnel", "federation", "feed", "replicas", "workload", "node", "handover", "istio"];
    let files = schemas.map(|name| format!("proto/{name}.proto"));
    for file in &files {
        println!("cargo:rerun-if-changed={file}");
    }
    // Control encodes a resource once, and all messages share the bytes.
    let configuration = tonic_prost_build::configure().bytes(".isthmus.feed.v1.Resource.body");
    let configuration = configuration.bytes(".isthmus.federation.v1.SignedSummary.content");
    // The same metadata then always has the same bytes.
    let configuration = configuration.btree_map(".istio");
    configuration.compile_fds(protox::compile(&files, ["proto"])?)?;
    Ok(())
}
