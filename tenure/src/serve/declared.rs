//! The flags of a declared cluster, and the [`Platform`] on which its supervisor runs.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::anyhow;
use clap::Args;
use tenure_ctl::text_file;
use tenure_server::Config;
use tenure_supervisor::{
    Declaration, DeclaredMember, LocalFuture, Platform, Recovery, RecoverySource, StatefulSet,
};
use tokio::process::Command;

use super::backup::BackupArguments;

/// The flags of `serve` that let the members manage their own membership.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Declared cluster")]
pub(super) struct DeclaredArguments {
    /// Bootstrap, add, replace and remove members to match a declaration: statefulset:NAME in the
    /// pod's namespace, or file:PATH (JSON). Replaces --initial-cluster
    #[arg(
        long,
        value_name = "SOURCE",
        value_parser = location,
        conflicts_with_all = ["discovery_srv", "discovery_endpoints"]
    )]
    declared_cluster: Option<Location>,
    /// Port on which the members of a declared cluster read each other's status, with the hosts and
    /// TLS settings of the peer port. Must be the same on all members
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 2382,
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    pub(super) declared_cluster_port: u16,
}

/// The value of `--declared-cluster`.
#[derive(Clone, Debug)]
enum Location {
    StatefulSet(String),
    File(PathBuf),
}

fn location(text: &str) -> Result<Location, &'static str> {
    match text.split_once(':').filter(|(_, rest)| !rest.is_empty()) {
        Some(("statefulset", name)) => Ok(Location::StatefulSet(name.to_owned())),
        Some(("file", path)) => Ok(Location::File(path.into())),
        _ => Err("it must be statefulset:NAME or file:PATH"),
    }
}

impl DeclaredArguments {
    /// Returns the supervisor's platform, or `None` without `--declared-cluster`.
    pub(super) fn platform(
        &self,
        config: &Config,
        backup: &BackupArguments,
    ) -> anyhow::Result<Option<Box<dyn Platform>>> {
        let source = match &self.declared_cluster {
            None => return Ok(None),
            Some(Location::File(path)) => Source::File(path.clone()),
            Some(Location::StatefulSet(name)) => {
                let set = StatefulSet::from_pod(name, DeclaredMember::from_config(config)?);
                Source::StatefulSet(set.map_err(|why| anyhow!("--declared-cluster: {why}"))?)
            }
        };
        Ok(Some(Box::new(RealPlatform { source, backup_variables: backup.variables() })))
    }
}

enum Source {
    StatefulSet(StatefulSet),
    File(PathBuf),
}

struct RealPlatform {
    source: Source,
    /// The environment variables that make `backup restore` default to the member's own backup.
    backup_variables: Vec<(&'static str, OsString)>,
}

impl Platform for RealPlatform {
    fn read_declaration(&self) -> LocalFuture<'_, Result<Declaration, String>> {
        match &self.source {
            Source::StatefulSet(set) => Box::pin(set.read()),
            Source::File(path) => Box::pin(async move {
                let json = text_file::read(path).map_err(|error| error.to_string());
                let declaration = json.and_then(|json| Declaration::from_json(json.as_bytes()));
                declaration.map_err(|why| format!("{}: {why}", path.display()))
            }),
        }
    }

    fn check_no_earlier_volumes<'a>(
        &'a self,
        declaration: &'a Declaration,
    ) -> LocalFuture<'a, Result<(), String>> {
        match &self.source {
            Source::StatefulSet(set) => Box::pin(set.check_no_earlier_volumes(declaration)),
            Source::File(_) => Box::pin(async { Ok(()) }),
        }
    }

    fn restore<'a>(
        &'a self,
        recovery: &'a Recovery,
        config: &'a Config,
    ) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let output = self.run_restore(recovery, config).await;
            let output = output.map_err(|error| format!("cannot run the restore: {error}"))?;
            if output.status.code().is_none() {
                return Err(format!(
                    "the restore was killed ({}); check the memory limit",
                    output.status
                ));
            }
            if !output.status.success() {
                let message = String::from_utf8_lossy(&output.stderr);
                return Err(format!("{} ({})", message.trim(), output.status));
            }
            // Later lines advise on a restore by hand.
            let report = String::from_utf8_lossy(&output.stdout);
            for line in report.lines().filter(|line| line.starts_with("replayed")) {
                tracing::info!("{line}");
            }
            Ok(())
        })
    }
}

impl RealPlatform {
    /// Runs the restore command in a child process, which keeps the supervisor responsive, and
    /// returns all memory of the replay to the system.
    async fn run_restore(
        &self,
        recovery: &Recovery,
        config: &Config,
    ) -> std::io::Result<std::process::Output> {
        let has = |flag| recovery.args.iter().any(|it| it.split('=').next() == Some(flag));
        let mut command = Command::new(tenure_launcher::own_program());
        // The binary may have been started under the name `etcd`.
        command.arg0("tenure");
        if recovery.from == RecoverySource::Backup {
            command.args(["backup", "restore"]).envs(self.backup_variables.clone());
            command.args((!has("--to")).then_some("--to=latest"));
        } else {
            command.args(["snapshot", "restore"]);
        }
        let peer_url = config.advertised_peer_urls()[0].to_string();
        command.arg("--data-dir").arg(&config.data_dir);
        command.args(["--name", &config.name, "--initial-advertise-peer-urls", &peer_url]);
        command.arg("--initial-cluster").args(&config.initial_cluster);
        command.arg("--initial-cluster-token").args(&config.initial_cluster_token);
        command.args(&recovery.args).stdin(Stdio::null()).kill_on_drop(true).output().await
    }
}
