//! `tenure salvage`: saves the readable part of a stopped member's state as a snapshot.

use std::error::Error;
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
    /// Write the snapshot even if values are lost: without their keys and the history up to them,
    /// and with a guess for each comparison that needs one
    #[arg(long)]
    skip_lost_values: bool,
}

pub(crate) fn main(arguments: &SalvageArguments) -> ExitCode {
    let SalvageArguments { data_dir, wal_dir, output, skip_lost_values } = arguments;
    let accept = |salvaged: &_| if *skip_lost_values { Ok(()) } else { refuse_losses(salvaged) };
    let salvaged = match tenure_server::salvage(data_dir, wal_dir.as_deref(), output, accept) {
        Ok(salvaged) => salvaged,
        Err(error) => {
            stderr::print_line(&format!("Error: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let Salvaged { state, lost, .. } = &salvaged;
    let mut text = losses(&salvaged, "deleted the key");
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

fn refuse_losses(salvaged: &Salvaged) -> Result<(), Box<dyn Error>> {
    let losses = losses(salvaged, "the key would be left out");
    if losses.is_empty() {
        return Ok(());
    }
    let advice = "No snapshot was written (accept these losses with --skip-lost-values).";
    Err(format!("data would be lost:\n{losses}{advice}").into())
}

/// Returns a line for each lost value, and for each log entry that needs one. `if_current` is the
/// effect of the loss of a key's current value.
fn losses(Salvaged { lost, uncertain_entries, .. }: &Salvaged, if_current: &str) -> String {
    let mut text = String::new();
    for value in lost {
        let effect = if value.is_current { if_current } else { "only an old revision" };
        let _ = writeln!(text, "lost the value of {value}: {effect}");
    }
    for index in uncertain_entries {
        let _ = writeln!(
            text,
            "log entry {index} needs a lost value: its result may be wrong if it compares it"
        );
    }
    text
}
