//! The option `--discovery-srv`, which takes the endpoints from a domain's SRV records.

use std::sync::OnceLock;

use super::{Failure, exit};
use tenure_discovery::Domain;

use crate::boolean::GoBool;
use crate::stderr;

/// The options of DNS discovery.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct DiscoveryOptions {
    /// Take the endpoints from the SRV records _etcd-client-ssl._tcp and _etcd-client._tcp of this
    /// domain
    #[arg(
        id = "discovery_srv",
        long = "discovery-srv",
        short = 'd',
        value_name = "DOMAIN",
        default_value = "",
        hide_default_value = true
    )]
    domain: String,
    /// The records have this suffix: _etcd-client-NAME._tcp
    #[arg(
        id = "discovery_srv_name",
        long = "discovery-srv-name",
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    service: String,
    /// Also accept plaintext endpoints, and trust certificates for the hosts in the records instead
    /// of the domain
    #[arg(id = "insecure_discovery", long = "insecure-discovery", go_bool = false)]
    insecure_discovery: bool,
    /// The cached result of the DNS lookup: the endpoints, or an error message.
    #[arg(skip)]
    found: OnceLock<Result<Vec<String>, String>>,
}

impl DiscoveryOptions {
    /// Returns the endpoints that the domain lists, or an empty list if no domain is set. DNS is
    /// queried only on the first call.
    pub(super) fn endpoints(&self) -> Result<&[String], Failure> {
        if self.domain.is_empty() {
            return Ok(&[]);
        }
        let found = self.found.get_or_init(|| {
            let domain = Domain { name: &self.domain, service: &self.service };
            domain.endpoints().map(|endpoints| self.trusted(endpoints))
        });
        match found {
            Ok(endpoints) => Ok(endpoints),
            Err(why) => {
                Err(Failure::new(exit::ERROR, format!("--discovery-srv {}: {why}", self.domain)))
            }
        }
    }

    /// Drops the endpoints without TLS, unless `--insecure-discovery` is set. A forged DNS response
    /// could direct the client to any host, and only TLS would detect that.
    fn trusted(&self, endpoints: Vec<String>) -> Vec<String> {
        let is_trusted = |endpoint: &String| {
            let is_trusted = self.insecure_discovery || endpoint.starts_with("https://");
            if !is_trusted {
                stderr::print_line(&format!("ignoring discovered insecure endpoint {endpoint:?}"));
            }
            is_trusted
        };
        endpoints.into_iter().filter(is_trusted).collect()
    }

    /// The host name that the servers' certificates must have: the domain itself, not the hosts in
    /// its records. `None` without discovery, or with `--insecure-discovery`.
    pub(super) fn trusted_host(&self) -> Option<&str> {
        (!self.domain.is_empty() && !self.insecure_discovery).then_some(&self.domain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovered_plaintext_endpoints_are_ignored_unless_insecure() {
        let endpoints = ["https://a:1", "http://a:2"].map(str::to_owned).to_vec();
        let mut options =
            DiscoveryOptions { domain: "a.test".to_owned(), ..DiscoveryOptions::default() };
        assert_eq!(options.trusted(endpoints.clone()), ["https://a:1"]);
        assert_eq!(options.trusted_host(), Some("a.test"));
        options.insecure_discovery = true;
        assert_eq!(options.trusted(endpoints.clone()), endpoints);
        assert_eq!(options.trusted_host(), None);
    }
}
