//! `tenure zk convert-config`: writes the configuration of a member that replaces a ZooKeeper
//! server.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use tenure_zookeeper::site::{Conversion, Target, Version, ZooCfg};

const CONFIG_FILE: &str = "tenure.yaml";

/// The arguments of `tenure zk convert-config`.
#[derive(Debug, Args)]
pub(super) struct ConvertArguments {
    /// The server's zoo.cfg. Relative paths in it are resolved from the current directory
    #[arg(value_name = "FILE")]
    zoo_cfg: PathBuf,
    /// A system property of ZooKeeper's JVM, such as -Djava.security.auth.login.config=FILE; may be
    /// repeated
    #[arg(short = 'D', value_name = "NAME=VALUE", allow_hyphen_values = true)]
    properties: Vec<String>,
    /// The directory for tenure.yaml, the certificates and the password of root
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// ZooKeeper's release, such as 3.8.4, which decides its defaults [default: ask the running
    /// server at its clientPort]
    #[arg(long, value_name = "VERSION")]
    zookeeper_version: Option<Version>,
    /// Convert although this setting cannot be honoured; may be repeated
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    accept_loss: Vec<String>,
    /// The server's id [default: the file myid in its dataDir]
    #[arg(long, value_name = "ID")]
    myid: Option<u64>,
    /// This server's host as the other servers list it, if its own line has 0.0.0.0
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// The member's data directory
    #[arg(long, value_name = "DIR", default_value = "/var/lib/tenure")]
    data_dir: PathBuf,
    /// The port for the other members. Like the next two, it is 10 higher for each further server
    /// on the same host
    #[arg(long, value_name = "PORT", default_value_t = 2380)]
    peer_port: u16,
    /// The host at which the member serves etcd's API, without TLS. With one that the other hosts
    /// can reach, `tenure top` and the commands with --cluster see all members
    #[arg(long, value_name = "HOST", default_value = "127.0.0.1")]
    etcd_host: String,
    /// The port for etcd's API, through which the cluster is administered
    #[arg(long, value_name = "PORT", default_value_t = 2379)]
    etcd_port: u16,
    /// The loopback port that accepts `tenure zk migrate`
    #[arg(long, value_name = "PORT", default_value_t = 2378)]
    import_port: u16,
}

/// Writes the files, and returns the report. Writes nothing unless a member accepts them.
pub(super) fn run(arguments: &ConvertArguments) -> anyhow::Result<String> {
    let target = Target {
        directory: std::path::absolute(&arguments.output)?,
        data_dir: std::path::absolute(&arguments.data_dir)?,
        id: arguments.myid,
        version: arguments.zookeeper_version,
        host: arguments.host.clone(),
        peer_port: arguments.peer_port,
        etcd_host: arguments.etcd_host.clone(),
        etcd_port: arguments.etcd_port,
        import_port: arguments.import_port,
        accepted_losses: arguments.accept_loss.clone(),
    };
    let pairs = arguments.properties.iter().map(|it| it.split_once('=').unwrap_or((it, "")));
    let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let conversion = ZooCfg::read(&arguments.zoo_cfg)?.convert(&properties, &target)?;

    check(&conversion)
        .context("a member would not start with the result, so nothing was written")?;

    let files = files(&conversion, &target.directory);
    for (path, _) in &files {
        ensure!(!path.exists(), "{} exists already", path.display());
    }
    let directory = &target.directory;
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    let mut report = String::new();
    for (path, content) in &files {
        write_private(path, content).with_context(|| path.display().to_string())?;
        writeln!(report, "wrote {}", path.display())?;
    }
    if !conversion.unnecessary.is_empty() {
        writeln!(report, "not needed: {}", conversion.unnecessary.join(", "))?;
    }
    for (name, advice) in &conversion.dropped {
        writeln!(report, "NOT CARRIED OVER: {name}: {advice}")?;
    }
    for note in &conversion.notes {
        writeln!(report, "note: {note}")?;
    }
    Ok(report)
}

/// Lets the member's own code read the result, from a private directory that is removed again.
fn check(conversion: &Conversion) -> anyhow::Result<()> {
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    for (path, content) in files(conversion, directory.path()) {
        write_private(&path, &content).with_context(|| path.display().to_string())?;
    }
    let prefix = format!("{}/", directory.path().display());
    crate::serve::check_file(&directory.path().join(CONFIG_FILE))
        .map_err(|error| anyhow!("{}", format!("{error:#}").replace(&prefix, "")))
}

/// Returns the paths and contents of the files, if they are in `directory`.
fn files(conversion: &Conversion, directory: &Path) -> Vec<(PathBuf, String)> {
    let others = conversion.files.iter().map(|it| (directory.join(it.name), it.content.clone()));
    [(directory.join(CONFIG_FILE), yaml(conversion, directory))].into_iter().chain(others).collect()
}

/// Returns the text of the configuration file.
fn yaml(conversion: &Conversion, directory: &Path) -> String {
    let path = |name| directory.join(name).to_string_lossy().into_owned();
    let paths = conversion.files.iter().map(|file| (file.key, path(file.name)));
    let mut keys: Vec<_> = (conversion.keys.iter().cloned().chain(paths))
        .map(|(key, value)| (key.split_once('.').unwrap_or(("", key)), value))
        .collect();
    keys.sort_by_key(|((block, _), _)| *block);
    let mut text = "# For `tenure serve --config-file`. After the migration, remove \
                    listen-zookeeper-import-url.\n"
        .to_owned();
    let mut last_block = "";
    for ((block, key), value) in keys {
        if std::mem::replace(&mut last_block, block) != block {
            let _ = writeln!(text, "{block}:");
        }
        let indent = if block.is_empty() { "" } else { "  " };
        // A string of JSON is one of YAML too.
        let value = if value == "true" { true.into() } else { serde_json::Value::from(value) };
        let _ = writeln!(text, "{indent}{key}: {value}");
    }
    text
}

/// Creates a file that only its owner can read, since it may have a key or a password.
fn write_private(path: &Path, content: &str) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}
