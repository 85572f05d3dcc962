//! Compiles the .proto files of the crates `api` and `peer` into their `src/generated` directories.
//! The generated code is checked in, so that no build has to compile a code generator first
//! (`docs/internals/design/builds.md`). With `--check`, the program writes nothing, and fails if a
//! file is out of date.

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use prost::Message;
use prost_types::FileDescriptorSet;

/// Protobuf fields to rename, with their new names. Their names in etcd's files would convert badly
/// to snake case (`peer_ur_ls`). The wire format does not contain field names.
const RENAMED: [(&str, &str); 2] = [("peerURLs", "peer_urls"), ("clientURLs", "client_urls")];

fn main() -> ExitCode {
    let only_checks = env::args().any(|argument| argument == "--check");
    let mut status = ExitCode::SUCCESS;
    for (directory, generate) in [("server/api", api as fn(&Path, &Path)), ("library/peer", peer)] {
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory);
        let out = tempfile::tempdir().expect("a temporary directory");
        generate(&package.join("proto"), out.path());
        for entry in fs::read_dir(out.path()).expect("a directory") {
            let entry = entry.expect("an entry");
            let checked_in = package.join("src/generated").join(entry.file_name());
            let generated = fs::read(entry.path()).expect("a file");
            if !only_checks {
                fs::write(&checked_in, generated).expect("it can be written");
            } else if !fs::read(&checked_in).is_ok_and(|it| it == generated) {
                eprintln!("{} is out of date: see CONTRIBUTING.md", checked_in.display());
                status = ExitCode::FAILURE;
            }
        }
    }
    status
}

fn api(sources: &Path, out: &Path) {
    let names = ["rpc.proto", "auth.proto", "lock.proto", "election.proto", "admin.proto"];
    let mut files = protox::compile(names, [sources]).expect("the files compile");
    // The descriptors are saved before the renaming, so that they keep the field names of etcd's
    // JSON. Their comments are stripped.
    let mut descriptors = files.clone();
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec()).expect("a file");
    rename_fields(&mut files);
    // Keys and values remain slices of the buffer in which they arrived.
    // No server code is generated, because the server routes requests itself.
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".")
        .out_dir(out)
        .compile_fds(files)
        .expect("code");
}

fn peer(sources: &Path, out: &Path) {
    let files = protox::compile(["peer.proto"], [sources]).expect("the file compiles");
    // Commands and entries are slices of the buffer in which they arrived.
    prost_build::Config::new().bytes(["."]).out_dir(out).compile_fds(files).expect("code");
}

fn rename_fields(files: &mut FileDescriptorSet) {
    let messages = files.file.iter_mut().flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        if let Some((_, name)) = RENAMED.iter().find(|(from, _)| *from == field.name()) {
            field.name = Some((*name).to_owned());
        }
    }
}
