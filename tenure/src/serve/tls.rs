//! The TLS flags of `serve`, with etcd's names.

use std::fmt;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tenure_net::Url;
use tenure_net::tls::HostRules;
use tenure_server::{Config, TlsProtocol, TlsSettings};
use tenure_zookeeper::site::TLS13_SUITES;

use super::config_file::EXACT_ITEM;

/// The TLS flags of `serve`, for the client and peer ports. An empty value counts as not set.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Encryption")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct TlsArguments {
    /// Server certificate for client TLS, with its intermediate certificates (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    cert_file: String,
    /// Key of --cert-file (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    key_file: String,
    /// Accepted for compatibility with etcd, which uses it to connect to its own client port
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    client_cert_file: String,
    /// Key of --client-cert-file
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    client_key_file: String,
    /// Require client certificates (mTLS); without a token, the common name is the user
    #[arg(long)]
    pub(crate) client_cert_auth: bool,
    /// CAs for client certificates (PEM); enables mTLS
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    trusted_ca_file: String,
    /// Certificate revocation list (CRL) for clients (DER or PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    client_crl_file: String,
    /// Allowed common names of client certificates, separated by commas
    #[arg(long, value_name = "NAMES", default_value = "", hide_default_value = true)]
    client_cert_allowed_cn: String,
    /// Allowed host names of client certificates, separated by commas
    #[arg(long, value_name = "HOSTS", default_value = "", hide_default_value = true)]
    client_cert_allowed_hostname: String,
    /// Serve client TLS with a generated self-signed certificate
    #[arg(long)]
    auto_tls: bool,
    /// Certificate for peer TLS (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_cert_file: String,
    /// Key of --peer-cert-file (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_key_file: String,
    /// A separate client certificate for outgoing peer connections
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_client_cert_file: String,
    /// Key of --peer-client-cert-file
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_client_key_file: String,
    /// Require peer certificates (mTLS) from --peer-trusted-ca-file
    #[arg(long)]
    peer_client_cert_auth: bool,
    /// CAs of the members' certificates (PEM); with it, every member needs one [default: the
    /// system's, for outgoing connections]
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_trusted_ca_file: String,
    /// CAs for the peers that connect to this member (PEM) [default: --peer-trusted-ca-file]
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_client_trusted_ca_file: String,
    /// Admit peers without a certificate although CAs are set, as ZooKeeper's
    /// ssl.quorum.clientAuth
    #[arg(long, value_name = "MODE")]
    #[arg(conflicts_with_all = [
        "peer_client_cert_auth",
        "peer_cert_allowed_cn",
        "peer_cert_allowed_hostname",
    ])]
    peer_client_auth: Option<PeerClientAuth>,
    /// Certificate revocation list (CRL) for peers (DER or PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    peer_crl_file: String,
    /// Allowed common names of peer certificates, separated by commas. Without this flag or the
    /// next, a certificate from a CA that also serves clients must name a member's peer host
    #[arg(long, value_name = "NAMES", default_value = "", hide_default_value = true)]
    peer_cert_allowed_cn: String,
    /// Allowed host names of peer certificates, separated by commas
    #[arg(long, value_name = "HOSTS", default_value = "", hide_default_value = true)]
    peer_cert_allowed_hostname: String,
    /// Server name to verify in peer certificates on outgoing connections [default: the host in
    /// their URL]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    peer_server_name: String,
    /// Do not verify a connecting peer's address against its certificate, for example behind NAT
    #[arg(long)]
    peer_skip_client_san_verification: bool,
    /// How a peer's certificate must match its host. Its chain is verified in any case
    #[arg(long, value_name = "RULES", default_value = "etcd")]
    peer_host_verification: HostVerification,
    /// Admit a peer whose certificate names no member's host, even if its CA also serves clients
    #[arg(long)]
    peer_skip_member_verification: bool,
    /// Use peer TLS with generated self-signed certificates, which are not verified
    #[arg(long)]
    peer_auto_tls: bool,
    /// TLS 1.2 cipher suites, by their Go names, separated by commas [default: all secure suites]
    #[arg(long, value_name = "SUITES", default_value = "", hide_default_value = true)]
    cipher_suites: String,
    /// TLS 1.3 cipher suites, separated by commas [default: all three]
    #[arg(long, value_name = "SUITES", value_delimiter = ',', value_parser = TLS13_SUITES)]
    tls13_cipher_suites: Vec<String>,
    /// Minimum TLS version: TLS1.2 or TLS1.3 [default: TLS1.2]
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    tls_min_version: String,
    /// Maximum TLS version: TLS1.2 or TLS1.3 [default: TLS1.3]
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    tls_max_version: String,
    /// Refuse certificates that only Go's lenient rules accept: X.509 v1, a CA used as a server or
    /// client, and others
    #[arg(long)]
    strict_certificates: bool,
    /// Check certificates as Java does: ignore the dates and usages of those in a file of trusted
    /// CAs, and require the key usage digitalSignature of others
    #[arg(long, conflicts_with = "strict_certificates")]
    java_certificate_rules: bool,
}

/// The values of `--peer-client-auth`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum PeerClientAuth {
    /// Verify a certificate if the peer presents one
    Want,
    /// Ask for no certificate
    None,
}

/// The values of `--peer-host-verification`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum HostVerification {
    /// An alternative name must match the host in the URL, or the address of a connecting peer
    Etcd,
    /// An alternative name, or without any the common name, must be the peer's address or the host
    /// in the URL
    Zookeeper,
    /// Like zookeeper, but the name from a reverse lookup of the address counts too
    ZookeeperReverseDns,
    /// Any certificate matches
    None,
}

fn file(name: &str) -> Option<PathBuf> {
    (!name.is_empty()).then(|| name.into())
}

fn names(list: &str) -> Vec<String> {
    if let Some(exact) = list.strip_prefix(EXACT_ITEM) {
        return exact.split(EXACT_ITEM).map(str::to_owned).collect();
    }
    let names: Vec<String> =
        list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
    // An empty list allows every name, so a non-empty value such as "," must not produce one.
    if names.is_empty() && !list.is_empty() { vec![list.to_owned()] } else { names }
}

impl TlsArguments {
    /// Returns the TLS settings for client connections.
    pub(crate) fn client(&self) -> TlsSettings {
        let mut settings = TlsSettings::default();
        settings.cert_file = file(&self.cert_file);
        settings.key_file = file(&self.key_file);
        settings.client_cert_file = file(&self.client_cert_file);
        settings.client_key_file = file(&self.client_key_file);
        settings.trusted_ca_file = file(&self.trusted_ca_file);
        settings.client_cert_auth = self.client_cert_auth;
        settings.crl_file = file(&self.client_crl_file);
        settings.allowed_cns = names(&self.client_cert_allowed_cn);
        settings.allowed_hostnames = names(&self.client_cert_allowed_hostname);
        settings.offer_http2 = true;
        settings.auto_tls = self.auto_tls;
        settings
    }

    /// Returns the TLS settings for peer connections.
    pub(crate) fn peer(&self) -> TlsSettings {
        let mut settings = TlsSettings::default();
        settings.cert_file = file(&self.peer_cert_file);
        settings.key_file = file(&self.peer_key_file);
        settings.client_cert_file = file(&self.peer_client_cert_file);
        settings.client_key_file = file(&self.peer_client_key_file);
        settings.trusted_ca_file = file(&self.peer_trusted_ca_file);
        settings.client_cert_auth = self.peer_client_cert_auth;
        settings.crl_file = file(&self.peer_crl_file);
        settings.allowed_cns = names(&self.peer_cert_allowed_cn);
        settings.allowed_hostnames = names(&self.peer_cert_allowed_hostname);
        settings.server_name = Some(self.peer_server_name.clone()).filter(|name| !name.is_empty());
        settings.check_address = !self.peer_skip_client_san_verification;
        settings.client_ca_file = file(&self.peer_client_trusted_ca_file);
        settings.client_cert_optional = self.peer_client_auth == Some(PeerClientAuth::Want);
        settings.client_cert_ignored = self.peer_client_auth == Some(PeerClientAuth::None);
        settings.host_rules = match self.peer_host_verification {
            HostVerification::Etcd => HostRules::Etcd,
            HostVerification::Zookeeper => HostRules::ZooKeeper,
            HostVerification::ZookeeperReverseDns => HostRules::ZooKeeperWithReverseLookup,
            HostVerification::None => HostRules::Unchecked,
        };
        settings.application_ca_file =
            file(&self.trusted_ca_file).filter(|_| !self.peer_skip_member_verification);
        settings.auto_tls = self.peer_auto_tls;
        settings
    }

    /// Returns the TLS versions, cipher suites and certificate rules, which apply to clients and
    /// peers alike.
    pub(crate) fn protocol(&self) -> TlsProtocol {
        let oldest = self.tls_min_version.as_str();
        let newest = self.tls_max_version.as_str();
        let mut protocol = TlsProtocol::default();
        protocol.tls12 = oldest != "TLS1.3";
        protocol.tls13 = newest != "TLS1.2";
        protocol.cipher_suites = names(&self.cipher_suites);
        protocol.tls13_cipher_suites.clone_from(&self.tls13_cipher_suites);
        protocol.strict_certificates = self.strict_certificates;
        protocol.java_certificate_rules = self.java_certificate_rules;
        protocol
    }
}

/// A flag that restricts access by certificates, for a side on which no listener uses TLS.
#[derive(Debug)]
pub(super) struct UnusedRestriction {
    flag: &'static str,
    urls_flag: &'static str,
}

impl fmt::Display for UnusedRestriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnusedRestriction { flag, urls_flag } = self;
        write!(
            f,
            "--{flag} would keep nobody out, because no URL in --{urls_flag} uses TLS: listen at \
             an https:// URL, or remove the flag"
        )
    }
}

impl std::error::Error for UnusedRestriction {}

/// Fails if a flag restricts access by certificates, but no listener would ask for one.
pub(super) fn check_restrictions(config: &Config) -> Result<(), UnusedRestriction> {
    let Config { client_tls: client, peer_tls: peer, .. } = config;
    let zookeeper = config.listen_zookeeper_urls.iter().map(tenure_zookeeper::Address::url);
    let others = [&config.listen_client_http_urls, &config.listen_metrics_urls];
    let mut urls =
        config.listen_client_urls.iter().chain(others.into_iter().flatten()).chain(zookeeper);
    if !urls.any(Url::is_encrypted) {
        refuse_any(
            "listen-client-urls",
            &[
                ("client-cert-auth", client.client_cert_auth),
                ("client-cert-allowed-cn", !client.allowed_cns.is_empty()),
                ("client-cert-allowed-hostname", !client.allowed_hostnames.is_empty()),
                ("client-crl-file", client.crl_file.is_some()),
                ("trusted-ca-file", client.trusted_ca_file.is_some()),
            ],
        )?;
    }
    if config.listen_peer_urls.iter().any(Url::is_encrypted) {
        return Ok(());
    }
    // The CAs and the CRL also serve outgoing connections. A cluster that changes to TLS one member
    // at a time needs them at the members that still listen without it.
    refuse_any(
        "listen-peer-urls",
        &[
            ("peer-client-cert-auth", peer.client_cert_auth),
            ("peer-client-trusted-ca-file", peer.client_ca_file.is_some()),
            ("peer-cert-allowed-cn", !peer.allowed_cns.is_empty()),
            ("peer-cert-allowed-hostname", !peer.allowed_hostnames.is_empty()),
        ],
    )
}

/// Fails for the first of the `flags` that is set.
fn refuse_any(
    urls_flag: &'static str,
    flags: &[(&'static str, bool)],
) -> Result<(), UnusedRestriction> {
    let set = flags.iter().find(|(_, is_set)| *is_set);
    set.map_or(Ok(()), |&(flag, _)| Err(UnusedRestriction { flag, urls_flag }))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;
    use crate::serve::flags::ServeArguments;

    #[test]
    fn a_restriction_needs_a_listener_with_tls() {
        for (line, refused) in [
            ("--client-cert-auth", Some("client-cert-auth")),
            ("--trusted-ca-file=a --listen-peer-urls=https://[::1]:1", Some("trusted-ca-file")),
            ("--peer-cert-allowed-cn=a --peer-trusted-ca-file=a", Some("peer-cert-allowed-cn")),
            ("--peer-client-cert-auth", Some("peer-client-cert-auth")),
            ("--peer-client-cert-auth --listen-peer-urls=http://[::1]:1,https://[::1]:2", None),
            ("--trusted-ca-file=a --listen-zookeeper-urls=tls://[::1]:1", None),
            ("--cert-file=a --key-file=a --peer-trusted-ca-file=a", None),
        ] {
            let command = ServeArguments::augment_args(Command::new("serve").no_binary_name(true));
            let matches = command.try_get_matches_from(line.split(' ')).expect(line);
            let arguments = ServeArguments::from_arg_matches(&matches).expect(line);
            let result = check_restrictions(&arguments.config().expect(line));
            assert_eq!(result.err().map(|error| error.flag), refused, "{line}");
        }
    }

    #[test]
    fn a_list_of_separators_is_not_an_empty_list() {
        assert_eq!([names(""), names(","), names("a, b,")], [vec![], vec![","], vec!["a", "b"]]);
    }
}
