//! `src/generated` is what the .proto files compile to. It is checked in, so that no build has to compile a code
//! generator first (ADR 34). After a change, `UPDATE_GOLDENFILES=1 cargo test --workspace --test generated_code` writes it.

use std::fs;
use std::path::Path;

use prost::Message;
use prost_types::FileDescriptorSet;

const PROTO_FILES: [&str; 4] =
    ["proto/rpc.proto", "proto/auth.proto", "proto/lock.proto", "proto/election.proto"];

/// Fields whose names in etcd's files would be converted badly (`peer_ur_ls`). Names are not on the
/// wire.
const RENAMED: [(&str, &str); 2] = [("peerURLs", "peer_urls"), ("clientURLs", "client_urls")];

#[test]
fn the_generated_code_is_up_to_date() {
    let out = tempfile::tempdir().expect("a temporary directory");
    let mut files = protox::compile(PROTO_FILES, ["proto"]).expect("the files compile");
    // With the names of the fields in etcd's JSON, and without comments.
    let mut descriptors = files.clone();
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    fs::write(out.path().join("descriptors.bin"), descriptors.encode_to_vec()).expect("a file");
    rename_fields(&mut files);
    // Keys and values remain slices of the buffer in which they arrived.
    tonic_prost_build::configure().bytes(".").out_dir(out.path()).compile_fds(files).expect("code");
    for entry in fs::read_dir(out.path()).expect("a directory") {
        let entry = entry.expect("an entry");
        let checked_in = Path::new("src/generated").join(entry.file_name());
        let mut generated = fs::read(entry.path()).expect("a file");
        if checked_in.extension().is_some_and(|it| it == "rs") {
            generated = without_routers(std::str::from_utf8(&generated).expect("code is text")).into();
        }
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&checked_in, generated).expect("it can be written");
        } else {
            assert!(
                fs::read(&checked_in).is_ok_and(|it| it == generated),
                "{} is stale",
                checked_in.display()
            );
        }
    }
}

/// Keeps only the trait and the name of each service. The server routes requests itself, and tonic's routers are 3,000 lines to compile.
fn without_routers(mut code: &str) -> String {
    let mut kept = String::new();
    while let Some(at) = code.find("\n    pub trait ") {
        let (before, rest) = code.split_at(at + code[at..].find("\n    }\n").expect("the trait ends") + 6);
        let (router, after) = rest.split_at(rest.find("\n}\n").expect("the module ends"));
        let name = router.lines().find(|line| line.contains("const SERVICE_NAME")).expect("it has a name");
        kept.extend([before, "\n", name]);
        code = after;
    }
    kept + code
}

fn rename_fields(files: &mut FileDescriptorSet) {
    let messages = files.file.iter_mut().flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        if let Some((_, name)) = RENAMED.iter().find(|(from, _)| *from == field.name()) {
            field.name = Some((*name).to_owned());
        }
    }
}
