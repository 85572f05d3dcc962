//! `tenure zk`: reads and changes znodes, and imports ZooKeeper's data files.

mod convert;
mod migrate;
mod script;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use serde_json::json;
use tenure_console::ReadZnode;
use tenure_ctl::ZnodeExport;
use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_zookeeper::import::{self, Database, Risks};
use tenure_zookeeper::{Address, Client, ClientError, Permission, Stat};

use crate::{stderr, stdout};

const DEFAULT_SERVER: &str = "127.0.0.1:2181";
/// The import port that `convert-config` writes by default.
const DEFAULT_IMPORT_SERVER: &str = "127.0.0.1:2378";

/// The arguments of `tenure zk`.
#[derive(Debug, Args)]
pub(crate) struct ZkArguments {
    /// The servers, separated by commas: HOST:PORT, or tls://HOST:PORT [default: 127.0.0.1:2181,
    /// and for migrate and abort the import port 127.0.0.1:2378]
    #[arg(
        long,
        global = true,
        value_name = "ADDRESSES",
        env = "ZOOKEEPER_SERVERS",
        value_delimiter = ','
    )]
    server: Vec<Address>,
    /// Authenticate with the digest scheme
    #[arg(
        long,
        global = true,
        value_name = "USER:PASSWORD",
        env = "ZOOKEEPER_DIGEST",
        hide_env_values = true
    )]
    digest: Option<String>,
    /// The CAs of the servers' certificates
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The client's certificate
    #[arg(long, global = true, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The private key of the client's certificate
    #[arg(long, global = true, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    #[command(subcommand)]
    command: ZkCommand,
}

#[derive(Debug, Subcommand)]
enum ZkCommand {
    /// List the children of a znode
    Ls {
        /// The znode
        #[arg(default_value = "/", value_parser = path)]
        path: String,
    },
    /// Print the data of a znode
    Get {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
    },
    /// Print the metadata of a znode
    Stat {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
    },
    /// Create a persistent znode, and print its path
    Create {
        /// The znode
        path: String,
        /// The data of the znode
        #[arg(default_value = "")]
        data: String,
        /// Append the parent's counter to the path
        #[arg(short, long)]
        sequential: bool,
        /// An entry of its ACL, as for set-acl; may be repeated
        #[arg(long, value_name = "ENTRY", default_value = "world:anyone:cdrwa")]
        acl: Vec<Permission>,
    },
    /// Print the ACL of a znode, an entry on each line
    #[command(alias = "getAcl")]
    GetAcl {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
    },
    /// Replace the ACL of a znode
    #[command(alias = "setAcl")]
    SetAcl {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
        /// ACL entries as SCHEME:ID:PERMISSIONS, such as world:anyone:r or sasl:ann:cdrwa;
        /// auth::cdrwa means this client's identities
        #[arg(required = true, value_name = "ENTRY")]
        entries: Vec<Permission>,
        /// Only if its ACL has this version
        #[arg(short = 'v', long, value_name = "VERSION")]
        if_version: Option<i32>,
    },
    /// Set the data of a znode
    Set {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
        /// The new data of the znode
        data: String,
        /// Only if it has this version
        #[arg(short = 'v', long, value_name = "VERSION")]
        if_version: Option<i32>,
    },
    /// Delete a znode without children
    Delete {
        /// The znode
        #[arg(value_parser = path)]
        path: String,
        /// Only if it has this version
        #[arg(short = 'v', long, value_name = "VERSION")]
        if_version: Option<i32>,
    },
    /// Load the data of a stopped ZooKeeper server into a running cluster without znodes
    Import {
        /// ZooKeeper's dataDir
        #[arg(value_name = "DIR")]
        data_dir: PathBuf,
        /// ZooKeeper's dataLogDir, if it has one
        #[arg(long, value_name = "DIR")]
        log_dir: Option<PathBuf>,
        /// Import a tree that no digest confirms. It may lack znodes
        #[arg(long)]
        skip_verification: bool,
        /// Import although the log is missing or may be cut short. The last writes may be lost
        #[arg(long)]
        skip_missing_log: bool,
        /// Only read and verify the files
        #[arg(long)]
        dry_run: bool,
    },
    /// Write the configuration of a member that replaces a ZooKeeper server
    ConvertConfig(convert::ConvertArguments),
    /// Take over from a running ZooKeeper ensemble, so that its clients keep their sessions
    Migrate(migrate::MigrateArguments),
    /// Make sure that an interrupted migration never completes; fails if it has completed
    Abort,
    /// Declare a migration finished, so that new sessions get random passwords
    Finish,
    /// Stop serving ZooKeeper's clients, and write files on which ZooKeeper continues
    ///
    /// This command uses the etcd port, and needs root.
    Export(Box<ZnodeExport>),
}

/// Validates a znode path. For an invalid path, a server would only report that there is no such
/// znode.
fn path(text: &str) -> Result<String, &'static str> {
    let is_valid = tenure_zookeeper::is_valid_path(text.as_bytes());
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected an absolute path, without a trailing slash and without . or ..")
}

pub(crate) fn main(arguments: &ZkArguments) -> ExitCode {
    match run(arguments).and_then(|output| Ok(stdout::write(output)?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::print_line(&format!("Error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &ZkArguments) -> anyhow::Result<Vec<u8>> {
    let command = &arguments.command;
    if let ZkCommand::ConvertConfig(conversion) = command {
        return convert::run(conversion).map(String::into_bytes);
    }
    if let ZkCommand::Migrate(migration) = command {
        let migrated = runtime()?.block_on(migrate::run(arguments, migration));
        return migrated.map(|()| Vec::new());
    }
    if let ZkCommand::Export(export) = command {
        let exported = runtime()?.block_on(export.run());
        return exported.map(|()| Vec::new()).map_err(|why| anyhow!(why));
    }
    if let ZkCommand::Abort = command {
        return runtime()?.block_on(migrate::abort(arguments)).map(|()| Vec::new());
    }
    // Read the files before the session is opened: reading may take longer than the session
    // timeout.
    let mut database = Database::default();
    if let ZkCommand::Import { data_dir, log_dir, skip_verification, skip_missing_log, dry_run } =
        command
    {
        let risks = Risks {
            skips_verification: *skip_verification,
            skips_missing_log: *skip_missing_log,
            ..Risks::default()
        };
        database = import::read(data_dir, log_dir.as_ref().unwrap_or(data_dir), &risks)?;
        let proof =
            if database.is_verified { "ZooKeeper's digest matches" } else { "not verified" };
        migrate::report(&database, proof);
        if *dry_run {
            return Ok(Vec::new());
        }
    }
    runtime()?.block_on(async {
        let mut client = arguments.connect().await?;
        let output = execute(&mut client, command, &database).await;
        client.close().await;
        output
    })
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

impl ZkArguments {
    fn servers(&self) -> Vec<Address> {
        let is_migration = matches!(self.command, ZkCommand::Migrate(_) | ZkCommand::Abort);
        let default = if is_migration { DEFAULT_IMPORT_SERVER } else { DEFAULT_SERVER };
        if self.server.is_empty() { Vec::from_iter(default.parse()) } else { self.server.clone() }
    }

    fn tls(&self) -> anyhow::Result<Arc<Tls>> {
        let mut settings = TlsSettings::default();
        settings.cert_file.clone_from(&self.cert_file);
        settings.key_file.clone_from(&self.key_file);
        settings.trusted_ca_file.clone_from(&self.ca_file);
        Ok(Tls::for_urls(&settings, &TlsProtocol::lenient(), &[])?)
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let client = Client::connect(&self.servers(), &*self.tls()?).await.context(
            "cannot open a session (check --server; the cluster may have no leader, \
             or be importing)",
        )?;
        self.authenticate(client).await
    }

    async fn authenticate(&self, mut client: Client) -> anyhow::Result<Client> {
        if let Some(credentials) = &self.digest {
            client.authenticate(credentials).await?;
        }
        Ok(client)
    }
}

async fn execute(
    client: &mut Client,
    command: &ZkCommand,
    database: &Database,
) -> anyhow::Result<Vec<u8>> {
    let line = |text: String| (stdout::one_line_text(text) + "\n").into_bytes();
    let (path, output): (_, Result<_, ClientError>) = match command {
        ZkCommand::Ls { path } => (
            path,
            client.children(path).await.map(|names| names.into_iter().flat_map(line).collect()),
        ),
        ZkCommand::Get { path } => {
            (path, client.get(path).await.map(|(data, _)| [&data[..], b"\n"].concat()))
        }
        ZkCommand::Stat { path } => {
            (path, client.stat(path).await.map(|stat| (describe(&stat) + "\n").into_bytes()))
        }
        ZkCommand::Create { path, data, sequential, acl } => {
            (path, client.create(path, data.as_bytes(), acl, *sequential).await.map(line))
        }
        ZkCommand::GetAcl { path } => (
            path,
            client
                .acl(path)
                .await
                .map(|acl| acl.iter().map(Permission::to_string).flat_map(line).collect()),
        ),
        ZkCommand::SetAcl { path, entries, if_version } => (
            path,
            client.set_acl(path, entries, if_version.unwrap_or(-1)).await.map(|_| Vec::new()),
        ),
        ZkCommand::Set { path, data, if_version } => (
            path,
            client.set(path, data.as_bytes(), if_version.unwrap_or(-1)).await.map(|_| Vec::new()),
        ),
        ZkCommand::Delete { path, if_version } => {
            (path, client.delete(path, if_version.unwrap_or(-1)).await.map(|()| Vec::new()))
        }
        ZkCommand::ConvertConfig(_)
        | ZkCommand::Migrate(_)
        | ZkCommand::Abort
        | ZkCommand::Export(_) => {
            unreachable!("`run` has run it")
        }
        ZkCommand::Finish => {
            client.finish_migration().await.context(
                "this needs the permission ADMIN on /, and a cluster that has taken over from \
                 ZooKeeper",
            )?;
            return Ok(line("new sessions get random passwords".to_owned()));
        }
        ZkCommand::Import { .. } => {
            import::load(database, client).await?;
            return Ok(line("imported; clients can connect now".to_owned()));
        }
    };
    output.with_context(|| path.clone())
}

/// Returns the callback with which the console reads a znode and its children. Each read opens its
/// own session.
pub(crate) fn for_console(servers: Vec<Address>) -> ReadZnode {
    const MAX_CHILDREN: usize = 500;
    let read = |servers: Vec<Address>, path: String| async move {
        anyhow::ensure!(
            !servers.is_empty(),
            "start the console with --zookeeper HOST:PORT to browse the znodes"
        );
        let tls = Tls::for_urls(&TlsSettings::default(), &TlsProtocol::lenient(), &[])?;
        let mut client = Client::connect(&servers, &tls).await?;
        let node = client.get(&path).await;
        let children = client.children(&path).await;
        client.close().await;
        let (data, stat) = node?;
        let mut children = children?;
        let more = children.drain(MAX_CHILDREN.min(children.len())..).count();
        Ok(json!({
            "data": String::from_utf8_lossy(&data),
            "stat": describe(&stat),
            "children": children,
            "more": more,
        }))
    };
    Box::new(move |path| {
        let found = read(servers.clone(), path);
        Box::pin(async {
            found.await.unwrap_or_else(|error| json!({ "error": error.to_string() }))
        })
    })
}

/// Formats a znode's metadata with the field names that zkCli prints. The times are in milliseconds
/// since the Unix epoch.
fn describe(stat: &Stat) -> String {
    let Stat {
        czxid,
        mzxid,
        ctime,
        mtime,
        version,
        cversion,
        aversion,
        ephemeral_owner,
        data_length,
        num_children,
        pzxid,
    } = stat;
    format!(
        "cZxid = {czxid:#x}\nctime = {ctime}\nmZxid = {mzxid:#x}\nmtime = {mtime}\n\
         pZxid = {pzxid:#x}\ncversion = {cversion}\ndataVersion = {version}\n\
         aclVersion = {aversion}\nephemeralOwner = {ephemeral_owner:#x}\n\
         dataLength = {data_length}\nnumChildren = {num_children}"
    )
}
