//! The directory and the ports of the cluster.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow, bail};
use tenure_launcher::Ports;

const MEMBERS: usize = 3;
/// The highest base port for which all ports of the cluster are still valid port numbers.
pub(crate) const LAST_BASE_PORT: u16 = u16::MAX - (Ports::PER_MEMBER * MEMBERS as u16 - 1);

/// The data directory and the ports of the development cluster.
pub(crate) struct Plan {
    pub(crate) data: PathBuf,
    /// The members' ports. Their extra ports are for ZooKeeper's clients.
    pub(crate) ports: Ports,
}

impl Plan {
    pub(crate) fn new(data: &Path, base_port: u16) -> Plan {
        Plan { data: data.to_owned(), ports: Ports::localhost(base_port, MEMBERS) }
    }

    /// Checks that all ports are free.
    pub(crate) fn check_ports(&self) -> anyhow::Result<()> {
        self.ports.check_free().map_err(|error| {
            anyhow!(
                "{error}. Is another `tenure dev` running? \
                 --base-port selects other ports, and --data another directory"
            )
        })
    }

    /// Checks that existing data was created with the same base port, and records the port for a
    /// new cluster.
    ///
    /// Members keep the peer addresses with which they were bootstrapped, regardless of their
    /// flags.
    pub(crate) fn check_base_port(&self) -> anyhow::Result<()> {
        let data = self.data.display();
        let base_port = self.ports.first;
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

    /// The members' addresses for ZooKeeper clients, separated by commas.
    pub(crate) fn connect_string(&self) -> String {
        let addresses = (0..MEMBERS).map(|position| self.ports.extra(position).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }
}
