//! Decides where a member continues the backup.
//!
//! A timeline is continued only if its newest state is an ancestor of the member's state. After a
//! rollback that is not the case, so the member begins a new timeline and leaves the old one
//! unchanged.

use std::cmp::Reverse;

use tenure_raft::{Payload, Term};
use tenure_replica::identity::{History, HistoryId, Relation};
use tenure_replica::next_log_hash;
use tenure_runtime::StateMachine;
use tokio::time::sleep;

use super::context::{Context, Mark};
use super::writer::Tail;
use crate::clock::ClockSample;
use crate::error::ObjectError;
use crate::format::Log;
use crate::listing::Listing;
use crate::names::{Directory, LogName, Name, Object};
use crate::point::Timeline;

/// The maximum number of log objects, from the newest backwards, that a member tries to read when
/// it looks for an intact one to continue the backup from. An interrupted upload may be listed as a
/// damaged object, but each member has only one log upload in flight.
const MAX_UNREADABLE: usize = 8;

/// The backup directory and log position at which a member resumes the uploads.
pub(super) struct Start {
    pub(super) directory: Directory,
    /// The log object to continue from, or `None` if the archived log restarts at the member's
    /// current state.
    pub(super) tail: Option<Tail>,
    pub(super) uptime_ms: u64,
}

/// Whether a state in the backup is an earlier state of this member's own history.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ancestry {
    Ancestor,
    Unrelated,
    /// The relation cannot be determined, because the entries between the two states were
    /// compacted.
    Unknown,
}

/// The name of an unreadable object that prevents this member from continuing the backup, and the
/// error.
type Unreadable = (Name, ObjectError);

/// Determines where a new leader resumes the uploads. Retries while the existing backup cannot be
/// listed or read.
pub(super) async fn find_start<M: StateMachine>(context: &Context<M>) -> Start {
    loop {
        let known = Name::parse(&context.archived().await.object);
        // After an ordinary election, the uploads need not wait for a listing.
        if known.is_some()
            && let Some(start) = find_tail(context, known).await
        {
            return start;
        }
        let mut listings = list(context, known).await;
        // Take the mark after the listing, so that it is not behind any listed object that this
        // cluster has uploaded.
        let mark = context.mark().await;
        let own = new_directory(context, &mark);
        if let Some(other) = listings.iter().find(|it| it.directory.cluster_id != own.cluster_id) {
            tracing::warn!(
                cluster = format!("{:x}", other.directory.cluster_id),
                "the backup's URL also has the backup of another cluster; a restore must name \
                 its timeline"
            );
        }
        listings.retain(|listing| has_same_history(listing, &mark) && listing.end().is_some());
        if listings.is_empty() {
            tracing::info!(
                index = mark.index(),
                "the backup's URL has no objects since this cluster's bootstrap or last recovery, \
                 so a new timeline begins at this index"
            );
            return Start { directory: own, tail: None, uptime_ms: 0 };
        }
        let Some(listing) = own_timeline(context, &listings, known, &mark).await else {
            let why =
                "the cluster was rolled back, or no longer has the entries after its last upload";
            return new_timeline(context, &mark, why);
        };
        if may_be_abandoned(context, listing, known, &mark).await {
            let reason =
                "its last reported upload is missing, and the others may predate a rollback";
            return new_timeline(context, &mark, reason);
        }
        match continue_timeline(context, listing, &mark).await {
            Ok(start) => {
                if start.tail.is_none() {
                    context.on_gap("its newest objects are missing or damaged");
                }
                return start;
            }
            Err((_, ObjectError::Bucket(error))) => context.failed("read the backup", &error).await,
            Err((name, why)) => {
                context.on_unreadable(name, &why);
                let index = listing.end().map_or(0, |(index, _)| index);
                context.report_impediment(index, "this member cannot read the backup").await;
                sleep(context.settings.idle_interval()).await;
            }
        }
    }
}

fn has_same_history(listing: &Listing, mark: &Mark) -> bool {
    let uploaded = History::with_id(HistoryId::new(listing.directory.history_id));
    uploaded.compare(&History::with_id(Some(mark.position.history_id))) == Relation::Same
}

/// Finds a log object after which this member can resume the uploads without leaving a gap in the
/// backup. Tries `known`, the newest upload that was reported to this member, or lists the bucket
/// if `known` is `None`. Returns `None` if there is no such object.
pub(super) async fn find_tail<M: StateMachine>(
    context: &Context<M>,
    known: Option<Name>,
) -> Option<Start> {
    let listings = match known {
        Some(known) => Listing::group([(known.to_string(), 0)]),
        None => list(context, None).await,
    };
    let mark = context.local_mark().await?;
    for listing in &listings {
        if has_same_history(listing, &mark)
            && ancestry(context, listing.end()?, &mark).await == Ancestry::Ancestor
        {
            return continue_timeline(context, listing, &mark)
                .await
                .ok()
                .filter(|start| start.tail.is_some());
        }
    }
    None
}

pub(super) fn new_timeline<M: StateMachine>(context: &Context<M>, mark: &Mark, why: &str) -> Start {
    let directory = new_directory(context, mark);
    context.on_gap(&format!("{why}. It continues in the new timeline {}", directory.timeline));
    Start { directory, tail: None, uptime_ms: 0 }
}

/// Returns the name of a new backup directory for this cluster, with a random id (its `Timeline`).
///
/// Even a cluster's first directory gets a random id. A fixed id could collide with an older backup
/// that the listing missed, for example on a file system that is not mounted yet.
fn new_directory<M: StateMachine>(context: &Context<M>, mark: &Mark) -> Directory {
    Directory {
        timeline: Timeline(context.member.host().random()),
        cluster_id: context.member.identity().cluster_id,
        history_id: mark.position.history_id.0.get(),
    }
}

/// Lists the bucket, retrying until that succeeds. Returns one listing per directory, in descending
/// order of their last log index. Adds `known`, an object that is known to have been uploaded,
/// since a listing may lack the newest objects.
async fn list<M: StateMachine>(context: &Context<M>, known: Option<Name>) -> Vec<Listing> {
    loop {
        match context.backup.list(None).await {
            Ok(mut listed) => {
                listed.extend(known.map(|name| (name.to_string(), 0)));
                let mut listings = Listing::group(listed);
                listings.sort_by_cached_key(|listing| Reverse(listing.end()));
                return listings;
            }
            Err(error) => {
                context.metrics().is_unreadable.set(1);
                context.failed("list the backup", &error).await;
            }
        }
    }
}

async fn own_timeline<'a, M: StateMachine>(
    context: &Context<M>,
    listings: &'a [Listing],
    known: Option<Name>,
    mark: &Mark,
) -> Option<&'a Listing> {
    for listing in listings {
        let end = listing.end()?;
        match ancestry(context, end, mark).await {
            Ancestry::Ancestor => return Some(listing),
            Ancestry::Unrelated => {}
            Ancestry::Unknown => {
                // This member may have installed a snapshot, while the others have kept the log.
                context
                    .report_impediment(end.0, "this member lacks entries that the backup needs")
                    .await;
                // If uploads to the timeline were reported to this process, its state has not been
                // rolled back since.
                return listings.iter().find(|it| {
                    it.end() <= Some(end) && known.is_some_and(|name| name.0 == it.directory)
                });
            }
        }
    }
    None
}

/// Whether the objects in `listing` may be of a branch that a rollback has abandoned, although the
/// upload of `known` to their timeline was reported. Retries while the bucket fails.
///
/// A report says nothing about a bucket that lacks the object, because the previous leader may have
/// another bucket. The objects that are here must then end in an ancestor of this member's state.
async fn may_be_abandoned<M: StateMachine>(
    context: &Context<M>,
    listing: &Listing,
    known: Option<Name>,
    mark: &Mark,
) -> bool {
    let Some(known) = known.filter(|name| name.0 == listing.directory) else { return false };
    let mut others = listing.clone();
    others.objects.remove(&known.1);
    let Some(end) = others.end() else { return false };
    loop {
        match context.backup.get(known).await {
            Err(ObjectError::Missing) => break,
            Err(ObjectError::Bucket(error)) => context.failed("read the backup", &error).await,
            Ok(_) | Err(_) => return false,
        }
    }
    ancestry(context, end, mark).await != Ancestry::Ancestor
}

/// Determines whether a state in the backup, given by its index and log hash, is an ancestor of
/// this member's state at the position `mark`. Extends the hash with this member's entries up to
/// `mark`, and compares the result with the member's own log hash.
async fn ancestry<M: StateMachine>(
    context: &Context<M>,
    (mut index, mut hash): (u64, u64),
    mark: &Mark,
) -> Ancestry {
    while index < mark.index() {
        let Some(entries) = context.entries(index, mark).await else { return Ancestry::Unknown };
        hash = entries.iter().fold(hash, next_log_hash);
        index += entries.len() as u64;
    }
    if index == mark.index() && hash == mark.position.log_hash {
        Ancestry::Ancestor
    } else {
        Ancestry::Unrelated
    }
}

/// Determines where to resume the uploads to the backup directory in `listing`: after its newest
/// intact log object. `Start::tail` is `None` if no such object is found.
async fn continue_timeline<M: StateMachine>(
    context: &Context<M>,
    listing: &Listing,
    mark: &Mark,
) -> Result<Start, Unreadable> {
    let directory = listing.directory;
    let mut start = Start { directory, tail: None, uptime_ms: 0 };
    let end = listing.end();
    for &name in listing.log().rev().take(MAX_UNREADABLE) {
        let log = match context.backup.get_log(directory, name).await {
            Ok(log) => log,
            Err(ObjectError::Missing | ObjectError::Damaged) => continue,
            Err(why) => return Err((Name(directory, Object::Log(name)), why)),
        };
        // The uptime decides what is deleted, so it only comes from names that were authenticated.
        start.uptime_ms = start.uptime_ms.max(name.lifetime.uptime_ms);
        let state = (name.last, name.log_hash);
        if Some(state) == end || ancestry(context, state, mark).await == Ancestry::Ancestor {
            start.tail = Some(Tail::new(name, inherited_sample(context, &name, log, mark).await));
            return Ok(start);
        }
    }
    start.uptime_ms = start.uptime_ms.max(uptime_of_bases(context, listing).await?);
    Ok(start)
}

/// Returns the clock sample (a leader's reading of the cluster time and its wall clock) that is
/// stored in the log object `name`, for estimating when later entries were written.
///
/// Unless the backed-up log ends in a command, the sample's term is reset to 0 (unknown leader).
/// The reason is that a cluster that was rolled back can reuse a term, and begin it with an
/// identical no-op entry. The old leader's sample would then pass for the new leader's, and date
/// the new entries too early.
async fn inherited_sample<M: StateMachine>(
    context: &Context<M>,
    name: &LogName,
    mut log: Log,
    mark: &Mark,
) -> ClockSample {
    let last_entry = match log.entries.pop() {
        Some((entry, _)) => Some(entry),
        // The cluster was idle, so the object has no entries.
        None if (1..=mark.index()).contains(&name.last) => context
            .entries(name.last - 1, mark)
            .await
            .and_then(|entries| entries.into_iter().next()),
        None => None,
    };
    if last_entry.is_some_and(|entry| matches!(entry.payload, Payload::Command(_))) {
        log.clock
    } else {
        ClockSample { term: Term(0), ..log.clock }
    }
}

/// Returns the upload time (`Lifetime::uptime_ms`) of the newest base snapshot whose manifest is
/// intact, or 0 if there is none.
async fn uptime_of_bases<M: StateMachine>(
    context: &Context<M>,
    listing: &Listing,
) -> Result<u64, Unreadable> {
    for &base in listing.bases().rev() {
        let name = Name(listing.directory, Object::Base(base));
        match context.backup.get(name).await {
            Ok(_) => return Ok(base.lifetime.uptime_ms),
            Err(ObjectError::Missing | ObjectError::Damaged) => {}
            Err(why) => return Err((name, why)),
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests;
