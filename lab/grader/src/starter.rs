//! `tenure lab starter`: writes a program that handles the protocol, and leaves Raft to a student.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;

use crate::terminal;

/// The language of a starter.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Language {
    /// Python, with only its standard library
    Python,
    /// Go, with only its standard library
    Go,
    /// Rust, with serde
    Rust,
}

macro_rules! files {
    ($directory:literal: $($name:literal)*) => {
        &[$(($name, include_str!(concat!("../starters/", $directory, "/", $name))),)*]
    };
}

/// Writes the starter's files into `directory`, unless one of them exists.
pub(crate) fn write(language: Language, directory: &Path) -> anyhow::Result<()> {
    let files: &[(&str, &str)] = match language {
        Language::Python => files!("python": "README.md" "node.py" "raft.py"),
        Language::Go => files!("go": "README.md" "go.mod" "node.go" "raft.go"),
        Language::Rust => files!("rust": "README.md" "Cargo.toml" "src/main.rs" "src/node.rs"),
    };
    for (name, _) in files {
        let path = directory.join(name);
        anyhow::ensure!(!path.exists(), "{} exists; choose another directory", path.display());
    }
    for (name, text) in files {
        let path = directory.join(name);
        let mode = if text.starts_with("#!/") { 0o777 } else { 0o666 };
        fs::create_dir_all(path.parent().unwrap_or(directory))
            .and_then(|()| OpenOptions::new().write(true).create_new(true).mode(mode).open(&path))
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    terminal::print(&format!("Begin with {}", directory.join("README.md").display()));
    Ok(())
}
