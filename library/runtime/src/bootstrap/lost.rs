//! The start of a member that has lost its data, and may be replaced.
//!
//! Such a member has forgotten its vote and the entries that it has acknowledged, so it must not
//! return under its id (thesis §3.8). The other members [replace it](crate::replacement).

use std::io;
use std::time::Duration;

use tenure_disk::Disk;
use tenure_net::Url;
use tenure_net::tls::{self, Tls};
use tenure_peer::{Lane, Members};
use tenure_raft::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::directories::Directories;
use super::join::{RESPONSE_TIMEOUT, RETRY, assignment_in, has_started, send_request};
use crate::error::StartError;
use crate::options::Options;

/// The time for which a start waits for its replacement.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the other members know this member's URLs, and would not accept it as a founder.
pub(super) async fn is_known(options: &Options, tls: &Tls) -> Result<bool, StartError> {
    let founders = options.founders()?;
    for url in founders.others_urls() {
        if let Ok((id, members)) = ask(options, tls, url, None).await {
            return Ok(has_started(&members, id) || id != founders.own_id());
        }
    }
    Ok(false)
}

/// Has this member replaced by one that has never run, and then clears its directories for that
/// member. With `cluster_id`, no other cluster is asked for that.
pub(super) async fn replace(
    options: &Options,
    tls: &Tls,
    cluster_id: Option<u64>,
) -> Result<(), StartError> {
    tracing::warn!("this member has lost its data; asking the cluster to replace it");
    let urls: Vec<Url> = options.founders()?.others_urls().cloned().collect();
    let deadline = Instant::now() + REPLACE_TIMEOUT;
    let mut lost = None;
    let mut why = "no other member is listed".to_owned();
    for url in urls.iter().cycle().take_while(|_| Instant::now() < deadline) {
        match ask(options, tls, url, lost).await {
            Ok((_, members)) if cluster_id.is_some_and(|id| id != members.cluster_id) => {
                why = format!("{url} belongs to another cluster");
            }
            Ok((id, members)) if has_started(&members, id) => {
                lost = Some(id);
                why = format!(
                    "{url} has not replaced it, which needs a quorum of the other members, \
                     Options::replace_if_lost on them, and that the old process has ended"
                );
            }
            Ok(_) => return clear(options),
            Err(error) if lost.is_none() => why = format!("{url}: {error}"),
            // A member's refusal explains more than another one's silence.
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
        .map_err(io::Error::other)
}

/// Moves the old member's directory aside, and empties a separate directory of its log.
fn clear(options: &Options) -> Result<(), StartError> {
    let directories = Directories::new(options);
    let failed = |op| {
        let path = options.data_dir.clone();
        move |source| StartError::File { op, path, source }
    };
    if options.host.exists(&directories.member) != Some(false) {
        let aside = directories.member.with_extension("lost");
        options.host.remove_directory(&aside).map_err(failed("remove old data in"))?;
        options
            .host
            .rename_directory(&directories.member, &aside)
            .map_err(failed("move data in"))?;
    }
    if options.log_dir.is_some() {
        let disk = directories.log_disk()?;
        let names = disk.list().map_err(failed("list the log of"))?;
        let mut files = names.iter().filter(|name| disk.open(name).is_ok());
        files.try_for_each(|name| disk.remove(name)).map_err(failed("remove the log of"))?;
        disk.sync_directory().map_err(failed("remove the log of"))?;
    }
    Ok(())
}
