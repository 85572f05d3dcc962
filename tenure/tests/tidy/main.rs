//! Rules for every file of the workspace, checked by reading the source.
//!
//! The lints (`cargo clippy`) enforce most of these rules with type information. This test runs
//! without the lints, and also checks what they cannot: that each behaviour in
//! docs/internals/behaviours.md has a test.

mod documents;
mod structure;
mod style;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level directories that group the workspace's crates into products. A crate may depend
/// only on crates in its own directory and in those listed before it.
const PRODUCTS: [&str; 6] = ["library", "server", "client", "simulation", "lab", "bench"];
/// The top-level crates, which build the two executables.
const BINARIES: [&str; 2] = ["tenure", "workbench"];
/// Crates that must always give the same result from the same inputs.
const DETERMINISTIC: [&str; 17] = [
    "codec",
    "random",
    "verdicts",
    "raft",
    "raft-driver",
    "raft-tester",
    "disk",
    "wal",
    "store",
    "replica",
    "kv",
    "testkit",
    "sim",
    "sim-cluster",
    "linearizability",
    "lab",
    "lab-models",
];
/// Crates that are published for other programs.
const REUSABLE: [&str; 15] = [
    "api",
    "backup",
    "client",
    "codec",
    "connection",
    "disk",
    "net",
    "peer",
    "raft",
    "random",
    "replica",
    "runtime",
    "testkit",
    "tls",
    "wal",
];
/// The names that deterministic crates must not use: sources of time, randomness, hash order,
/// threads, I/O, or dependence on one operating system.
const BANNED: [&str; 14] = [
    "Instant::now",
    "SystemTime",
    "thread::spawn",
    "thread::sleep",
    "HashMap",
    "HashSet",
    " rand::",
    "getrandom",
    "std::fs",
    "std::net",
    "tokio",
    // Platform-specific code: the simulator also compiles for wasm32.
    "std::os::",
    "rustix",
    "libc",
];
/// The crates that may read a clock.
const WITH_CLOCK: [&str; 21] = [
    "workbench",
    "grader",
    "backup",
    "server-sim",
    "workload",
    "zookeeper",
    "bench",
    "client",
    "console",
    "ctl",
    "discovery",
    "etcd",
    "launcher",
    "migrate",
    "net",
    "proxy",
    "runtime",
    "server",
    "service",
    "supervisor",
    "tenure",
];
/// The module that does real file I/O, and is therefore exempt from the check that its crate is
/// deterministic.
const REAL_DISK: &str = "library/disk/src/real_disk";
/// The files of deterministic crates that may use hash tables, because they need the speed. They
/// never iterate over the tables, and their hashers have no random seed.
const LOOKUP_TABLES: [&str; 2] =
    ["simulation/sim/src/exhaustive/search.rs", "server/kv/src/values/cache.rs"];
/// The files that remove the order of an embedder's hash tables from an encoding, and test that.
const CANONICAL_FORM: [&str; 3] = [
    "library/codec/src/msgpack/hash.rs",
    "library/codec/src/msgpack/canonical.rs",
    "library/codec/src/msgpack/items.rs",
];
/// Files that are exempt from the check that their crate is deterministic. One sleeps between two
/// runs of a simulation, to detect state machines that read a clock. One crashes a real process.
const REAL_TIME: [&str; 2] =
    ["library/testkit/src/simulation.rs", "library/testkit/src/conformance/crashes.rs"];
/// The maximum number of lines in a Rust file. A longer file should be split.
const MAX_LINES: usize = 700;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().expect("the workspace is there")
}

/// Returns the names of the crates in the top-level directory `product`, without the prefix
/// `tenure-`, in alphabetical order.
fn crates_of(product: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(product)).expect("a product has a directory");
    let mut names: Vec<String> = entries
        .map(|entry| entry.expect("an entry can be read"))
        // A directory without `src` is a workspace of its own.
        .filter(|entry| entry.path().join("src").exists())
        .filter(|entry| !is_development_tool(&entry.path()))
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

/// Whether the crate in `directory` belongs to the workspace of `tools`, and not to the main one.
fn is_development_tool(directory: &Path) -> bool {
    let manifest = fs::read_to_string(directory.join("Cargo.toml")).expect("a manifest");
    manifest.lines().any(|line| line.starts_with("workspace = \""))
}

/// Returns the names of all crates in [`PRODUCTS`], and of [`BINARIES`].
fn crates() -> Vec<String> {
    PRODUCTS.into_iter().flat_map(crates_of).chain(BINARIES.map(str::to_owned)).collect()
}

fn crate_directory(name: &str) -> PathBuf {
    if BINARIES.contains(&name) {
        return root().join(name);
    }
    let mut candidates = PRODUCTS.into_iter().map(|product| root().join(product).join(name));
    candidates.find(|path| path.exists()).unwrap_or_else(|| panic!("there is no crate {name}"))
}

/// Returns the path and the text of each handwritten Rust file in all crates.
fn rust_files() -> Vec<(String, String)> {
    crates().iter().flat_map(|name| rust_files_below(&crate_directory(name))).collect()
}

/// Returns the paths of all files below `dir_path`, sorted.
fn files_below(dir_path: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = vec![dir_path.to_owned()];
    while let Some(dir_path) = directories.pop() {
        for entry in fs::read_dir(&dir_path).expect("a directory of the workspace can be read") {
            let path = entry.expect("an entry can be read").path();
            if path.is_dir() {
                directories.push(path);
            } else {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

fn rust_files_below(dir_path: &Path) -> Vec<(String, String)> {
    let root = root();
    files_below(dir_path)
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .filter(|path| !path.parent().is_some_and(|directory| directory.ends_with("generated")))
        .map(|path| {
            let name = path.strip_prefix(&root).expect("below the root").display().to_string();
            (name, fs::read_to_string(path).expect("source is text"))
        })
        .collect()
}

/// Iterates over the lines of `source` that are not comments, with their line numbers.
fn code_lines(source: &str) -> impl Iterator<Item = (usize, &str)> {
    source
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(at, line)| (at + 1, line))
}

#[test]
fn deterministic_crates_use_no_clock_randomness_or_hash_order() {
    let mut found = Vec::new();
    for name in DETERMINISTIC {
        for (file, source) in rust_files_below(&crate_directory(name).join("src")) {
            if [REAL_DISK]
                .iter()
                .chain(&REAL_TIME)
                .chain(&LOOKUP_TABLES)
                .chain(&CANONICAL_FORM)
                .any(|exempt| file.starts_with(exempt))
            {
                continue;
            }
            for (line, text) in code_lines(&source) {
                if let Some(banned) = BANNED.iter().find(|banned| text.contains(**banned)) {
                    found.push(format!("{file}:{line}: {banned}"));
                }
            }
        }
    }
    assert!(found.is_empty(), "not deterministic:\n{}", found.join("\n"));
}

#[test]
fn only_clients_the_server_and_the_binary_read_a_clock() {
    for name in crates().iter().filter(|name| !WITH_CLOCK.contains(&name.as_str())) {
        for (file, source) in rust_files_below(&crate_directory(name).join("src")) {
            let reads_clock =
                |text: &str| text.contains("Instant::now") || text.contains("SystemTime::now");
            assert!(
                !code_lines(&source).any(|(_, text)| reads_clock(text)),
                "{file} reads a clock"
            );
        }
    }
}

/// A client of the API links neither Raft, nor the log, nor the store.
#[test]
fn clients_need_nothing_but_the_api() {
    /// The client-side crates, and the libraries that they use. They may depend only on each other,
    /// and `api` on none of them.
    const FOR_CLIENTS: [&str; 13] = [
        "api",
        "bench",
        "bolt",
        "usage",
        "client",
        "connection",
        "console",
        "ctl",
        "discovery",
        "launcher",
        "net",
        "proxy",
        "tls",
    ];
    for name in FOR_CLIENTS {
        let manifest = fs::read_to_string(crate_directory(name).join("Cargo.toml"));
        for line in manifest.expect("a manifest").lines() {
            let needed =
                line.strip_prefix("tenure-").and_then(|rest| rest.split(['.', ' ']).next());
            let is_allowed = |needed| name != "api" && FOR_CLIENTS.contains(&needed);
            assert!(needed.is_none_or(is_allowed), "{name} depends on {line}");
        }
    }
}

/// Each published crate must have an example in its README, and must not cite `docs/`, to which its
/// readers have no access.
#[test]
fn reusable_crates_have_an_example_and_cite_nothing_outside_their_package() {
    for name in REUSABLE {
        let directory = crate_directory(name);
        let readme = fs::read_to_string(directory.join("README.md")).unwrap_or_default();
        assert!(readme.contains("```rust"), "{name} has no README with an example");
        let sources = rust_files_below(&directory.join("src"))
            .into_iter()
            .filter(|(file, _)| !file.ends_with("/tests.rs"));
        for (file, text) in sources.chain([(format!("README of {name}"), readme)]) {
            assert!(!text.contains("docs/"), "{file} cites a document of the repository");
        }
    }
}

#[test]
fn every_crate_forbids_unsafe_code_and_wants_docs() {
    for name in crates() {
        let source = crate_directory(&name).join("src");
        let top = ["lib.rs", "main.rs"]
            .map(|name| source.join(name))
            .into_iter()
            .find(|path| path.exists());
        let top = top.unwrap_or_else(|| panic!("{} has no lib.rs or main.rs", source.display()));
        let text = fs::read_to_string(&top).expect("source is text");
        for attribute in ["#![forbid(unsafe_code)]", "#![warn(missing_docs)]"] {
            assert!(text.contains(attribute), "{} lacks {attribute}", top.display());
        }
    }
}

#[test]
fn no_file_exceeds_the_line_limit() {
    for (file, source) in rust_files() {
        let lines = source.lines().count();
        assert!(lines <= MAX_LINES, "{file} has {lines} lines: find the seam");
    }
}

#[test]
fn every_source_file_starts_with_a_module_comment() {
    for (file, source) in rust_files() {
        if file.contains("/src/") {
            assert!(source.starts_with("//!"), "{file} does not begin with what it is");
        }
    }
}

/// If an error includes its cause in its message and also returns it as its source, the cause is
/// printed twice in a chain of causes. Tenure's errors include the cause in the message, because
/// they are often converted to text. They store it in `r#source`, a field that `thiserror` does not
/// treat as the source.
#[test]
fn an_error_names_its_cause_once() {
    let mut found = Vec::new();
    for (file, source) in rust_files() {
        let lines: Vec<(usize, &str)> =
            code_lines(&source).map(|(at, line)| (at, line.trim())).collect();
        for (position, &(line, text)) in lines.iter().enumerate() {
            let hands_on = (text.starts_with("source: ") && text.ends_with("Error,"))
                || text.contains("(#[from]");
            let last_attribute =
                lines[..position].iter().rev().find(|(_, text)| text.starts_with("#[error("));
            let is_transparent =
                last_attribute.is_some_and(|(_, text)| text.contains("transparent"));
            if hands_on && last_attribute.is_some() && !is_transparent {
                found.push(format!("{file}:{line}: {text}"));
            }
        }
    }
    assert!(found.is_empty(), "causes that are told twice:\n{}", found.join("\n"));
}

/// Phrases that comments and documents must not use, each with a suggested replacement.
const STUMBLES: [(&str, &str); 14] = [
    ("folder", "directory"),
    ("processor time", "CPU time"),
    ("under way", "in flight, in progress"),
    (" an answer", "a response"),
    ("stranger", "unknown peer"),
    ("blank entr", "no-op"),
    ("Who ", "a noun: \"a removed member\""),
    ("hoever", "a noun, or \"every … that\""),
    ("anew", "again, from the beginning"),
    ("for ever ", "forever, without end"),
    ("in the midst", "in the middle, during"),
    ("hangs on", "depends on, is attached to"),
    ("many a ", "many"),
    (" be it ", "whether"),
];

/// Comments and documents are written for newcomers. This test rejects the phrases in `STUMBLES`,
/// which readers have found hard to understand.
#[test]
fn comments_and_documents_are_in_plain_english() {
    let mut found = Vec::new();
    let mut look = |file: &str, line: usize, text: &str| {
        // Skip text in backticks, which is code or a quotation.
        let text: String = text.split('`').step_by(2).collect();
        for (stumble, instead) in STUMBLES {
            // A question may begin with "Who".
            if text.contains(stumble) && !text.ends_with('?') {
                found.push(format!("{file}:{line}: \"{}\": {instead}", stumble.trim()));
            }
        }
    };
    for (file, source) in rust_files() {
        for (at, line) in
            source.lines().enumerate().filter(|(_, line)| line.trim_start().starts_with("//"))
        {
            look(&file, at + 1, line);
        }
    }
    let documents = files_below(&root().join("docs")).into_iter().chain(
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"]
            .map(|name| root().join(name)),
    );
    for path in documents.filter(|path| path.extension().is_some_and(|extension| extension == "md"))
    {
        let text = fs::read_to_string(&path).expect("a document is text");
        text.lines()
            .enumerate()
            .for_each(|(at, line)| look(&path.display().to_string(), at + 1, line));
    }
    assert!(found.is_empty(), "hard to read:\n{}", found.join("\n"));
}

/// The ids of the behaviours that docs/internals/behaviours.md promises for this version. Each
/// entry is a letter and a range of numbers: `("m", 1..=9)` stands for M1 to M9.
const BEHAVIOURS: [(&str, std::ops::RangeInclusive<u32>); 11] = [
    ("m", 1..=9),
    ("q", 1..=5),
    ("f", 1..=2),
    ("t", 1..=3),
    ("e", 1..=11),
    ("r", 1..=10),
    ("p", 1..=3),
    ("l", 1..=4),
    ("c", 1..=5),
    ("a", 1..=4),
    ("z", 1..=7),
];

#[test]
fn every_promised_behaviour_has_a_test_named_for_it() {
    let mut named = BTreeSet::new();
    for (_, source) in rust_files() {
        let mut is_test = false;
        for (_, line) in code_lines(&source) {
            let line = line.trim_start();
            is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
            let line = line.strip_prefix("async ").unwrap_or(line);
            if let Some(name) = line.strip_prefix("fn ")
                && std::mem::take(&mut is_test)
            {
                let is_number = |word: &&str| {
                    word.len() <= 3 && word.ends_with(|end: char| end.is_ascii_digit())
                };
                named.extend(name.split('_').take_while(is_number).map(str::to_owned));
            }
        }
    }
    let wanted = BEHAVIOURS
        .iter()
        .flat_map(|(letter, numbers)| numbers.clone().map(move |n| format!("{letter}{n}")));
    let missing: Vec<String> = wanted.filter(|name| !named.contains(name)).collect();
    assert!(missing.is_empty(), "no test is named for {}", missing.join(", "));
}

/// Every test in the module `overload`, and no other test, must have `#[ignore = "overload"]`,
/// because `.ci/run` and `.ci/run-stage` select the ignored end-to-end tests by their module.
#[test]
fn overload_tests_are_ignored_and_no_others_for_that_reason() {
    for (file, source) in rust_files_below(&root().join("tenure/tests/end_to_end")) {
        let tests = source.matches("test]\n").count();
        let expected = if file.contains("/overload/") { tests } else { 0 };
        assert_eq!(source.matches("#[ignore = \"overload\"]").count(), expected, "{file}");
    }
}
