//! `--force-new-cluster`: a member that has survived the loss of a majority goes on as the only one of its cluster.
//!
//! The flag acts at the first start that has it. A file in the data directory remembers that, so that the flag does nothing
//! when it is left in place: members that were added since are not thrown out. A start without the flag removes the file.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{Disk, RealDisk, exists, remove_if_there, replace_file};
use tenure_net::tls::{self, Tls};
use tenure_net::{Url, socket};
use tenure_replica::data_dir::names::FORCED_FILE;
use tenure_replica::{Start, State, StateMachine, recover};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::bootstrap::directories::Directories;
use crate::bootstrap::join::ask_on;
use crate::error::StartError;
use crate::options::Options;

/// How long a member may take to accept a connection, and then to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Does what the flag asks for, before the member is started. A new member has no others to leave behind.
pub(crate) async fn obey_flag<M: StateMachine>(
    options: &Options,
    is_new: bool,
    member_disk: &RealDisk,
    directories: &Directories,
    start: &Start,
    mut state: State<M>,
    tls: Option<&Arc<Tls>>,
) -> Result<State<M>, StartError> {
    let file = |op| move |source| StartError::File { op, path: member_disk.path_of(FORCED_FILE), source };
    if !options.forces_new_cluster {
        if remove_if_there(member_disk, FORCED_FILE).map_err(file("remove"))? {
            member_disk.sync_directory().map_err(file("remove"))?;
        }
        return Ok(state);
    }
    if exists(member_disk, FORCED_FILE).map_err(file("look for"))? {
        tracing::warn!(
            "--force-new-cluster is ignored: an earlier start had it too, and members that were added since stay. It \
             should be removed. If a majority is lost again, start this member without it, and then with it"
        );
        return Ok(state);
    }
    if !is_new {
        state = leave_the_others(directories, start, state, tls).await?;
    }
    // If the process crashes before this, the next start finds no others.
    replace_file(member_disk, FORCED_FILE, &[]).map_err(file("write"))?;
    Ok(state)
}

/// Removes all other members, if none of them runs.
async fn leave_the_others<M: StateMachine>(
    directories: &Directories,
    start: &Start,
    mut state: State<M>,
    tls: Option<&Arc<Tls>>,
) -> Result<State<M>, StartError> {
    let survivor = directories.with_space(|| {
        Ok(recover(start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?)
    })?;
    let (mut left, mut asked) = (Vec::new(), JoinSet::new());
    for (id, member) in survivor.members().filter(|(id, _)| *id != start.identity.member_id) {
        left.push(format!("{:x}", id.as_u64()));
        for url in member.peer_urls.iter().filter_map(|url| url.parse::<Url>().ok()) {
            let (name, tls) = (member.name.clone(), tls.cloned());
            let cluster_id = start.identity.cluster_id;
            asked.spawn(async move {
                sign_of_life(&url, cluster_id, tls.as_deref())
                    .await
                    .map(|why| format!("{name} at {url} ({why})"))
            });
        }
    }
    if left.is_empty() {
        return Ok(state);
    }
    let mut running: Vec<String> = asked.join_all().await.into_iter().flatten().collect();
    if !running.is_empty() {
        running.sort();
        return Err(StartError::OthersRun { members: running.join(", ") });
    }
    let last = survivor.last();
    let state = survivor.force_new_cluster(start, state)?;
    tracing::warn!(
        removed = left.join(","),
        index = last.index.0,
        term = last.term.0,
        "--force-new-cluster: started a one-member cluster from this member's whole log"
    );
    Ok(state)
}

/// Why a member of the cluster may be running at this address; none if it certainly is not. In doubt the flag must not act: the
/// others would later be told that they were removed, and their writes would be lost.
async fn sign_of_life(url: &Url, cluster_id: u64, tls: Option<&Tls>) -> Option<String> {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let stream = timeout(RESPONSE_TIMEOUT, socket::connect(url)).await.ok()?.ok()?;
    let probe = async {
        let stream = match tls::connect(url, stream, tls).await {
            Ok(stream) => stream,
            // A proxy whose server is gone.
            Err(error)
                if matches!(
                    error.kind(),
                    UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
                ) =>
            {
                return None;
            }
            Err(error) => return Some(error.to_string()),
        };
        match ask_on(stream).await {
            Ok(members) => (members.cluster_id == cluster_id).then(|| "it responds".to_owned()),
            // It has a certificate of the cluster, and may have refused ours.
            Err(error) => url.is_encrypted().then(|| error.to_string()),
        }
    };
    timeout(RESPONSE_TIMEOUT, probe).await.unwrap_or_else(|_| Some("it accepts connections".to_owned()))
}
