//! The commands that load a snapshot file: `snapshot restore`, and `du --snapshot`.

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

use clap::{Args, Command, FromArgMatches};
use tenure_api::pb::tenurepb::{UsageRequest, UsageResponse};
use tenure_ctl::{MemberArguments, RestoreArguments};
use tenure_server::{Config, RestoreOptions};

use crate::serve::ServeArguments;
use crate::stdout;

/// Restores a snapshot file into a new data directory. An error is a message for the user.
pub(crate) async fn restore(arguments: RestoreArguments) -> Result<(), String> {
    let config = config(&arguments.member)?;
    let file = File::open(&arguments.file)
        .map_err(|error| format!("{}: {error}", arguments.file.display()))?;
    let options = RestoreOptions {
        skip_hash_check: arguments.skip_hash_check,
        keep_revisions: arguments.member.keep_revisions,
        keep_leases: arguments.member.keep_leases,
        bump_revision: arguments.bump_revision,
        mark_compacted: arguments.mark_compacted,
    };
    tenure_server::restore(&config, file, options).await.map_err(|error| error.to_string())?;
    print_next_step(&config);
    Ok(())
}

/// Reports the largest prefixes of a snapshot file, or of a copy of etcd's database.
pub(crate) fn usage(path: &Path, request: &UsageRequest) -> Result<UsageResponse, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    tenure_server::usage_of(&file, request).map_err(|error| error.to_string())
}

/// Returns the configuration that `serve` would have with the same flags.
pub(crate) fn config(arguments: &MemberArguments) -> Result<Config, String> {
    let words = [
        ("--data-dir", arguments.data_dir.as_ref()),
        ("--wal-dir", arguments.wal_dir.as_ref()),
        ("--name", Some(&arguments.name)),
        ("--initial-cluster", arguments.initial_cluster.as_ref()),
        ("--initial-cluster-token", arguments.initial_cluster_token.as_ref()),
        ("--initial-advertise-peer-urls", arguments.initial_advertise_peer_urls.as_ref()),
    ];
    let words =
        words.into_iter().filter_map(|(flag, value)| Some([OsString::from(flag), value?.clone()]));
    let command = ServeArguments::augment_args(Command::new("restore").no_binary_name(true));
    let matches =
        command.try_get_matches_from(words.flatten()).map_err(|error| error.to_string())?;
    let config =
        ServeArguments::from_arg_matches(&matches).map_err(|error| error.to_string())?.config();
    config.map_err(|error| error.to_string())
}

/// Prints how to start a member that has been restored.
pub(crate) fn print_next_step(config: &Config) {
    let data_dir = config.data_dir.display();
    stdout::print_line(&format!("restored into {data_dir}: start the member with that --data-dir"));
}
