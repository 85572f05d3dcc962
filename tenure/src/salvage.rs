//! `tenure salvage`: saves the readable part of a stopped member's state as a snapshot.

use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tenure_server::Salvaged;

use crate::{stderr, stdout};

/// The arguments of `salvage`.
#[derive(Debug, Args)]
pub(crate) struct SalvageArguments {
    /// The data directory
    #[arg(value_name = "DIR")]
    data_dir: PathBuf,
    /// The --wal-dir of the member, if it has one
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The snapshot file to write, for `snapshot restore`; it must not exist
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

pub(crate) fn main(SalvageArguments { data_dir, wal_dir, output }: &SalvageArguments) -> ExitCode {
    let Salvaged { state, lost, uncertain_entries } =
        match tenure_server::salvage(data_dir, wal_dir.as_deref(), output) {
            Ok(salvaged) => salvaged,
            Err(error) => {
                stderr::print_line(&format!("Error: {error}"));
                return ExitCode::FAILURE;
            }
        };
    let mut text = String::new();
    for value in &lost {
        let effect = if value.is_current { "deleted the key" } else { "only an old revision" };
        let _ = writeln!(text, "lost the value of {value}: {effect}");
    }
    for index in uncertain_entries {
        let _ = writeln!(
            text,
            "log entry {index} needs a lost value: its result may be wrong if it compares it"
        );
    }
    if !lost.is_empty() {
        let _ = writeln!(text, "compacted the history at revision {}", state.compact_revision());
    }
    let keys = state.key_count();
    let znodes = state.tree().own_node_count();
    let revision = state.revision();
    let index = state.applied_index();
    let _ = writeln!(
        text,
        "saved {keys} keys and {znodes} znodes at revision {revision} and log index {index} to {}",
        output.display()
    );
    if stdout::write(text).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
