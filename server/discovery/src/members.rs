//! The server's flag `--discovery-srv`, which takes the members of a new cluster from a domain's
//! SRV records.

use std::net::{SocketAddr, ToSocketAddrs};

use crate::{Domain, Record, Resolver};

/// Builds the value for `--initial-cluster` from the SRV records of `domain`.
///
/// The local member is recognized by its `peer_urls` (`scheme://host:port`), and is called `name`.
/// Each other member is named after the address in its record, until it has started and published
/// its own name.
///
/// Fails if the domain has no records, or if no record matches the local member.
pub fn initial_cluster(
    resolver: &Resolver,
    domain: Domain<'_>,
    name: &str,
    peer_urls: &[String],
) -> Result<String, String> {
    let own = peer_urls.iter().filter_map(|url| url.split_once("://"));
    let own: Vec<_> = own.map(|(scheme, address)| (scheme, address, look_up(address))).collect();
    let mut is_known = false;
    let mut members = Vec::new();
    for (scheme, Record { host, port }) in domain.look_up(resolver, "etcd-server")? {
        let address = format!("{host}:{port}");
        let found = look_up(&address);
        let is_own = own.iter().any(|&(own_scheme, own_address, known)| {
            own_scheme == scheme && (own_address == address || known.is_some() && known == found)
        });
        is_known |= is_own;
        let member = if is_own { name } else { &address };
        members.push(format!("{member}={scheme}://{address}"));
    }
    let members = members.join(",");
    if is_known {
        return Ok(members);
    }
    let urls = peer_urls.join(",");
    Err(format!(
        "cannot find local etcd member {name:?} in SRV records: {} lists {members}, \
         and this member has {urls} (--initial-advertise-peer-urls)",
        domain.name
    ))
}

/// Resolves `host:port` as the server resolves its own URLs: to the first IPv4 address, or else to
/// the first address.
fn look_up(address: &str) -> Option<SocketAddr> {
    let addresses: Vec<_> = address.to_socket_addrs().ok()?.collect();
    addresses.iter().find(|address| address.is_ipv4()).or(addresses.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::tests::{Answer, serve};

    #[test]
    fn the_records_of_a_domain_list_a_cluster() {
        let resolver = serve(|name| match name {
            "_etcd-server._tcp.a.test" => Answer::Records(vec![
                (0, 0, 21, "localhost"),
                (0, 0, 22, "localhost"),
                (0, 0, 23, "n3.invalid"),
            ]),
            "_etcd-server-ssl-two._tcp.a.test" => Answer::Records(vec![(0, 0, 21, "127.0.0.1")]),
            _ => Answer::Nothing,
        });
        let cluster = |service, url: &str| {
            let domain = Domain { name: "a.test", service };
            initial_cluster(&resolver, domain, "a", &[url.to_owned()])
        };
        let all = "localhost:21=http://localhost:21,a=http://localhost:22,\
                   n3.invalid:23=http://n3.invalid:23";
        assert_eq!(cluster("", "http://127.0.0.1:22").as_deref(), Ok(all), "found by its address");
        let last = cluster("", "http://n3.invalid:23").expect("found by its name alone");
        assert!(last.ends_with(",a=http://n3.invalid:23"), "{last}");
        let unknown_peer = cluster("", "http://127.0.0.1:24").expect_err("not in the records");
        assert!(
            unknown_peer.starts_with("cannot find local etcd member \"a\" in SRV records"),
            "{unknown_peer}"
        );
        assert!(cluster("", "https://127.0.0.1:22").is_err(), "the record is of another kind");

        assert_eq!(cluster("two", "https://127.0.0.1:21").as_deref(), Ok("a=https://127.0.0.1:21"));
        let nothing = cluster("three", "http://127.0.0.1:1").expect_err("no records");
        assert!(nothing.contains("_etcd-server-three._tcp.a.test has no SRV records"), "{nothing}");
    }
}
