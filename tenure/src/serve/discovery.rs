//! Finds the members of a new cluster without `--initial-cluster`: in DNS, or in another cluster
//! (etcd's v3 discovery).

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use tenure_ctl::boolean::GoBool;
use tenure_ctl::registry::{ClientSettings, Registration};
use tenure_discovery::{Domain, Resolver, initial_cluster};
use tenure_server::{Config, ConfigError};

/// The flags of `serve` for discovering the other members.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Discovery")]
#[expect(clippy::struct_field_names, reason = "each is named after its flag")]
pub(super) struct DiscoveryArguments {
    /// Take the members of a new cluster from the SRV records _etcd-server-ssl._tcp and
    /// _etcd-server._tcp of this domain
    #[arg(long, value_name = "DOMAIN", default_value = "", hide_default_value = true)]
    discovery_srv: String,
    /// Suffix of the SRV service name: _etcd-server-NAME._tcp
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    discovery_srv_name: String,
    /// Register at this cluster (the discovery service), and wait there for the other members;
    /// separated by commas
    #[arg(long, value_name = "ADDRESSES")]
    discovery_endpoints: Option<String>,
    /// Name of the new cluster at the discovery service, which has its size in
    /// /_etcd/registry/TOKEN/_config/size
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    discovery_token: String,
    /// Dial timeout for the discovery service
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = timeout)]
    discovery_dial_timeout: Duration,
    /// Timeout for requests to the discovery service
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = timeout)]
    discovery_request_timeout: Duration,
    /// Idle time before a keepalive ping is sent to the discovery service
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = timeout)]
    discovery_keepalive_time: Duration,
    /// Close the connection if a ping is not answered within this time
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = timeout)]
    discovery_keepalive_timeout: Duration,
    /// Allow plain text for endpoints without a scheme, if no certificates are given
    #[arg(long, go_bool = true)]
    discovery_insecure_transport: bool,
    /// Do not verify the certificate of the discovery service
    #[arg(long)]
    discovery_insecure_skip_tls_verify: bool,
    /// Client certificate for the discovery service (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    discovery_cert: String,
    /// Key of --discovery-cert (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    discovery_key: String,
    /// CAs of the discovery service's certificates (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    discovery_cacert: String,
    /// User at the discovery service: NAME, or NAME:PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", default_value = "", hide_default_value = true)]
    discovery_user: String,
    /// Password of --discovery-user
    #[arg(long, value_name = "PASSWORD", default_value = "", hide_default_value = true)]
    discovery_password: String,
}

/// Parses a timeout in Go's notation. Zero or less means no timeout, which is represented as one
/// year.
fn timeout(text: &str) -> Result<Duration, String> {
    let ns =
        tenure_ctl::duration::parse_ns(text).ok_or_else(|| format!("invalid duration {text:?}"))?;
    Ok(if ns > 0 {
        Duration::from_nanos(ns.unsigned_abs())
    } else {
        Duration::from_hours(24 * 365)
    })
}

impl DiscoveryArguments {
    /// Whether DNS or v3 discovery is used in place of `--initial-cluster`. Fails if the flags
    /// conflict or are incomplete.
    pub(super) fn is_used(&self, has_initial_cluster: bool) -> Result<bool, ConfigError> {
        let has_domain = !self.discovery_srv.is_empty();
        let has_service = self.discovery_endpoints.is_some();
        if u8::from(has_domain) + u8::from(has_service) + u8::from(has_initial_cluster) > 1 {
            return Err(ConfigError::TwoClusters);
        }
        if has_service == self.discovery_token.is_empty() {
            return Err(ConfigError::DiscoveryIncomplete);
        }
        if self
            .discovery_endpoints
            .iter()
            .flat_map(|list| list.split(','))
            .any(|it| it.trim().is_empty())
        {
            return Err(ConfigError::Empty { flag: "discovery-endpoints" });
        }
        Ok(has_domain || has_service)
    }

    /// Sets the initial cluster of a new member, if discovery is used.
    pub(super) async fn discover(&self, config: &mut Config) -> anyhow::Result<()> {
        if config.is_initialized() {
            return Ok(());
        }
        let urls: Vec<String> =
            config.advertised_peer_urls().iter().map(ToString::to_string).collect();
        if let Some(endpoints) = &self.discovery_endpoints {
            // As in etcd, the discovery token is also the cluster token, which makes this cluster's
            // ids unique.
            config.initial_cluster_token = Some(self.discovery_token.clone());
            let entries: Vec<String> =
                urls.iter().map(|url| format!("{}={url}", config.name)).collect();
            let member_id = config.founder_id();
            let registration =
                Registration { token: &self.discovery_token, member_id, entry: &entries.join(",") };
            tracing::info!(
                endpoints,
                token = self.discovery_token,
                "Bootstrapping cluster using v3 discovery."
            );
            let members =
                registration.join(self.service(endpoints), &|note| tracing::info!("{note}")).await;
            config.initial_cluster =
                Some(members.map_err(anyhow::Error::msg).context("--discovery-endpoints")?);
        } else if !self.discovery_srv.is_empty() {
            let domain = Domain { name: &self.discovery_srv, service: &self.discovery_srv_name };
            let found = Resolver::from_system()
                .and_then(|resolver| initial_cluster(&resolver, domain, &config.name, &urls));
            let members = found.map_err(anyhow::Error::msg).context("--discovery-srv")?;
            tracing::info!(
                domain = domain.name,
                members,
                "found the initial cluster by DNS discovery"
            );
            // Anybody can get a certificate from a public CA for some host, and DNS responses can
            // be forged. So, as in etcd, the members in the SRV records must present a certificate
            // for the discovery domain.
            if config.peer_tls.trusted_ca_file.is_none() {
                config.peer_tls.server_name = Some(self.discovery_srv.clone());
            }
            config.initial_cluster = Some(members);
        }
        Ok(())
    }

    fn service(&self, endpoints: &str) -> ClientSettings {
        let with_scheme = |endpoint: &str| {
            let has_scheme = endpoint.contains("://") || endpoint.starts_with("unix");
            if has_scheme || self.discovery_insecure_transport {
                endpoint.to_owned()
            } else {
                format!("https://{endpoint}")
            }
        };
        ClientSettings {
            endpoints: endpoints.split(',').map(with_scheme).collect(),
            dial_timeout: self.discovery_dial_timeout,
            request_timeout: self.discovery_request_timeout,
            keepalive: (self.discovery_keepalive_time, self.discovery_keepalive_timeout),
            ca_file: self.discovery_cacert.clone(),
            identity_files: (self.discovery_cert.clone(), self.discovery_key.clone()),
            insecure_skip_tls_verify: self.discovery_insecure_skip_tls_verify,
            credentials: (self.discovery_user.clone(), self.discovery_password.clone()),
        }
    }
}
