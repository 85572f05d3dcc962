//! The client side of etcd's v3 discovery protocol: the members of a new cluster find each other
//! through keys in another cluster.
//!
//! An operator puts the size of the new cluster into `/_etcd/registry/TOKEN/_config/size`. Each
//! member puts its entry of `--initial-cluster` into `/_etcd/registry/TOKEN/members/ID`. The oldest
//! entries by create revision, up to that size, form the cluster.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest};
use tenure_api::pb::mvccpb::KeyValue;

use crate::connection::{self, Kind};
use crate::options::Options;
use crate::tls::TlsOptions;

/// The interval at which the discovery service is polled until all members of the new cluster have
/// registered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum delay before a failed read from the discovery service is retried.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The settings with which a starting server connects to a cluster as a client: to the discovery
/// service, or to the cluster that it joins. An empty string means that a setting is not used.
pub struct ClientSettings {
    /// The client endpoints of the cluster.
    pub endpoints: Vec<String>,
    /// The connection timeout.
    pub dial_timeout: Duration,
    /// The request timeout.
    pub request_timeout: Duration,
    /// The interval between keep-alive pings, and the timeout of a ping.
    pub keepalive: (Duration, Duration),
    /// The file with the CA certificates that the servers' certificates are verified against.
    pub ca_file: String,
    /// The files with the client's certificate and key.
    pub identity_files: (String, String),
    /// Whether to skip the verification of the servers' certificates.
    pub insecure_skip_tls_verify: bool,
    /// The user name and password to authenticate with.
    pub credentials: (String, String),
}

/// The registration of a member of a new cluster at the discovery service.
pub struct Registration<'a> {
    /// The discovery token, which identifies the new cluster at the service.
    pub token: &'a str,
    /// The member's id.
    pub member_id: u64,
    /// The member's part of `--initial-cluster`: `name=url` for each of its peer URLs, separated by
    /// commas.
    pub entry: &'a str,
}

impl Registration<'_> {
    /// Registers the member, and waits until all members have registered. Returns the value for
    /// `--initial-cluster`. Failed requests are retried indefinitely. `report` receives a message
    /// for each failure and for the progress.
    ///
    /// # Errors
    ///
    /// Fails if the service has no valid size for the token, or if the cluster is complete without
    /// this member.
    pub async fn join(
        &self,
        service: ClientSettings,
        report: &dyn Fn(String),
    ) -> Result<String, String> {
        let options = service.options();
        let prefix = format!("/_etcd/registry/{}", self.token.trim_matches('/'));
        let own_key = format!("{prefix}/members/{:x}", self.member_id);
        let mut backoff = POLL_INTERVAL;
        let mut reported = None;
        loop {
            let (size, members) = match read(&options, &prefix).await {
                Ok(registry) => registry,
                Err(why) => {
                    report(format!("retry connecting to discovery service: {why}"));
                    backoff = MAX_BACKOFF.min(2 * backoff);
                    tokio::time::sleep(backoff).await;
                    continue;
                }
            };
            let size = size.ok_or_else(|| {
                format!(
                    "discovery: size key not found: \
                     put the number of members into {prefix}/_config/size"
                )
            })?;
            let size = size
                .parse()
                .ok()
                .filter(|&size: &usize| size > 0)
                .ok_or("discovery: size key is bad")?;
            let members = &members[..members.len().min(size)];
            let is_registered =
                members.iter().any(|member| member.key == own_key && member.value == self.entry);
            if members.len() == size && is_registered {
                let entries =
                    members.iter().map(|member| String::from_utf8_lossy(member.value.trim_ascii()));
                return Ok(entries.collect::<Vec<_>>().join(","));
            } else if members.len() == size && members.iter().all(|member| member.key != own_key) {
                return Err(format!(
                    "discovery: cluster is full: {size} other members have registered in {prefix}"
                ));
            } else if !is_registered && let Err(why) = put(&options, &own_key, self.entry).await {
                report(format!("cannot register at the discovery service: {why}"));
            } else if reported.replace(members.len()) != Some(members.len()) {
                report(format!(
                    "waiting for peers from discovery service: {} of {size} have registered",
                    members.len()
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl ClientSettings {
    pub(crate) fn options(self) -> Options {
        let (certificate, key) = self.identity_files;
        Options {
            endpoints: self.endpoints,
            user: self.credentials.0,
            password: self.credentials.1,
            // A server has no terminal, so an empty password must not cause a prompt.
            prompted_password: String::new().into(),
            tls: TlsOptions {
                authorities: self.ca_file,
                certificate,
                key,
                insecure_skip_tls_verify: self.insecure_skip_tls_verify,
                insecure_transport: true,
            },
            dial_timeout: self.dial_timeout,
            command_timeout: self.request_timeout,
            keepalive_time: self.keepalive.0,
            keepalive_timeout: self.keepalive.1,
            ..Options::from_defaults()
        }
    }
}

/// Reads a new cluster's keys under `prefix` from the discovery service. Returns the expected
/// number of members as unparsed text, if it is set, and the registered members in the order of
/// their registration.
async fn read(options: &Options, prefix: &str) -> Result<(Option<String>, Vec<KeyValue>), String> {
    let size = range(options, format!("{prefix}/_config/size"), String::new()).await?;
    let size = size.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned());
    // '0' is the byte after '/', so this range has all keys with the prefix `members/`.
    let mut members =
        range(options, format!("{prefix}/members/"), format!("{prefix}/members0")).await?;
    members.retain(|member| member.value.contains(&b'='));
    members.sort_by_key(|member| member.create_revision);
    Ok((size, members))
}

async fn range(options: &Options, key: String, end: String) -> Result<Vec<KeyValue>, String> {
    let request =
        RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() };
    let call = async |connection| KvClient::new(connection).range(request.clone()).await;
    let response = connection::request(options, Kind::Read, call).await;
    Ok(response.map_err(|failure| failure.message.unwrap_or_default())?.into_inner().kvs)
}

async fn put(options: &Options, key: &str, value: &str) -> Result<(), String> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    };
    let call = async |connection| KvClient::new(connection).put(request.clone()).await;
    // The put is idempotent, so it may fail over to the next endpoint like a read.
    connection::request(options, Kind::Read, call)
        .await
        .map(drop)
        .map_err(|failure| failure.message.unwrap_or_default())
}
