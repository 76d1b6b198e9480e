//! Checks that the committed code matches the `.proto` files. `UPDATE=1` regenerates it instead.

use std::fs;
use std::path::{Path, PathBuf};

use protox::prost::Message;
use tonic_prost_build::Builder;

use crate::lists;

/// The protocol between brokers. It is generated separately because it is behind a Cargo feature.
pub(crate) const RAFT: &str = "tidelog/v1/raft.proto";

#[test]
fn generated_code_is_committed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let contract = root.join("../../proto");
    let committed = root.join("src/gen");
    let fresh = tempfile::tempdir().unwrap();
    let public = protos(&contract).into_iter().filter(|name| name != RAFT).collect::<Vec<_>>();

    let stubs = tonic_prost_build::configure()
        // These carry secrets. `src/security.rs` implements `Debug` for them.
        .skip_debug([
            ".tidelog.v1.CreateUserRequest",
            ".tidelog.v1.SetPasswordRequest",
            ".tidelog.v1.CreateTokenResponse",
        ])
        .client_mod_attribute(".", "#[cfg(feature = \"client\")]")
        .server_mod_attribute(".", "#[cfg(feature = \"server\")]");
    generate(&contract, &public, stubs, &fresh.path().join("tidelog.v1.rs"));
    let raft = [RAFT.to_owned()];
    let between = fresh.path().join("tidelog.v1.raft.rs");
    generate(&contract, &raft, tonic_prost_build::configure(), &between);
    let mut compiler = protox::Compiler::new([&contract]).unwrap();
    let descriptors = compiler.include_imports(true).open_files(&public).unwrap();
    let descriptors = descriptors.file_descriptor_set().encode_to_vec();
    fs::write(fresh.path().join("tidelog.v1.bin"), descriptors).unwrap();
    let files = compiler.open_files(&raft).unwrap().file_descriptor_set().file;
    fs::write(fresh.path().join("lists.rs"), lists::generate(&files)).unwrap();

    for name in ["tidelog.v1.rs", "tidelog.v1.raft.rs", "tidelog.v1.bin", "lists.rs"] {
        let generated = fs::read(fresh.path().join(name)).unwrap();
        if std::env::var_os("UPDATE").is_some() {
            fs::create_dir_all(&committed).unwrap();
            fs::write(committed.join(name), generated).unwrap();
            continue;
        }
        let same = fs::read(committed.join(name)).is_ok_and(|committed| committed == generated);
        assert!(same, "src/gen/{name} is stale: run UPDATE=1 cargo test --workspace --test proto");
    }
}

/// The import paths of all `.proto` files.
fn protos(contract: &Path) -> Vec<String> {
    let folder = fs::read_dir(contract.join("tidelog/v1")).unwrap();
    let names = folder.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let protos = names.filter(|name| name.ends_with(".proto"));
    let mut protos = protos.map(|name| format!("tidelog/v1/{name}")).collect::<Vec<_>>();
    protos.sort();
    protos
}

/// Generates the code for `protos` and writes it to `out`.
fn generate(contract: &Path, protos: &[String], builder: Builder, out: &PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let mut compiler = protox::Compiler::new([contract]).unwrap();
    // Source info turns the `.proto` comments into rustdoc.
    let compiled = compiler.include_source_info(true).include_imports(true).open_files(protos);
    let descriptors = compiled.unwrap().file_descriptor_set();
    builder
        .bytes(".")
        .build_transport(false)
        .generate_default_stubs(true)
        .out_dir(folder.path())
        .compile_fds(descriptors)
        .unwrap();
    let code = fs::read_to_string(folder.path().join("tidelog.v1.rs")).unwrap();
    fs::write(out, share_unary_code(&code)).unwrap();
}

/// Makes the unary methods use `src/unary.rs`. Each method creates a codec and then calls tonic.
fn share_unary_code(code: &str) -> String {
    const CODEC: &str = "tonic_prost::ProstCodec::default()";
    let mut methods = code.split(CODEC);
    let mut shared = methods.next().unwrap().to_owned();
    for method in methods {
        let changed = method
            .replace("self.inner.unary(", "crate::unary::call(&mut self.inner, ")
            .replace("grpc.unary(", "crate::unary::serve(&mut grpc, ");
        shared.extend([if changed == method { CODEC } else { "crate::unary::AnyCodec" }, &changed]);
    }
    assert!(!shared.contains(".unary("), "tonic generates another kind of unary call");
    shared
}
