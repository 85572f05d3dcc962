//! The measured systems: the addresses, command lines and configuration files of their members.
//!
//! A member listens at 127.0.0.1, and its proxies at the same port of other loopback addresses.
//! Tenure and etcd advertise one proxy to all their peers. ZooKeeper listens at the address that it
//! advertises, so its servers have host names, and each has its own hosts file. There, its own name
//! stands for 127.0.0.1, and the other names for proxies that only this server uses.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use clap::ValueEnum;
use tenure_launcher::{initial_cluster, member_flags};
use tenure_proxy::{Dialer, Route};

use super::tls::{CA_FILE, IDENTITY_FILE};

/// A server, and the protocol that its clients speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum System {
    /// Tenure, through etcd's API
    Tenure,
    /// etcd
    Etcd,
    /// Tenure, through ZooKeeper's protocol
    TenureZk,
    /// ZooKeeper
    Zookeeper,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Tenure => "tenure",
            System::Etcd => "etcd",
            System::TenureZk => "tenure-zk",
            System::Zookeeper => "zookeeper",
        }
    }

    pub(crate) fn speaks_grpc(self) -> bool {
        matches!(self, System::Tenure | System::Etcd)
    }
}

/// One of a member's consecutive ports.
#[derive(Clone, Copy)]
pub(crate) enum Port {
    /// The port of the benchmark's clients.
    Client,
    Peer,
    /// ZooKeeper's election port, or the port for etcd's API of [`System::TenureZk`].
    Extra,
}

impl Port {
    pub(crate) const ALL: [Port; 3] = [Port::Client, Port::Peer, Port::Extra];
}

/// The settings of one cluster.
pub(crate) struct Setup {
    pub(crate) system: System,
    /// The server's binary, or ZooKeeper's class path.
    pub(crate) program: PathBuf,
    pub(crate) members: usize,
    pub(crate) has_tls: bool,
    /// The directory for the members' data, configuration and certificates.
    pub(crate) directory: PathBuf,
    /// The directory for the members' output.
    pub(crate) logs: PathBuf,
    pub(crate) base_port: u16,
}

impl Setup {
    /// The address at which a member itself listens.
    pub(crate) fn address(&self, member: usize, port: Port) -> SocketAddr {
        let offset = member * Port::ALL.len() + port as usize;
        (Ipv4Addr::LOCALHOST, self.base_port + offset as u16).into()
    }

    /// The proxies that the cluster needs.
    pub(crate) fn routes(&self) -> Vec<Route> {
        let mut routes = Vec::new();
        for to in 0..self.members {
            if self.system == System::Zookeeper {
                for from in (0..self.members).filter(|from| *from != to) {
                    let ports = [Port::Peer, Port::Extra];
                    routes.extend(ports.map(|port| self.route(Some(from), to, port)));
                }
            } else {
                routes.push(self.route(None, to, Port::Peer));
            }
        }
        routes
    }

    fn route(&self, from: Option<usize>, to: usize, port: Port) -> Route {
        let target = self.address(to, port);
        let listen = (proxy_host(from.unwrap_or(0)), target.port()).into();
        let dialer = from.map_or(Dialer::ByProcess, Dialer::Only);
        // ZooKeeper's followers need the wait: a leader opens its port only after the election.
        Route { listen, target, to, dialer, waits_for_target: true }
    }

    /// All names and IP addresses under which a member can appear.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let hosts = |member| [name(member), proxy_host(member).to_string()];
        (0..self.members).flat_map(hosts).chain([Ipv4Addr::LOCALHOST.to_string()]).collect()
    }

    pub(crate) fn executable(&self) -> &Path {
        if self.system == System::Zookeeper { Path::new("java") } else { &self.program }
    }

    /// Adds a member's arguments to `command`, and writes the files that they name.
    pub(crate) fn configure(&self, member: usize, command: &mut Command) -> io::Result<()> {
        match self.system {
            System::Etcd => self.add_flags(member, Port::Client, command),
            System::Tenure => self.add_flags(member, Port::Client, command.arg("serve")),
            System::TenureZk => {
                self.add_flags(member, Port::Extra, command.arg("serve"));
                let scheme = if self.has_tls { "tls" } else { "tcp" };
                let address = self.address(member, Port::Client);
                command.arg(format!("--listen-zookeeper-urls={scheme}://{address}"));
            }
            System::Zookeeper => self.configure_zookeeper(member, command)?,
        }
        Ok(())
    }

    fn add_flags(&self, member: usize, grpc_port: Port, command: &mut Command) {
        let scheme = if self.has_tls { "https" } else { "http" };
        let own = |port| format!("{scheme}://{}", self.address(member, port));
        let proxy = |to| format!("{scheme}://{}", self.route(None, to, Port::Peer).listen);
        let data = self.directory.join(name(member));
        command.args(member_flags(&name(member), &data, &own(grpc_port), &own(Port::Peer)));
        command.args(["--initial-advertise-peer-urls", &proxy(member)]);
        let members = (0..self.members).map(|member| (name(member), proxy(member)));
        command.args(["--initial-cluster", &initial_cluster(members)]);
        if self.has_tls {
            let files = [("cert", IDENTITY_FILE), ("key", IDENTITY_FILE), ("trusted-ca", CA_FILE)];
            for prefix in ["--", "--peer-"] {
                command.arg(format!("{prefix}client-cert-auth"));
                for (flag, file) in files {
                    command.arg(format!("{prefix}{flag}-file")).arg(self.directory.join(file));
                }
            }
        }
    }

    fn configure_zookeeper(&self, member: usize, command: &mut Command) -> io::Result<()> {
        let data = self.directory.join(name(member));
        let host = |other| {
            let address = if other == member { Ipv4Addr::LOCALHOST } else { proxy_host(member) };
            format!("{address} {}\n", name(other))
        };
        fs::create_dir_all(&data)?;
        fs::write(data.join("hosts"), (0..self.members).map(host).collect::<Vec<_>>().concat())?;
        fs::write(data.join("myid"), (member + 1).to_string())?;
        fs::write(data.join("zoo.cfg"), self.zookeeper_settings(member, &data).join("\n"))?;
        command.arg(format!("-Djdk.net.hosts.file={}", data.join("hosts").display()));
        command.args(["-Xmx1000m", "-cp"]).arg(&self.program);
        command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(data.join("zoo.cfg"));
        Ok(())
    }

    /// The lines of `zoo.cfg`. The timeouts are those of ZooKeeper's sample configuration.
    fn zookeeper_settings(&self, member: usize, data: &Path) -> Vec<String> {
        let client = if self.has_tls { "secureClient" } else { "client" };
        let mut lines = vec![
            "tickTime=2000\ninitLimit=10\nsyncLimit=5".to_owned(),
            "maxClientCnxns=0\nadmin.enableServer=false".to_owned(),
            format!("dataDir={}", data.display()),
            format!("{client}PortAddress={}", Ipv4Addr::LOCALHOST),
            format!("{client}Port={}", self.address(member, Port::Client).port()),
        ];
        for other in 0..self.members {
            let peer = self.address(other, Port::Peer).port();
            let election = self.address(other, Port::Extra).port();
            lines.push(format!("server.{}={}:{peer}:{election}", other + 1, name(other)));
        }
        if self.has_tls {
            let factory = "org.apache.zookeeper.server.NettyServerCnxnFactory";
            lines.push(format!("sslQuorum=true\nserverCnxnFactory={factory}"));
            for prefix in ["ssl", "ssl.quorum"] {
                for (store, file) in [("keyStore", IDENTITY_FILE), ("trustStore", CA_FILE)] {
                    let path = self.directory.join(file);
                    lines.push(format!("{prefix}.{store}.location={}", path.display()));
                }
            }
        }
        lines
    }
}

/// A member's name, which is also its host name in ZooKeeper's configuration.
pub(crate) fn name(member: usize) -> String {
    format!("m{member}")
}

fn proxy_host(dialer: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 2 + dialer as u8)
}
