//! The measured systems: the addresses, command lines and configuration files of their members.
//!
//! A member listens at 127.0.0.1, and its proxies at the same port of other loopback addresses.
//! Tenure and etcd advertise one proxy to all their peers. ZooKeeper listens at the address that it
//! advertises, so its servers have host names, and each has its own hosts file. There, its own name
//! stands for 127.0.0.1, and the other names for proxies that only this server uses.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use clap::ValueEnum;
use tenure_launcher::{Member, Ports};
use tenure_proxy::{Dialer, Route};

use super::slow_sync::{self, SlowSync};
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

/// The speed of the members' disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    Normal,
    /// Each fsync of each member takes this much longer.
    Slow(Duration),
    /// The members run in [`SlowSync`], which can slow one of them down later.
    Switchable,
}

/// The settings of one cluster.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) system: System,
    /// The server's binary, or ZooKeeper's class path.
    pub(crate) program: PathBuf,
    /// The members' ports. The extra ones are for the clients of [`System::TenureZk`], and for
    /// ZooKeeper's elections.
    pub(crate) ports: Ports,
    pub(crate) has_tls: bool,
    /// The initial one-way delay of all links. Without one, there are no proxies.
    pub(crate) link_delay: Option<Duration>,
    pub(crate) disk: Disk,
    /// The directory for the members' data, configuration and certificates.
    pub(crate) directory: PathBuf,
    /// The directory for the members' output.
    pub(crate) logs: PathBuf,
}

impl Setup {
    pub(super) fn members(&self) -> Vec<Member> {
        let mut members = self.ports.members(&self.logs);
        for (at, member) in members.iter_mut().enumerate() {
            member.data_dir = self.data_dir(at);
            member.has_tls = self.has_tls;
            member.proxy = self.link_delay.map(|_| (proxy_host(0), member.peer_port).into());
        }
        members
    }

    /// The address at which a member serves the benchmark's clients.
    pub(super) fn client_address(&self, member: usize) -> SocketAddr {
        match self.system {
            System::TenureZk => self.ports.extra(member),
            System::Tenure | System::Etcd | System::Zookeeper => self.ports.client(member),
        }
    }

    /// The proxies that the cluster needs.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut routes = Vec::new();
        if self.link_delay.is_none() {
            return routes;
        }
        for to in 0..self.ports.members {
            if self.system == System::Zookeeper {
                for from in (0..self.ports.members).filter(|from| *from != to) {
                    let targets = [self.ports.peer(to), self.ports.extra(to)];
                    routes.extend(targets.map(|target| route(Some(from), to, target)));
                }
            } else {
                routes.push(route(None, to, self.ports.peer(to)));
            }
        }
        routes
    }

    /// All names and IP addresses under which a member can appear.
    pub(super) fn hosts(&self) -> Vec<String> {
        let hosts = |member| [Member::name_at(member), proxy_host(member).to_string()];
        (0..self.ports.members).flat_map(hosts).chain([Ipv4Addr::LOCALHOST.to_string()]).collect()
    }

    /// Returns a member's command, without the flags that the launcher adds.
    pub(super) fn command(&self, member: usize, slow_sync: Option<&SlowSync>) -> Command {
        let program =
            if self.system == System::Zookeeper { Path::new("java") } else { &self.program };
        let mut command = match (slow_sync, self.disk) {
            (Some(wrapper), _) => wrapper.command(member, program),
            (None, Disk::Slow(delay)) => slow_sync::traced(program, delay),
            (None, Disk::Normal | Disk::Switchable) => tenure_launcher::command(program),
        };
        match self.system {
            System::Etcd => self.add_tls_flags(&mut command),
            System::Tenure => self.add_tls_flags(command.arg("serve")),
            System::TenureZk => {
                self.add_tls_flags(command.arg("serve"));
                let scheme = if self.has_tls { "tls" } else { "tcp" };
                let address = self.client_address(member);
                command.arg(format!("--listen-zookeeper-urls={scheme}://{address}"));
            }
            System::Zookeeper => {
                let data = self.data_dir(member);
                command.arg(format!("-Djdk.net.hosts.file={}", data.join("hosts").display()));
                command.args(["-Xmx1000m", "-cp"]).arg(&self.program);
                command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
                command.arg(data.join("zoo.cfg"));
            }
        }
        command
    }

    fn add_tls_flags(&self, command: &mut Command) {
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

    fn data_dir(&self, member: usize) -> PathBuf {
        self.directory.join(Member::name_at(member))
    }

    /// Writes the files of a ZooKeeper server. The members' names are their host names.
    pub(super) fn write_zookeeper_files(&self, member: usize) -> io::Result<()> {
        let data = self.data_dir(member);
        let host = |other| {
            let address = if other == member { Ipv4Addr::LOCALHOST } else { proxy_host(member) };
            format!("{address} {}\n", Member::name_at(other))
        };
        let hosts: Vec<String> = (0..self.ports.members).map(host).collect();
        fs::create_dir_all(&data)?;
        fs::write(data.join("hosts"), hosts.concat())?;
        fs::write(data.join("myid"), (member + 1).to_string())?;
        fs::write(data.join("zoo.cfg"), self.zookeeper_settings(member, &data).join("\n"))
    }

    /// The lines of `zoo.cfg`. The timeouts are those of ZooKeeper's sample configuration.
    fn zookeeper_settings(&self, member: usize, data: &Path) -> Vec<String> {
        let client = if self.has_tls { "secureClient" } else { "client" };
        let mut lines = vec![
            "tickTime=2000\ninitLimit=10\nsyncLimit=5".to_owned(),
            "maxClientCnxns=0\nadmin.enableServer=false".to_owned(),
            format!("dataDir={}", data.display()),
            format!("{client}PortAddress={}", Ipv4Addr::LOCALHOST),
            format!("{client}Port={}", self.client_address(member).port()),
        ];
        for other in 0..self.ports.members {
            let peer = self.ports.peer(other).port();
            let election = self.ports.extra(other).port();
            lines.push(format!(
                "server.{}={}:{peer}:{election}",
                other + 1,
                Member::name_at(other)
            ));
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

/// Returns a proxy in front of `target`, which either only the member `from` dials, or all do.
fn route(from: Option<usize>, to: usize, target: SocketAddr) -> Route {
    let listen = (proxy_host(from.unwrap_or(0)), target.port()).into();
    let dialer = from.map_or(Dialer::ByProcess, Dialer::Only);
    // ZooKeeper's followers need the wait: a leader opens its port only after the election.
    Route { listen, target, to, dialer, waits_for_target: true }
}

fn proxy_host(dialer: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 2 + dialer as u8)
}
