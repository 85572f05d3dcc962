//! `src/generated` is what the .proto files compile to. It is checked in, so that no build has to compile a code
//! generator first (ADR 34). After a change, `UPDATE_GOLDENFILES=1 cargo test --workspace --test generated_code` writes it.

use std::fs;
use std::path::Path;

#[test]
fn the_generated_code_is_up_to_date() {
    let out = tempfile::tempdir().expect("a temporary directory");
    let files = protox::compile(["proto/peer.proto"], ["proto"]).expect("the file compiles");
    // Commands and entries are slices of the buffer in which they arrived.
    prost_build::Config::new().bytes(["."]).out_dir(out.path()).compile_fds(files).expect("code");
    for entry in fs::read_dir(out.path()).expect("a directory") {
        let entry = entry.expect("an entry");
        let checked_in = Path::new("src/generated").join(entry.file_name());
        let generated = fs::read(entry.path()).expect("a file");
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
