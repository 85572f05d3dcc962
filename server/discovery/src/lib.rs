//! Discovery by DNS, with etcd's SRV records: a domain lists the members of a new cluster, and the
//! endpoints for clients. Addresses with TLS are listed under separate service names, with `-ssl`.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod members;
mod resolver;

pub use members::initial_cluster;
use resolver::Record;
pub use resolver::Resolver;

/// The two kinds of SRV record, for addresses with and without TLS. Each is a pair of the suffix of
/// the service name and the URL scheme.
const KINDS: [(&str, &str); 2] = [("-ssl", "https"), ("", "http")];

/// The domain to look up.
#[derive(Clone, Copy, Debug)]
pub struct Domain<'a> {
    /// The domain, such as `example.com`.
    pub name: &'a str,
    /// The suffix of the service names, which distinguishes several clusters in one domain. May be
    /// empty.
    pub service: &'a str,
}

impl Domain<'_> {
    /// Returns the name of an SRV record, such as `_etcd-server-ssl-SERVICE._tcp.NAME`.
    fn record(&self, of: &str, kind: &str) -> String {
        let Domain { name, service } = self;
        let dash = if service.is_empty() { "" } else { "-" };
        format!("_{of}{kind}{dash}{service}._tcp.{name}")
    }

    /// Looks up the SRV records of the service named `of`, both for addresses with TLS and for
    /// those without. Returns each record with its URL scheme. Fails only if neither lookup finds a
    /// record, since most domains have only one kind.
    pub(crate) fn look_up(
        &self,
        resolver: &Resolver,
        of: &str,
    ) -> Result<Vec<(&'static str, Record)>, String> {
        let mut found = Vec::new();
        let mut failures = Vec::new();
        for (kind, scheme) in KINDS {
            match resolver.look_up(&self.record(of, kind)) {
                Ok(records) => found.extend(records.into_iter().map(|record| (scheme, record))),
                Err(why) => failures.push(why),
            }
        }
        if found.is_empty() { Err(failures.join("; ")) } else { Ok(found) }
    }

    /// Looks up the client endpoints with the system's DNS servers. Endpoints with TLS come first.
    ///
    /// Fails with a message for the user if `/etc/resolv.conf` is unreadable, or if no record is
    /// found.
    pub fn endpoints(&self) -> Result<Vec<String>, String> {
        self.endpoints_by(&Resolver::from_system()?)
    }

    fn endpoints_by(&self, resolver: &Resolver) -> Result<Vec<String>, String> {
        let endpoint = |(scheme, Record { host, port })| format!("{scheme}://{host}:{port}");
        Ok(self.look_up(resolver, "etcd-client")?.into_iter().map(endpoint).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::tests::{Answer, serve};

    #[test]
    fn encrypted_endpoints_come_first() {
        let resolver = serve(|name| match name {
            "_etcd-client._tcp.example.test" => Answer::Records(vec![(0, 0, 1, "a")]),
            "_etcd-client-ssl._tcp.example.test" => Answer::Records(vec![(0, 0, 2, "b")]),
            _ => Answer::Nothing,
        });
        let domain = Domain { name: "example.test", service: "" };
        let endpoints = domain.endpoints_by(&resolver).expect("records");
        assert_eq!(endpoints, ["https://b:2", "http://a:1"]);
    }
}
