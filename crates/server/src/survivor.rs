//! `--force-new-cluster`: a member that has survived the loss of a majority goes on as the only one of its cluster.
//!
//! The flag acts at the first start that has it. A file in the data directory remembers that, so that the flag does nothing
//! when it is left in place: members that were added since are not thrown out. A start without the flag removes the file.

use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{Disk, RealDisk, exists, remove_if_there, replace_file};
use tenure_net::tls::Tls;
use tenure_net::{Url, socket};
use tenure_replica::data_dir::names::FORCED_FILE;
use tenure_replica::{Start, Survivor};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::Config;
use crate::folders::Folders;
use crate::joining::ask;
use crate::serve::ServeError;

/// How long a member may take to accept a connection, and then to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Does what the flag asks for, before the member is started. A new member has no others to leave behind.
pub(crate) async fn obey_flag(
    config: &Config,
    is_new: bool,
    member_disk: &RealDisk,
    folders: &Folders,
    start: &Start,
    tls: Option<&Arc<Tls>>,
) -> Result<(), ServeError> {
    let file = |op| move |source| ServeError::File { op, path: member_disk.path_of(FORCED_FILE), source };
    if !config.forces_new_cluster {
        if remove_if_there(member_disk, FORCED_FILE).map_err(file("remove"))? {
            member_disk.sync_directory().map_err(file("remove"))?;
        }
        return Ok(());
    }
    if exists(member_disk, FORCED_FILE).map_err(file("look for"))? {
        tracing::warn!(
            "--force-new-cluster is ignored: an earlier start had it too, and members that were added since stay. It \
             should be removed. If a majority is lost again, start this member without it, and then with it"
        );
        return Ok(());
    }
    if !is_new {
        leave_the_others(folders, start, tls).await?;
    }
    // If the process crashes before this, the next start finds no others.
    replace_file(member_disk, FORCED_FILE, &[]).map_err(file("write"))
}

/// Removes all other members, if none of them runs.
async fn leave_the_others(
    folders: &Folders,
    start: &Start,
    tls: Option<&Arc<Tls>>,
) -> Result<(), ServeError> {
    let survivor =
        folders.with_room(|| Ok(Survivor::open(start, folders.log_disk()?, folders.checkpoint_disk()?)?))?;
    let (mut left, mut asked) = (Vec::new(), JoinSet::new());
    for (id, member) in survivor.others() {
        left.push(format!("{:x}", id.as_u64()));
        for url in member.peer_urls.iter().filter_map(|url| url.parse::<Url>().ok()) {
            let (name, tls) = (member.name.clone(), tls.cloned());
            let cluster_id = start.identity.cluster_id;
            asked.spawn(async move {
                is_running(&url, cluster_id, tls.as_deref()).await.then(|| format!("{name} at {url}"))
            });
        }
    }
    if left.is_empty() {
        return Ok(());
    }
    let mut running: Vec<String> = asked.join_all().await.into_iter().flatten().collect();
    if !running.is_empty() {
        running.sort();
        return Err(ServeError::OthersRun { members: running.join(", ") });
    }
    let last = survivor.last();
    survivor.go_on_alone()?;
    tracing::warn!(
        removed = left.join(","),
        index = last.index.0,
        term = last.term.0,
        "--force-new-cluster: this member is the only one of its cluster now, and goes on with all that its log contained"
    );
    Ok(())
}

/// Whether a member of the cluster runs at this address. One that accepts connections and says nothing may be starting.
async fn is_running(url: &Url, cluster_id: u64, tls: Option<&Tls>) -> bool {
    if !matches!(timeout(ANSWER_TIMEOUT, socket::connect(url)).await, Ok(Ok(_))) {
        return false;
    }
    match timeout(ANSWER_TIMEOUT, ask(url, tls)).await {
        Ok(Ok(members)) => members.cluster_id == cluster_id,
        // Something else, such as a proxy whose server is gone.
        Ok(Err(_)) => false,
        Err(_) => true,
    }
}
