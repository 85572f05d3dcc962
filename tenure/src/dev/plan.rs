//! The members of the cluster: their names, ports and directories.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, bail};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// The offset of the cluster's last port from its base port. Each member uses three ports.
const LAST_PORT_OFFSET: u16 = 3 * NAMES.len() as u16 - 1;
/// The highest base port for which all ports of the cluster are still valid port numbers.
pub(crate) const LAST_BASE_PORT: u16 = u16::MAX - LAST_PORT_OFFSET;

/// The data directory, ports and members of the development cluster.
pub(crate) struct Plan {
    pub(crate) data: PathBuf,
    base_port: u16,
    pub(crate) members: Vec<MemberPlan>,
}

/// The name, directory and ports of one member.
pub(crate) struct MemberPlan {
    pub(crate) name: &'static str,
    pub(crate) directory: PathBuf,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    pub(crate) zookeeper_port: u16,
}

impl Plan {
    pub(crate) fn new(data: &Path, base_port: u16) -> Plan {
        let members = NAMES.iter().zip((base_port..).step_by(2)).map(|(name, port)| MemberPlan {
            name,
            directory: data.join(name),
            client_port: port,
            peer_port: port + 1,
            zookeeper_port: base_port + 2 * NAMES.len() as u16 + (port - base_port) / 2,
        });
        Plan { data: data.to_owned(), base_port, members: members.collect() }
    }

    /// Checks that all ports are free, so that a conflict is reported once here instead of in three
    /// log files.
    pub(crate) fn check_ports(&self) -> anyhow::Result<()> {
        for member in &self.members {
            for port in [member.client_port, member.peer_port, member.zookeeper_port] {
                if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
                    bail!(
                        "cannot listen on port {port}: {error}. Is another `tenure dev` running? \
                         --base-port selects other ports, and --data another directory"
                    );
                }
            }
        }
        Ok(())
    }

    /// Checks that existing data was created with the same base port, and records the port for a
    /// new cluster.
    ///
    /// Members keep the peer addresses with which they were bootstrapped, regardless of their
    /// flags.
    pub(crate) fn check_base_port(&self) -> anyhow::Result<()> {
        let data = self.data.display();
        let base_port = self.base_port;
        let file = self.data.join("base-port");
        match fs::read_to_string(&file) {
            Ok(kept) if kept.trim() == base_port.to_string() => Ok(()),
            Ok(kept) => bail!(
                "the data in {data} was created with --base-port {}: use that port, \
                 or another --data directory for a new cluster",
                kept.trim()
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir_all(&self.data).with_context(|| format!("cannot create {data}"))?;
                fs::write(&file, base_port.to_string())
                    .with_context(|| format!("cannot write {}", file.display()))
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
        }
    }

    /// The members' addresses for etcd clients, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let endpoints =
            self.members.iter().map(|member| format!("127.0.0.1:{}", member.client_port));
        endpoints.collect::<Vec<_>>().join(",")
    }

    /// The members' addresses for ZooKeeper clients, separated by commas.
    pub(crate) fn connect_string(&self) -> String {
        let addresses =
            self.members.iter().map(|member| format!("127.0.0.1:{}", member.zookeeper_port));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The value of `--initial-cluster`.
    pub(crate) fn initial_cluster(&self) -> String {
        tenure_launcher::initial_cluster(
            self.members.iter().map(|member| (member.name, member.peer_url())),
        )
    }
}

impl MemberPlan {
    pub(crate) fn client_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.client_port)
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer_port)
    }

    /// The path of the file that receives the member's standard error.
    pub(crate) fn log_path(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Creates the member's directory, if it does not exist.
    pub(crate) fn create_directory(&self) -> anyhow::Result<()> {
        let directory = &self.directory;
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))
    }
}
