//! Implements `Options::force_new_cluster`: a member that has survived the loss of a majority
//! continues as the only member of its cluster.
//!
//! The flag takes effect only at the first start that sets it. The member record remembers this
//! until a start without the flag. So a flag that is left in place does nothing, and does not
//! remove members that were added in the meantime.

use tenure_disk::AnyDisk;
use tenure_replica::identity::History;
use tenure_replica::{RecoveryError, Start, State, recover};

use crate::bootstrap::directories::Directories;
use crate::bootstrap::rivals::{Endpoint, check_no_rivals};
use crate::error::StartError;
use crate::options::Options;

/// Removes all other members from the configuration, and returns `state` with the whole log
/// applied. Fails with `StartError::OthersRun` if a member other than a read replica may still be
/// running, or if a read replica still has a leader.
///
/// The new history replaces the member's own, and also `replaced`.
pub(super) async fn remove_other_members(
    options: &Options,
    directories: &Directories,
    member_disk: &AnyDisk,
    start: &mut Start,
    mut state: State,
    endpoint: &Endpoint,
    replaced: Option<&History>,
) -> Result<State, StartError> {
    let has_database = state.machine_type().has_database;
    let member_id = start.record.identity.member_id;
    let survivor = directories.with_space(|| {
        Ok(recover(start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?)
    })?;
    if !start.record.is_forcing {
        check_no_rivals(options, &start.record, survivor.configuration(), endpoint).await?;
    }
    let others = survivor.configuration().members().filter(|&id| id != member_id);
    let left: Vec<_> = others.map(|id| format!("{:x}", id.as_u64())).collect();
    let last = survivor.last();
    let forced = survivor.force_new_cluster(start, state, new_peer_urls(options, start))?;
    let record = &mut start.record;
    let before = record.clone();
    record.history = forced.history.clone();
    if let Some(replaced) = replaced {
        record.history.replace(replaced);
    }
    record.is_forcing = true;
    record.fault = None;
    record.save(member_disk)?;
    let written = forced.write();
    if matches!(written, Err(RecoveryError::DiskFull { .. })) && !has_database {
        // The error says that nothing has changed, so no later start may complete the recovery.
        // But a database has the uncommitted entries by now.
        before.save(member_disk)?;
    }
    let state = written?;
    record.is_forcing = false;
    record.was_forced = options.force_new_cluster;
    directories.with_space(|| Ok(record.save(member_disk)?))?;
    tracing::warn!(
        removed = left.join(","),
        index = last.index.0,
        term = last.term.0,
        "{}: started a one-member cluster from this member's whole log",
        options.option_names.force_new_cluster
    );
    Ok(state)
}

/// Returns the peer URLs in the options, if the operator has changed them since the member's first
/// start. Unchanged ones may be older than the last update of the member's URLs.
fn new_peer_urls(options: &Options, start: &Start) -> Option<Vec<String>> {
    let urls = options.initial_advertise_peer_urls.as_ref()?;
    let mut urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
    urls.sort();
    (urls.join(",") != start.record.flags.peer_urls).then_some(urls)
}
