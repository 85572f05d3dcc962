//! Translates the members and the listen addresses. A member listens only where ZooKeeper does,
//! apart from loopback and the host that the operator chooses for etcd's API.

use std::path::Path;

use super::{Converter, Target};
use crate::site::ensemble::{Ensemble, Server};
use crate::site::{SiteError, Version, ZooCfg, error_at, read_myid, running};

/// The distance between the ports of members that share a host.
const PORT_STEP: u16 = 10;
const LOOPBACK: &str = "127.0.0.1";
/// As in Java, a member that listens at this address accepts IPv6 too.
const WILDCARD: &str = "0.0.0.0";
const IPV4_WILDCARD: &str = "[::ffff:0.0.0.0]";

/// A server's place in its ensemble, and its addresses for clients.
pub(super) struct Place {
    pub(super) ensemble: Ensemble,
    pub(super) id: u64,
    plain: Option<String>,
    secure: Option<String>,
}

impl Place {
    pub(super) fn of(file: &ZooCfg, target: &Target) -> Result<Place, SiteError> {
        let invalid = |why: &str| error_at(&file.path, &why);
        let ensemble = file.ensemble()?;
        let myid = match (target.id, file.entries.get("dataDir")) {
            (Some(id), _) => Ok(id),
            (None, Some(data_dir)) => read_myid(Path::new(data_dir)),
            (None, None) => Err(invalid("dataDir is not set")),
        };
        // A single server needs no `myid`, and without one it ignores its line.
        let myid = if ensemble.servers.len() > 1 { Some(myid?) } else { myid.ok() };
        let own = myid.and_then(|id| ensemble.servers.get(&id));
        let id = match (ensemble.servers.len(), myid) {
            (2.., Some(id)) if own.is_none() => {
                return Err(invalid(&format!("there is no line server.{id}")));
            }
            (2.., Some(id)) => id,
            _ => ensemble.servers.keys().next().copied().or(target.id).unwrap_or(1),
        };
        let address = |name, listed: fn(&Server) -> Option<&str>| {
            client_address(file, name, own.and_then(listed)).map_err(|why| invalid(&why))
        };
        let plain = address("clientPort", |it| it.client_address.as_deref())?;
        let secure = address("secureClientPort", |it| it.secure_client_address.as_deref())?;
        Ok(Place { ensemble, id, plain, secure })
    }

    /// Asks the running server for its version.
    pub(super) fn ask_version(&self) -> Result<Version, String> {
        let version = match &self.plain {
            Some(address) => running::version(address).map_err(|why| format!("{address}: {why}")),
            None => Err("there is no clientPort".to_owned()),
        };
        version.map_err(|why| {
            format!("cannot ask ZooKeeper for its version ({why}): pass --zookeeper-version")
        })
    }

    /// Returns the port of server `id`, if the first server on each host has the port `first`.
    fn port_of(&self, id: u64, first: u16) -> u16 {
        let servers = &self.ensemble.servers;
        let host = servers.get(&id).map(|server| &server.host);
        let earlier = servers.range(..id).filter(|(_, it)| Some(&it.host) == host).count();
        first.saturating_add(PORT_STEP.saturating_mul(earlier as u16))
    }
}

/// Returns the address of the port `name`. `listed` is its `[HOST:]PORT` in the line `server.ID`.
fn client_address(
    file: &ZooCfg,
    name: &str,
    listed: Option<&str>,
) -> Result<Option<String>, String> {
    let host = file.entries.get(&format!("{name}Address")).map(String::as_str);
    let port = file.entries.get(name).map(|port| port.parse::<u16>()).transpose();
    let port = port.map_err(|_| format!("{name} is not a number"))?.filter(|&port| port != 0);
    Ok(match (listed.map(|it| it.rsplit_once(':').ok_or(it)), port) {
        (Some(Ok((host, port))), _) => Some(socket_address(Some(host), port)),
        (Some(Err(port)), _) => Some(socket_address(host, port)),
        (None, port) => port.map(|port| socket_address(host, &port.to_string())),
    })
}

/// Returns `HOST:PORT`. As in Java, no host is the wildcard address, and an empty one is loopback.
fn socket_address(host: Option<&str>, port: &str) -> String {
    match host.unwrap_or(WILDCARD) {
        "" => format!("{LOOPBACK}:{port}"),
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

fn is_wildcard(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse().is_ok_and(|it: std::net::IpAddr| it.is_unspecified())
}

impl Converter<'_> {
    /// Translates the lines `server.ID`. Returns this member's peer host if the peers use TLS.
    pub(super) fn members(&mut self, place: &mut Place) -> Result<Option<String>, String> {
        self.settings.take_all(|name| name.starts_with("server."));
        let may_stand_alone = self.settings.take_switch("standaloneEnabled").unwrap_or(true);
        if may_stand_alone && place.ensemble.servers.len() == 1 {
            place.ensemble.servers.clear();
        }
        let id = place.id;
        let is_everywhere = self.settings.take_bool("quorumListenOnAllIPs");
        let (listen_host, host) = match place.ensemble.servers.get_mut(&id) {
            None => (LOOPBACK.to_owned(), LOOPBACK.to_owned()),
            Some(own) => {
                let bound = if is_everywhere { WILDCARD.to_owned() } else { own.host.clone() };
                own.host = self.target.host.clone().unwrap_or_else(|| own.host.clone());
                (bound, own.host.clone())
            }
        };
        let servers = &place.ensemble.servers;
        let has_tls = self.settings.take_bool("sslQuorum") && !servers.is_empty();
        let scheme = if has_tls { "https" } else { "http" };
        let peer_port = self.target.peer_port;
        let url = |host: &str, id| format!("{scheme}://{host}:{}", place.port_of(id, peer_port));
        let mut cluster =
            Vec::from_iter(servers.is_empty().then(|| format!("zk{id}={}", url(&host, id))));
        for (&other, server) in servers {
            if is_wildcard(&server.host) {
                return Err(format!(
                    "server.{other} has no host that others can reach: pass --host"
                ));
            }
            let url = url(&server.host, other);
            if server.is_observer {
                self.note(format!(
                    "add the observer once the voters run: `tenure member add zk{other} \
                     --read-replica --peer-urls {url}`"
                ));
            }
            if !server.is_observer || other == id {
                cluster.push(format!("zk{other}={url}"));
            }
        }
        self.set("name", format!("zk{id}"));
        self.set("data-dir", self.target.data_dir.to_string_lossy());
        self.set("initial-cluster", cluster.join(","));
        if servers.get(&id).is_some_and(|server| server.is_observer) {
            self.set("initial-cluster-state", "existing");
        }
        self.set("initial-advertise-peer-urls", url(&host, id));
        self.set("listen-peer-urls", url(&listen_host, id));
        self.administration(place)?;
        Ok(has_tls.then_some(host))
    }

    /// Sets the addresses for etcd's API and for the import.
    fn administration(&mut self, place: &Place) -> Result<(), String> {
        let Target { etcd_host, etcd_port, import_port, .. } = self.target;
        if is_wildcard(etcd_host) {
            return Err("--etcd-host must be a host that others can reach".to_owned());
        }
        let port = place.port_of(place.id, *etcd_port).to_string();
        let url = format!("http://{}", socket_address(Some(etcd_host), &port));
        self.set("listen-client-urls", &url);
        self.set("advertise-client-urls", url);
        let mut hosts = place.ensemble.servers.values().map(|server| &server.host);
        let first = hosts.next();
        if etcd_host == LOOPBACK && hosts.any(|host| Some(host) != first) {
            self.note(
                "the etcd port is on loopback, so `tenure top`, `who`, `kill` and the commands \
                 with --cluster reach only the member on their own host. To reach all, convert \
                 each server with --etcd-host",
            );
        }
        let port = place.port_of(place.id, *import_port);
        self.set("listen-zookeeper-import-url", format!("tcp://{LOOPBACK}:{port}"));
        Ok(())
    }

    /// Translates the ports for clients. Returns whether one of them has TLS.
    pub(super) fn client_ports(&mut self, place: &Place) -> Result<bool, String> {
        self.settings.take_all(|name| {
            ["clientPort", "secureClientPort"].contains(&name.trim_end_matches("Address"))
        });
        let secure = place.secure.as_ref().filter(|_| self.version.has(&[(5, 0)]));
        let factory = self.settings.get("serverCnxnFactory");
        let has_netty = factory.is_some_and(|class| class.ends_with(".NettyServerCnxnFactory"));
        let is_unified = self.settings.take_bool("client.portUnification");
        if is_unified && !has_netty {
            self.note("ZooKeeper ignores client.portUnification unless serverCnxnFactory is Netty");
        }
        let unified = place.plain.as_ref().filter(|_| is_unified && has_netty);
        let mut urls: Vec<_> = place.plain.iter().map(|it| format!("tcp://{it}")).collect();
        urls.extend(unified.into_iter().chain(secure).map(|address| format!("tls://{address}")));
        if urls.is_empty() {
            return Err("there is no clientPort and no secureClientPort".to_owned());
        }
        self.set("listen-zookeeper-urls", urls.join(","));
        Ok(unified.is_some() || secure.is_some())
    }

    pub(super) fn admin_server(&mut self) -> Result<(), String> {
        let is_enabled = self.settings.take("admin.enableServer").is_none_or(|it| it != "false");
        if !is_enabled || !self.version.has(&[(5, 0)]) {
            self.skip(|name| name.starts_with("admin."));
            return Ok(());
        }
        let host = self.settings.take("admin.serverAddress");
        let port = self.settings.take_property_number("admin.serverPort").unwrap_or(8080);
        let port = u16::try_from(port).map_err(|_| "admin.serverPort is not a port")?;
        let address = socket_address(host.as_deref(), &port.to_string());
        let is_moved = self.settings.get("admin.commandURL").is_some();
        if self.settings.take_bool("admin.forceHttps") {
            let consequence = "the AdminServer would be off; see --listen-zookeeper-admin-urls";
            self.lose("admin.forceHttps", consequence);
        } else if port == 0 {
            self.note("ZooKeeper's AdminServer has no fixed port, so the member has none");
        } else if self.target.version.is_none()
            && !is_moved
            && running::lacks_admin_server(&address)
        {
            self.note(format!("ZooKeeper has no AdminServer at {address}, so the member has none"));
        } else {
            self.set("listen-zookeeper-admin-urls", format!("http://{address}"));
        }
        Ok(())
    }

    /// Restricts the wildcard addresses to IPv4, if the JVM has no IPv6.
    pub(super) fn wildcards(&mut self) {
        if self.settings.take_bool("-Djava.net.preferIPv4Stack") {
            for (_, urls) in self.out.keys.iter_mut().filter(|(key, _)| key.starts_with("listen-"))
            {
                *urls = urls.replace(&format!("//{WILDCARD}:"), &format!("//{IPV4_WILDCARD}:"));
            }
        }
    }
}
