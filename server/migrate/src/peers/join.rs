//! The first start of a member in an etcd cluster, on etcd's data directory or on an empty one, and
//! the checks that it makes against the other members beforehand.

use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use serde_json::Value;
use tenure_kv::Kv;
use tenure_net::Url;
use tenure_net::tls::Tls;
use tenure_raft::Configuration;
use tenure_replica::{MachineType, MemberInfo};
use tenure_runtime::unstable::inherit::{self, InheritedMember};
use tenure_runtime::{Options, StartError};
use tokio::time::{Instant, sleep};

use super::client::{self, CLUSTER_ID, Client, FOLLOWING, TENURE, text};
use crate::directory::layout::Layout;
use crate::directory::loss::Loss;
use crate::directory::source::Source;
use crate::directory::take_over::{self, EtcdLock};
use crate::error::MigrateError;
use crate::format::members::{Members, hex};
use crate::format::{NEWEST_MINOR, OLDEST_FOLLOWED_MINOR, minor_version};

/// The timeout for one request to another member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a joining server polls the members until one lists it. A member may learn of
/// a newly added server with a delay.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

fn client(options: &Options) -> Result<Client, MigrateError> {
    let tls = Tls::for_urls(&options.tls, &options.tls_protocol, &[]).map_err(StartError::from)?;
    Ok(Client::new(tls, options.host.local_address(), RESPONSE_TIMEOUT))
}

async fn get(client: &Client, url: &Url, path: &str) -> Option<(hyper::HeaderMap, Value)> {
    let response = client
        .call(url, client::request(Method::GET, path, Body::empty()), RESPONSE_TIMEOUT)
        .await
        .ok()?;
    if response.status() != StatusCode::OK {
        return None;
    }
    let value = serde_json::from_slice(response.body()).ok()?;
    Some((response.into_parts().0.headers, value))
}

/// Fails if an etcd member at one of these URLs has a version that Tenure cannot follow.
async fn check_versions(client: &Client, urls: &[Url]) -> Result<(), MigrateError> {
    for (url, response) in
        urls.iter().zip(join_all(urls.iter().map(|url| get(client, url, "/version"))).await)
    {
        if let Some(version) =
            response.as_ref().and_then(|(_, response)| response["etcdserver"].as_str())
            && !minor_version(version)
                .is_some_and(|minor| (OLDEST_FOLLOWED_MINOR..=NEWEST_MINOR).contains(&minor))
        {
            let why = format!(
                "an etcd {version} runs at {url}, and Tenure follows only \
                 3.{OLDEST_FOLLOWED_MINOR} to 3.{NEWEST_MINOR}: stop all members first, or upgrade \
                 them"
            );
            return Err(MigrateError::Refused(why));
        }
    }
    Ok(())
}

/// Converts to Tenure's format, in place, a data directory that [belongs to
/// etcd](Layout::belongs_to_etcd). This blocks the async runtime while it reads and writes files.
///
/// # Errors
///
/// Fails if etcd's files are damaged or unsupported, if they belong to another member or cluster,
/// if a running peer has an unsupported version, if the state does not fit into the memory budget
/// or onto the disk, if etcd-backup-restore manages the directory, at a loss that is not
/// `accepted`, or if a file operation fails.
pub async fn take_over(
    options: &Options,
    memory_budget_bytes: Option<u64>,
    accepted: &[Loss],
    _lock: EtcdLock,
) -> Result<(), MigrateError> {
    Layout::from_options(options).check_not_managed()?;
    let source = take_over::read(options)?;
    check_name(options, &source)?;
    check_peers(options, &source).await?;
    take_over::convert(options, source, memory_budget_bytes, accepted)
}

/// Fails if `--name` is the name of another member than the one that owns the etcd data directory.
/// A name that no member has is accepted, because etcd permits renaming a member.
fn check_name(options: &Options, source: &Source) -> Result<(), MigrateError> {
    let members = Members::from_configuration(&source.snapshot.configuration).by_id;
    match members.get(&source.member_id).map(|own| &own.info.name) {
        Some(own)
            if *own != options.name && members.values().any(|it| it.info.name == options.name) =>
        {
            let why = format!(
                "the WAL in {} belongs to member {own}, not to {}: check --name, --data-dir and \
                 --wal-dir",
                Layout::from_options(options).log_dir().display(),
                options.name
            );
            Err(MigrateError::Unsupported { why })
        }
        _ => Ok(()),
    }
}

/// Fails if a running peer has an unsupported version, or if all peers that respond belong to
/// another cluster.
async fn check_peers(options: &Options, source: &Source) -> Result<(), MigrateError> {
    let members = Members::from_configuration(&source.snapshot.configuration)
        .by_id
        .into_iter()
        .filter(|(id, _)| *id != source.member_id);
    let urls: Vec<Url> =
        members.flat_map(|(_, it)| it.info.peer_urls).filter_map(|url| url.parse().ok()).collect();
    let client = client(options)?;
    options.host.prefetch(&urls).await;
    let ((), lists) = tokio::try_join!(check_versions(&client, &urls), async {
        Ok(join_all(urls.iter().map(|url| get(&client, url, "/members"))).await)
    })?;
    let own = format!("{:x}", source.cluster_id);
    let clusters: Vec<_> = urls
        .iter()
        .zip(&lists)
        .filter_map(|(url, list)| Some((url, text(&list.as_ref()?.0, CLUSTER_ID)?)))
        .collect();
    match clusters.first() {
        Some((url, other)) if clusters.iter().all(|(_, cluster)| *cluster != own) => {
            Err(MigrateError::Unsupported {
                why: format!(
                    "this data directory belongs to cluster {own}, but the member at {url} to \
                     cluster {other}: check that both were started on the right directories"
                ),
            })
        }
        _ => Ok(()),
    }
}

/// Joins a running etcd cluster with an empty data directory.
///
/// If the other members in `--initial-cluster` form a running etcd cluster, this server takes the
/// identity of the member that was added with its peer URLs. Otherwise this function does nothing.
///
/// # Errors
///
/// Fails if the cluster has no member with this server's peer URLs, if that member has already been
/// started, if a peer has an unsupported version, if the options are invalid, or if the data
/// directory cannot be written. Also fails, with or without an etcd cluster, if etcd-backup-restore
/// manages the directory.
pub async fn join(options: &Options) -> Result<(), MigrateError> {
    Layout::from_options(options).check_not_managed()?;
    let (own, others) = options.initial_peer_urls().map_err(StartError::from)?;
    let client = client(options)?;
    options.host.prefetch(&others).await;
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut own: Vec<String> = own.iter().map(Url::to_string).collect();
    own.sort();
    loop {
        let lists = join_all(others.iter().map(|url| get(&client, url, "/members"))).await;
        let of_etcd = lists
            .into_iter()
            .flatten()
            .filter(|(headers, _)| text(headers, TENURE).is_none_or(|it| it == FOLLOWING));
        let clusters: Vec<(u64, Members)> = of_etcd
            .filter_map(|(headers, list)| {
                Some((
                    u64::from_str_radix(text(&headers, CLUSTER_ID)?, 16).ok()?,
                    Members::from_list(list.as_array()?),
                ))
            })
            .collect();
        let Some(&(first_cluster, _)) = clusters.first() else { return Ok(()) };
        check_versions(&client, &others).await?;
        let is_own = |info: &MemberInfo| {
            info.peer_urls.len() == own.len() && info.peer_urls.iter().all(|url| own.contains(url))
        };
        for (cluster_id, members) in clusters {
            let Some((&member_id, member)) =
                members.by_id.iter().find(|(_, member)| is_own(&member.info))
            else {
                continue;
            };
            if !member.info.client_urls.is_empty() {
                return Err(MigrateError::Refused(format!(
                    "member {} has already been bootstrapped, and its data directory is empty: \
                     remove it from the etcd cluster, and add it again",
                    hex(member_id)
                )));
            }
            tracing::info!(
                member = hex(member_id),
                cluster = format!("{cluster_id:x}"),
                "joining an etcd cluster"
            );
            let contacts =
                members.by_id.into_iter().map(|(id, member)| (id, member.info)).collect();
            let inherited = InheritedMember {
                cluster_id,
                member_id,
                configuration: Configuration::default(),
                contacts,
            };
            inherit::claim(MachineType::of::<Kv>(), options, inherited)?;
            return Layout::from_options(options).keep_etcd_out();
        }
        if Instant::now() >= deadline {
            return Err(MigrateError::Refused(format!(
                "no member of the etcd cluster {first_cluster:x} has the peer URLs {}: add it with \
                 `member add`, or check --initial-advertise-peer-urls",
                own.join(",")
            )));
        }
        sleep(RESPONSE_TIMEOUT / 5).await;
    }
}
