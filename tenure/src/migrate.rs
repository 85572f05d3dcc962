//! `tenure migrate`: the commands that are used before and after a migration from etcd. The
//! migration itself is done by running `tenure serve` on etcd's data directory.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tenure_migrate::{EtcdLock, Layout, Loss, MigrateError};
use tenure_server::FLAG_NAMES;

use crate::{stderr, stdout};

/// The subcommands of `migrate`.
#[derive(Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Check whether an etcd data directory can be migrated, and what that requires (read-only)
    Check {
        #[command(flatten)]
        directories: Directories,
        /// The --max-learners of the member
        #[arg(long, value_name = "COUNT", default_value_t = 1)]
        max_learners: usize,
        #[command(flatten)]
        take_over: TakeOverArguments,
    },
    /// Export a stopped member's data as an etcd data directory with the same ids
    Export {
        #[command(flatten)]
        directories: Directories,
        /// The new data directory, which must be empty or missing
        #[arg(long, value_name = "DIR")]
        output: PathBuf,
        /// Export for the member with this name [default: the owner of the source directory]
        #[arg(long, value_name = "NAME")]
        member: Option<String>,
        /// Accept that the znodes are left out, which etcd cannot serve
        #[arg(long)]
        skip_znodes: bool,
        /// Accept that the quotas and write rates are left out, which etcd does not have
        #[arg(long)]
        skip_quotas: bool,
    },
    /// Remove the etcd files that a migration has kept; the member may be running
    Cleanup {
        #[command(flatten)]
        directories: Directories,
    },
}

/// The arguments of `serve` and `migrate check` that accept a loss in a take-over.
#[derive(Clone, Debug, Args)]
pub(crate) struct TakeOverArguments {
    /// Take over or follow etcd although it has keys of the v2 API, which are left out
    #[arg(long, help_heading = "Migration from etcd")]
    skip_v2_keys: bool,
    /// Take over etcd's data directory although its WAL has a gap, and leave out what follows it
    #[arg(long, help_heading = "Migration from etcd")]
    skip_entries_after_gap: bool,
}

impl TakeOverArguments {
    pub(crate) fn accepted_losses(&self) -> Vec<Loss> {
        Loss::selected([
            (Loss::V2Keys, self.skip_v2_keys),
            (Loss::EntriesAfterGap, self.skip_entries_after_gap),
        ])
    }
}

/// The arguments that name a member's data directory and WAL directory.
#[derive(Debug, Args)]
pub(crate) struct Directories {
    /// The data directory
    #[arg(value_name = "DIR")]
    data_dir: PathBuf,
    /// The --wal-dir of the member, if it has one
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

impl Directories {
    fn layout(&self) -> Layout {
        Layout::new(&self.data_dir, self.wal_dir.as_deref())
    }
}

pub(crate) fn main(command: &MigrateCommand) -> ExitCode {
    match run(command) {
        Ok(text) => stdout::write(text).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
        Err(error) => {
            stderr::print_line(&format!("Error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: &MigrateCommand) -> Result<String, MigrateError> {
    let (MigrateCommand::Check { directories, .. }
    | MigrateCommand::Export { directories, .. }
    | MigrateCommand::Cleanup { directories }) = command;
    directories.layout().check_access()?;
    Ok(match command {
        MigrateCommand::Check { directories, max_learners, take_over } => {
            let layout = directories.layout();
            let is_running = matches!(EtcdLock::take(&layout), Err(MigrateError::Locked { .. }));
            if is_running {
                stderr::print_line(
                    "etcd is running on this directory: its files change while they are read, \
                     so retry if the check fails",
                );
            }
            let report = tenure_migrate::check(
                &layout,
                *max_learners,
                tenure_server::available_memory_bytes(),
                &take_over.accepted_losses(),
            )?;
            format!(
                "{report}It can be taken over: stop etcd, and run `tenure serve` with the \
                 same flags.\n"
            )
        }
        MigrateCommand::Export {
            directories: Directories { data_dir, wal_dir },
            output,
            member,
            skip_znodes,
            skip_quotas,
        } => tenure_migrate::export(
            data_dir,
            wal_dir.as_deref(),
            member.as_deref(),
            output,
            &Loss::selected([(Loss::Znodes, *skip_znodes), (Loss::Quotas, *skip_quotas)]),
            &FLAG_NAMES,
        )?
        .to_string(),
        MigrateCommand::Cleanup { directories } => {
            format!(
                "removed {} MiB of etcd's files\n",
                directories.layout().remove_backups()?.div_ceil(1 << 20)
            )
        }
    })
}
