//! Compiles `proto/*.proto` with protox, so that no protoc needs to be installed, and turns on the checks of `src/self_check.rs`.

/// Messages with secrets. `src/wire.rs` implements `Debug` for them without their content.
const SECRET: [&str; 5] =
    ["CreateTokenReply", "EnrollReply", "EnrollRequest", "ProposeRequest", "RaftRequest"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["types", "meta", "storage", "query"].map(|name| format!("proto/{name}.proto"));
    let descriptors = protox::compile(&files, ["proto"])?;
    let builder = tonic_prost_build::configure().bytes(".").btree_map(".").skip_debug(SECRET);
    builder.compile_fds(descriptors)?;
    println!("cargo:rustc-check-cfg=cfg(self_checks)");
    if std::env::var("PROFILE")? == "debug" {
        println!("cargo:rustc-cfg=self_checks");
    }
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
