//! Checks that a peer connects from an address that its certificate names, as etcd and ZooKeeper
//! require.

use std::io;
use std::net::IpAddr;

use tenure_tls::Certificate;

use crate::dns;
use crate::tls_settings::{HostRules, TlsOptionNames};

/// Checks that `certificate` is valid for the IP address from which a peer connects.
///
/// The check passes if the certificate lists `address`, a DNS name that resolves to `address`, or
/// the name that a reverse lookup of `address` returns. It also passes if the certificate lists no
/// names or addresses at all.
///
/// A reverse lookup returns only the first name of an address, but a pod behind two Kubernetes
/// services has several. Therefore the `expected_hosts` that match a wildcard in the certificate
/// are resolved too.
pub(super) async fn check(
    certificate: &Certificate,
    address: IpAddr,
    mut expected_hosts: Vec<String>,
    option_names: &TlsOptionNames,
) -> io::Result<()> {
    let address = address.to_canonical();
    let names: Vec<String> = certificate.dns_names().map(str::to_ascii_lowercase).collect();
    let names_nothing = names.is_empty() && certificate.addresses().next().is_none();
    if names_nothing || certificate.is_for(&address.to_string()) {
        return Ok(());
    }
    // The lookups run concurrently, because a certificate often has names for which the local
    // resolver does not respond.
    let mut lookups = tokio::task::JoinSet::new();
    let (wildcards, exact): (Vec<_>, Vec<_>) =
        names.iter().cloned().partition(|name| name.starts_with("*."));
    expected_hosts.retain(|host| {
        host.parse::<IpAddr>().is_err() && wildcards.iter().any(|name| covers(name, host))
    });
    for name in exact.into_iter().chain(expected_hosts) {
        lookups.spawn(async move {
            let found = dns::resolve(&name, 0).await;
            found.into_iter().flatten().any(|found| found.ip().to_canonical() == address)
        });
    }
    if !names.is_empty() {
        let is_named = move |host: String| names.iter().any(|name| covers(name, &host));
        lookups.spawn(async move { dns::name_of(address).await.is_ok_and(is_named) });
    }
    while let Some(is_found) = lookups.join_next().await {
        if is_found.unwrap_or(false) {
            return Ok(());
        }
    }
    let why = format!(
        "the peer's certificate has no name or IP address for {address}, from which it connects \
         ({} skips this check)",
        option_names.skip_address_check
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// Checks `certificate` by one of ZooKeeper's `rules`. `host` is the name that was dialled, if the
/// connection is outgoing. `address` is the remote one, if the connection has one.
pub(super) async fn check_as_zookeeper(
    certificate: &Certificate,
    rules: HostRules,
    host: Option<&str>,
    address: Option<IpAddr>,
) -> io::Result<()> {
    let address = address.map(|it| it.to_canonical());
    let mut names: Vec<String> = host.map(str::to_owned).into_iter().collect();
    names.extend(address.map(|it| it.to_string()));
    let matches = |name: &String| certificate.is_for_with_common_name(name);
    if rules == HostRules::Unchecked || names.iter().any(matches) {
        return Ok(());
    }
    if rules == HostRules::ZooKeeperWithReverseLookup
        && let Some(address) = address
        && let Ok(name) = dns::name_of(address).await
        && matches(&name)
    {
        // The owner of an address chooses its reverse name, so that must lead back to the address.
        let found = dns::resolve(&name, 0).await;
        if found.into_iter().flatten().any(|found| found.ip().to_canonical() == address) {
            return Ok(());
        }
    }
    names.dedup();
    let why = format!("the peer's certificate is not for {}", names.join(" or "));
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// Whether the certificate name `name` matches `host`.
///
/// As in etcd, a wildcard here stands for any number of labels: the name of a Kubernetes pod has
/// one label more than the names that certificates are usually issued for.
fn covers(name: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match name.strip_prefix('*').filter(|domain| domain.starts_with('.')) {
        Some(domain) => host.ends_with(domain),
        None => host == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn peer_address_must_match_a_san_of_its_certificate() {
        let loopback = IpAddr::from([127, 0, 0, 1]);
        for (names, is_accepted) in [
            (&[][..], true),
            (&["127.0.0.1"], true),
            (&["192.0.2.1", "localhost"], true),
            (&["192.0.2.1"], false),
            (&["*.example.invalid"], false),
            (&["*.0.0.1"], false),
            (&["*.1"], true),
        ] {
            let made = rcgen::generate_simple_self_signed(
                names.iter().map(|&name| name.into()).collect::<Vec<_>>(),
            );
            let certificate =
                Certificate::parse(made.expect("a certificate").cert.der()).expect("it is valid");
            // `127.1` counts as a DNS name, resolves without a name server, and is not the name
            // that a reverse lookup returns.
            let expected_hosts = vec!["127.0.0.1".to_owned(), "127.1".to_owned()];
            assert_eq!(
                check(&certificate, loopback, expected_hosts, &TlsOptionNames::DEFAULT)
                    .await
                    .is_ok(),
                is_accepted,
                "{names:?}"
            );
        }
        assert!(covers("*.etcd.svc", "n1.peers.ETCD.svc.") && !covers("*.etcd.svc", "etcd.svc"));
    }

    #[tokio::test]
    async fn zookeepers_rules_take_the_common_name_only_without_alternative_names() {
        use HostRules::{Unchecked, ZooKeeper, ZooKeeperWithReverseLookup};
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let reverse = dns::name_of(loopback).await.expect("loopback has a name");
        for (common_name, names, rules, host, is_accepted) in [
            ("zk1", &[][..], ZooKeeper, Some("zk1"), true),
            ("zk1", &["other"], ZooKeeper, Some("zk1"), false),
            ("zk1", &["127.0.0.1"], ZooKeeper, Some("zk2"), true),
            ("127.0.0.1", &[], ZooKeeper, None, true),
            ("application", &[], ZooKeeperWithReverseLookup, None, false),
            ("application", &[], Unchecked, None, true),
            (&reverse, &[], ZooKeeper, None, false),
            (&reverse, &[], ZooKeeperWithReverseLookup, None, true),
        ] {
            let names: Vec<String> = names.iter().map(|&name| name.into()).collect();
            let mut parameters = rcgen::CertificateParams::new(names).expect("valid names");
            parameters.distinguished_name.push(rcgen::DnType::CommonName, common_name);
            let made = parameters.self_signed(&rcgen::KeyPair::generate().expect("a key"));
            let certificate =
                Certificate::parse(made.expect("a certificate").der()).expect("it is valid");
            let result = check_as_zookeeper(&certificate, rules, host, Some(loopback)).await;
            assert_eq!(result.is_ok(), is_accepted, "{common_name} {rules:?} {host:?}");
        }
    }

    #[tokio::test]
    async fn the_error_names_the_setting_that_skips_the_check() {
        let made = rcgen::generate_simple_self_signed(["192.0.2.1".to_owned()]);
        let certificate =
            Certificate::parse(made.expect("a certificate").cert.der()).expect("it is valid");
        let flags = TlsOptionNames { skip_address_check: "--skip", ..TlsOptionNames::DEFAULT };
        for (names, advice) in [
            (TlsOptionNames::DEFAULT, "(TlsSettings::check_address = false skips this check)"),
            (flags, "(--skip skips this check)"),
        ] {
            let result = check(&certificate, [127, 0, 0, 1].into(), Vec::new(), &names).await;
            let message = result.expect_err("the address differs").to_string();
            assert!(message.ends_with(advice), "{message}");
        }
    }
}
