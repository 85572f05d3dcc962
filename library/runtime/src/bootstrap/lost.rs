//! The start of a member that has lost its data, and may be replaced.
//!
//! Such a member has forgotten its vote and the entries that it has acknowledged, so it must not
//! return under its id (thesis §3.8). The other members [replace it](crate::replacement).

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tenure_net::Url;
use tenure_net::tls::{self, Tls};
use tenure_peer::{Lane, Members};
use tenure_raft::NodeId;
use tenure_replica::identity::IdentityFault;
use tenure_replica::{Identity, MemberRecord};
use tokio::time::{Instant, sleep, timeout};

use super::directories::{Directories, log_options};
use super::join::{RESPONSE_TIMEOUT, RETRY, assignment_in, has_started, send_request};
use crate::error::StartError;
use crate::options::Options;

/// The time for which a start waits for its replacement.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);

/// The way in which a member has lost its data.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    /// The data directory of the member with this id is lost.
    Directory(NodeId),
    /// The member with this identity has lost only its database.
    Database(Identity),
    /// The cluster has a new member at this member's URLs already, which has never run.
    Replaced,
}

/// Finds out whether this member has run before with a data directory that is lost.
pub(super) async fn detect(options: &Options, tls: &Tls) -> Result<Option<Loss>, StartError> {
    if options.is_bootstrapped() {
        let record = MemberRecord::load(&Directories::new(options).member_disk()?)?;
        let Some(MemberRecord { fault: Some(fault), identity, .. }) = record else {
            return Ok(None);
        };
        // An empty directory has begun as a founder, whose id may have been removed long ago.
        let is_lost = matches!(fault, IdentityFault::Wiped(_))
            || !matches!(fault, IdentityFault::OtherStateMachine { .. })
                && Directories::new(options).hold_nothing(log_options(options))?;
        return Ok(is_lost.then_some(Loss::Directory(identity.member_id)));
    }
    let founders = options.founders()?;
    for url in founders.others_urls() {
        match ask(options, tls, url, None).await {
            Ok((id, members)) if has_started(&members, id) => return Ok(Some(Loss::Directory(id))),
            Ok((id, _)) => return Ok((id != founders.own_id()).then_some(Loss::Replaced)),
            Err(_) => {}
        }
    }
    Ok(None)
}

/// Has this member replaced by one that has never run, and then moves its old data aside.
pub(super) async fn replace(options: &Options, tls: &Tls, loss: Loss) -> Result<(), StartError> {
    let (old_id, cluster_id) = match loss {
        Loss::Replaced => return Ok(()),
        Loss::Directory(id) => (id, None),
        Loss::Database(identity) => (identity.member_id, Some(identity.cluster_id)),
    };
    tracing::warn!("this member has lost its data; asking the cluster to replace it");
    let mut urls: VecDeque<Url> = options.founders()?.others_urls().cloned().collect();
    let deadline = Instant::now() + REPLACE_TIMEOUT;
    let mut listed_id = old_id;
    let mut why = "no other member responds".to_owned();
    while Instant::now() < deadline
        && let Some(url) = urls.front().cloned()
    {
        urls.rotate_left(1);
        match ask(options, tls, &url, Some(listed_id)).await {
            Ok((_, members)) if cluster_id.is_some_and(|id| id != members.cluster_id) => {
                why = format!("{url} belongs to another cluster");
            }
            // A list that is out of date may show the old member as one that has never run.
            Ok((id, members)) if id == old_id || has_started(&members, id) => {
                listed_id = id;
                why = String::from(
                    "that needs a quorum of the other members, the option `replace_if_lost` on their \
                       leader, and the end of the old process",
                );
                // Only the leader acts, and it may have been added after the founders.
                let others = members.members.iter().filter(|member| member.id != id);
                for url in others.filter_map(|member| member.peer_urls.first()?.parse().ok()) {
                    if !urls.contains(&url) {
                        urls.push_back(url);
                    }
                }
            }
            Ok(_) => return move_aside(options),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                why = format!("{url}: {error}");
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    }
    Err(StartError::Join(format!("this member has lost its data, and cannot be replaced: {why}")))
}

/// Returns the member list of the server at `url`, and the id that it has for this member's URLs.
async fn ask(
    options: &Options,
    tls: &Tls,
    url: &Url,
    lost: Option<NodeId>,
) -> io::Result<(NodeId, Members)> {
    let request = async {
        let stream = options.host.connect_lane(url, Lane::Urgent).await?;
        send_request(&mut tls::connect(url, stream, tls).await?, false, lost).await
    };
    let members = timeout(RESPONSE_TIMEOUT, request).await??;
    let founders = options.founders().map_err(io::Error::other)?;
    let advertised = options.advertised_urls().map_err(io::Error::other)?;
    assignment_in(members, founders.own_urls(), &advertised, options.option_names)
        .map_err(|why| io::Error::new(io::ErrorKind::NotFound, why))
}

/// Renames the old member's directories, each to a name with the extension `lost`.
fn move_aside(options: &Options) -> Result<(), StartError> {
    for path in [Directories::new(options).member].into_iter().chain(options.log_dir.clone()) {
        if options.host.exists(&path) != Some(false) {
            let aside = path.with_added_extension("lost");
            let moved = (options.host.remove_directory(&aside))
                .and_then(|()| options.host.rename_directory(&path, &aside));
            moved.map_err(|source| StartError::File { op: "move aside", path, source })?;
        }
    }
    Ok(())
}
