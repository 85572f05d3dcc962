//! The servers of a ZooKeeper ensemble, and its quorums.

use std::collections::{BTreeMap, BTreeSet};

/// One line `server.ID=HOST:PORT:PORT[:ROLE][;[HOST:]PORT[;[HOST:]PORT]]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// The host of the server's first address. An IPv6 address is in brackets.
    pub host: String,
    /// The `HOST:PORT` for leader elections; `None` for a standalone server.
    pub election_address: Option<String>,
    /// Whether the server has no vote.
    pub is_observer: bool,
    /// The `[HOST:]PORT` for clients, if the line has one.
    pub client_address: Option<String>,
    /// The `[HOST:]PORT` for clients with TLS, if the line has one.
    pub secure_client_address: Option<String>,
}

/// The servers of an ensemble.
#[derive(Clone, Debug)]
pub struct Ensemble {
    /// The servers by id. The map is empty for a standalone server without a line `server.ID`.
    pub servers: BTreeMap<u64, Server>,
    /// Whether quorums are defined by groups and weights.
    pub is_hierarchical: bool,
    /// The host and the port for clients, as far as `zoo.cfg` sets them.
    client: [Option<String>; 2],
    /// The same for clients with TLS.
    secure_client: [Option<String>; 2],
    /// Whether the unencrypted ports accept TLS too.
    is_unified: bool,
}

/// Whether a key of `zoo.cfg` belongs into the dynamic file.
pub(super) fn is_membership(key: &str) -> bool {
    ["server.", "group.", "weight."].iter().any(|prefix| key.starts_with(prefix))
}

impl Server {
    fn parse(line: &str) -> Option<Server> {
        let mut parts = line.split(';').map(str::trim);
        // With `multiAddress.enabled`, the role follows any of the addresses.
        let addresses = parts.next()?.to_ascii_lowercase();
        let is_observer = addresses.split('|').any(|it| it.ends_with(":observer"));
        let first = addresses.split('|').next()?;
        let first = first.trim_end_matches(":observer").trim_end_matches(":participant");
        let (rest, last_port) = split_port(first)?;
        let (host, election_address) = match split_port(rest) {
            Some((host, _)) => (host, Some(format!("{host}:{last_port}"))),
            None => (rest, None),
        };
        if host.is_empty() || host.contains(':') && !host.ends_with(']') {
            return None;
        }
        let mut address = || parts.next().filter(|it| !it.is_empty()).map(str::to_owned);
        Some(Server {
            host: host.to_owned(),
            election_address,
            is_observer,
            client_address: address(),
            secure_client_address: address(),
        })
    }
}

fn split_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

impl Ensemble {
    pub(crate) fn of(entries: &BTreeMap<String, String>) -> Result<Ensemble, String> {
        let mut servers = BTreeMap::new();
        for (key, line) in entries {
            let Some(id) = key.strip_prefix("server.") else { continue };
            let (id, server) = id.parse().ok().zip(Server::parse(line)).ok_or_else(|| {
                format!("expected server.ID=HOST:PORT:PORT, and found {key}={line}")
            })?;
            servers.insert(id, server);
        }
        let has = |key, end| entries.get(key).is_some_and(|it| it.to_lowercase().ends_with(end));
        Ok(Ensemble {
            servers,
            is_hierarchical: entries.keys().any(|key| key.starts_with("group.")),
            client: ["clientPortAddress", "clientPort"].map(|key| entries.get(key).cloned()),
            secure_client: ["secureClientPortAddress", "secureClientPort"]
                .map(|key| entries.get(key).cloned()),
            is_unified: has("client.portUnification", "true")
                && has("serverCnxnFactory", ".nettyservercnxnfactory"),
        })
    }

    /// The ids of the servers that vote.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.servers.iter().filter(|(_, it)| !it.is_observer).map(|(&id, _)| id).collect()
    }

    /// The number of voters among which one has every committed transaction. With groups and
    /// weights, that is all voters.
    pub fn needed_voters(&self) -> usize {
        let voters = self.voters().len();
        if self.is_hierarchical { voters } else { voters / 2 + 1 }
    }

    /// Returns the `HOST:PORT` of each server's unencrypted client port. Servers whose lines have
    /// no such port are assumed to have the `clientPort` of this configuration.
    pub fn client_addresses(&self) -> Vec<String> {
        self.addresses(&self.client, |server| server.client_address.as_ref())
    }

    /// Like [`Ensemble::client_addresses`], for the ports with TLS.
    pub fn secure_client_addresses(&self) -> Vec<String> {
        let mut addresses =
            self.addresses(&self.secure_client, |server| server.secure_client_address.as_ref());
        if self.is_unified {
            addresses.extend(self.client_addresses());
        }
        addresses
    }

    fn addresses(
        &self,
        [own_host, own_port]: &[Option<String>; 2],
        listed: fn(&Server) -> Option<&String>,
    ) -> Vec<String> {
        let own_host = own_host.as_deref().filter(|host| *host != "0.0.0.0");
        let standalone = self.servers.is_empty().then_some((own_host.unwrap_or("localhost"), None));
        let listed = self.servers.values().map(|server| (&*server.host, listed(server)));
        let address = |(host, listed): (&str, Option<&String>)| {
            let port = listed.or(own_port.as_ref())?.rsplit(':').next()?;
            Some(format!("{host}:{port}"))
        };
        listed.chain(standalone).filter_map(address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_an_optional_role_and_client_addresses() {
        let server = Server::parse("[::1]:2888:3888:Observer|b:1:2;;0.0.0.0:2281").expect("valid");
        assert_eq!(server.election_address.as_deref(), Some("[::1]:3888"));
        assert!(server.is_observer);
        assert_eq!(server.client_address, None);
        assert_eq!(server.secure_client_address.as_deref(), Some("0.0.0.0:2281"));
        assert_eq!(Server::parse("a:2888").map(|it| it.election_address), Some(None));
        for line in ["", "a", "a:x:1", ":1:2", "a:1:2:voter", "a:1:2:3"] {
            assert_eq!(Server::parse(line), None, "{line}");
        }
    }

    #[test]
    fn observers_are_no_part_of_a_quorum() {
        let lines =
            ["a:1:2", "b:1:2;2182", "c:1:2:participant", "d:1:2:observer", "e:1:2:observer"];
        let numbered = lines.iter().zip(1..).map(|(line, id)| (format!("server.{id}"), *line));
        let mut entries: BTreeMap<_, _> = numbered.map(|(key, line)| (key, line.into())).collect();
        let ensemble = Ensemble::of(&entries).expect("valid");
        assert_eq!(ensemble.needed_voters(), 2);
        assert_eq!(ensemble.client_addresses(), ["b:2182"]);
        entries.insert("group.1".to_owned(), "1:2:3".to_owned());
        assert_eq!(Ensemble::of(&entries).expect("valid").needed_voters(), 3);
    }
}
