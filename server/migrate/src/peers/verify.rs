//! Compares this member's keys with those of etcd's leader by HashKV, before the member serves
//! clients and for as long as it follows etcd.
//!
//! If the keys differ, this member has most likely executed an entry differently from etcd, and
//! installs the leader's snapshot. But that would spread any corruption of the leader's own
//! database, so the member first looks for evidence against the leader: see [`Verifier::judge`].
//!
//! This member never reports its own hash to etcd: a difference would raise etcd's CORRUPT alarm,
//! and stop all writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tenure_net::{LogThrottle, Url};
use tenure_raft::NodeId;
use tenure_service::Service;
use tokio::time::{Instant, sleep};

use super::{Event, Shared, View, client, lock};
use crate::format::members::hex;

/// Minimum interval between two comparisons of this member's keys with etcd's, once the member
/// serves clients.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two comparisons of this member's keys with etcd's is at least this many times
/// as long as computing the last hash took. A comparison is expensive, because both members read
/// all keys.
const PAUSE_RATIO: u32 = 100;
/// Maximum delay before an inconclusive comparison of this member's keys with etcd's is retried, as
/// long as the member does not serve clients yet.
const MAX_RETRY: Duration = Duration::from_secs(5);
/// The delay before a request to a lagging etcd member is retried, and the minimum delay after an
/// inconclusive HashKV comparison.
const RETRY: Duration = Duration::from_millis(200);
/// Maximum number of attempts to get a hash from a lagging etcd member. Between attempts that
/// member applies all entries that it knows to be committed, so if it still lags, its keys count as
/// different.
const MAX_BEHIND: usize = 5;
/// The timeout for a HashKV request to etcd.
const HASH_TIMEOUT: Duration = Duration::from_mins(5);
/// Minimum interval between two log messages about matching hashes.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Minimum interval between two warnings that this member's keys cannot be verified against etcd's.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
const NO_RESPONSE: &str = "no etcd leader responds";

/// The result of comparing another member's keys with this member's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Comparison {
    /// The keys are equal up to this revision.
    Equal(i64),
    Different,
    /// The other member runs Tenure, and reports that its keys match those of the etcd leader with
    /// this id. Its keys are not a copy of that leader's, so the match is independent evidence.
    Vouches(NodeId),
    Impossible(&'static str),
}

/// A member's response to `/members/hashkv`.
enum Response {
    Hash { hash: u32, revision: i64, compact_revision: i64 },
    FutureRevision,
    Compacted,
    Tenure(Option<NodeId>),
}

/// The conclusion from comparing this member's keys with those of etcd's leader and, if they
/// differ, with those of the other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    /// This member's keys match the leader's up to this revision.
    Matches(i64),
    /// This member's keys match another etcd member's up to this revision, and the leader's keys
    /// are the ones that differ.
    LeaderDiffers(i64),
    /// This member cannot connect to the leader, and its keys match another etcd member's.
    MatchesFollower,
    /// This member's keys are wrong, and it must install the leader's snapshot.
    Differs,
    Unknown(&'static str),
}

/// The task that compares this member's keys with those of etcd's leader by HashKV, from the
/// member's start until it switches to Tenure's protocol.
pub(super) struct Verifier {
    shared: Arc<Shared>,
    service: Service,
    /// The revision up to which this member's keys are taken to be right: they were in its store at
    /// the start, or have since matched an etcd member's.
    trusted_revision: i64,
    /// The leader whose keys most recently matched this member's.
    matched: Option<NodeId>,
    /// An etcd leader whose keys appear to be wrong. It is remembered because the comparison may
    /// not be repeatable: the revision may be compacted, or the member that disagreed with the
    /// leader may be replaced.
    suspect: Option<NodeId>,
    /// The time that this member took to compute its last HashKV.
    hash_time: Mutex<Duration>,
}

impl Verifier {
    /// Creates a verifier for a member whose store was at `revision` when it started.
    pub(super) fn new(shared: Arc<Shared>, service: Service, revision: i64) -> Verifier {
        Verifier {
            shared,
            service,
            trusted_revision: revision,
            matched: None,
            suspect: None,
            hash_time: Mutex::default(),
        }
    }

    /// Compares this member's keys with etcd's periodically, and returns if this member's keys turn
    /// out to be wrong. The caller drops the future when the member switches to Tenure's protocol.
    pub(super) async fn run(mut self) {
        let mut logged_at = None::<Instant>;
        let mut warned_at = Instant::now();
        let mut leader_errors = LogThrottle::default();
        loop {
            let view = self.shared.view.borrow().clone();
            let started = Instant::now();
            let verdict = self.judge(&view).await;
            let leader = view.leader_id.map(hex);
            let vouched = view.leader_id.filter(|&id| view.origin != Some(id));
            match verdict {
                Verdict::Matches(revision) => {
                    (self.trusted_revision, self.matched, self.suspect) =
                        (revision, view.leader_id, None);
                    *lock(&self.shared.vouched) = vouched;
                    if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                        tracing::info!(revision, "HashKV matches that of etcd's leader");
                        logged_at = Some(Instant::now());
                    }
                }
                Verdict::LeaderDiffers(revision) => {
                    self.trusted_revision = revision;
                    if leader_errors.record().is_some() {
                        tracing::error!(
                            leader,
                            "the keys of etcd's leader differ from those of this member and of \
                             another etcd; replace the leader next"
                        );
                    }
                }
                Verdict::Differs => {
                    *lock(&self.shared.vouched) = None;
                    return drop(self.shared.events.send(Event::Differs).await);
                }
                Verdict::Unknown(reason) if warned_at.elapsed() >= WARN_INTERVAL => {
                    tracing::warn!(leader, reason, "cannot verify this member's keys");
                    warned_at = Instant::now();
                }
                Verdict::MatchesFollower | Verdict::Unknown(_) => {}
            }
            let _ = self.shared.events.send(Event::Suspect(self.suspect)).await;
            if let Verdict::Unknown(_) = verdict
                && !*self.shared.is_verified.borrow()
            {
                sleep(started.elapsed().clamp(RETRY, MAX_RETRY)).await;
                continue;
            }
            self.shared.is_verified.send_replace(true);
            let took = *lock(&self.hash_time);
            sleep(INTERVAL.max(PAUSE_RATIO * took)).await;
        }
    }

    /// Compares this member's keys with the leader's and, if they differ, decides which are right.
    ///
    /// The leader's keys are wrong if more of the other members share this member's keys than the
    /// leader's. Otherwise the leader's keys are right if another member has them too, or if this
    /// member had the same keys as that leader before it executed further entries.
    async fn judge(&mut self, view: &View) -> Verdict {
        let Some((leader, url)) = view.leader_id.zip(view.leader.first()) else {
            return Verdict::Unknown("no etcd member is the leader");
        };
        match self.compare(url, None).await {
            Comparison::Equal(revision) => return Verdict::Matches(revision),
            Comparison::Impossible(NO_RESPONSE) if !*self.shared.is_verified.borrow() => {
                let others = join_all(view.others.iter().map(|url| self.compare(url, None))).await;
                let has_match = others.iter().any(|it| matches!(it, Comparison::Equal(_)));
                return if has_match {
                    Verdict::MatchesFollower
                } else {
                    Verdict::Unknown(NO_RESPONSE)
                };
            }
            Comparison::Impossible(reason) => return Verdict::Unknown(reason),
            Comparison::Vouches(_) => return Verdict::Unknown("no etcd member is the leader"),
            Comparison::Different => *lock(&self.shared.vouched) = None,
        }
        let others = join_all(view.others.iter().map(|url| self.compare(url, None))).await;
        let ours: Vec<i64> = others
            .iter()
            .filter_map(
                |it| if let &Comparison::Equal(revision) = it { Some(revision) } else { None },
            )
            .collect();
        let mut theirs = 0;
        for (other, comparison) in view.others.iter().zip(&others) {
            let is_leaders = *comparison == Comparison::Different
                && self.are_equal(url, other).await == Some(true);
            theirs += usize::from(is_leaders || *comparison == Comparison::Vouches(leader));
        }
        if ours.len() > theirs {
            self.suspect = Some(leader);
            return Verdict::LeaderDiffers(ours[0]);
        }
        if theirs > 0 || view.origin == Some(leader) {
            return Verdict::Differs;
        }
        if self.suspect != Some(leader) {
            match self.compare(url, Some(self.trusted_revision)).await {
                Comparison::Equal(_) => return Verdict::Differs,
                Comparison::Impossible(COMPACTED) if self.matched == Some(leader) => {
                    return Verdict::Differs;
                }
                Comparison::Different | Comparison::Impossible(COMPACTED) => {
                    self.suspect = Some(leader);
                }
                Comparison::Impossible(reason) => return Verdict::Unknown(reason),
                Comparison::Vouches(_) => return Verdict::Unknown("no etcd member is the leader"),
            }
        }
        Verdict::Unknown(
            "they differ from those of etcd's leader, and no other member can break the tie. \
             Continue the migration: at the switch a quorum decides",
        )
    }

    /// Compares this member's keys with those of the member at `url`, up to the revision `up_to` or
    /// else the current revision.
    async fn compare(&self, url: &Url, up_to: Option<i64>) -> Comparison {
        self.try_compare(url, up_to).await.unwrap_or(Comparison::Impossible(NO_RESPONSE))
    }

    async fn try_compare(&self, url: &Url, up_to: Option<i64>) -> Option<Comparison> {
        // A linearizable read includes everything that etcd had applied. This is the slowest step
        // while the member catches up.
        let read = async || self.service.read().await.ok().map(|point| point.state);
        let state = read().await?;
        let revision = up_to.unwrap_or(state.revision());
        let compact_revision = state.compact_revision();
        if revision <= compact_revision && up_to.is_some() {
            return Some(Comparison::Impossible(COMPACTED));
        }
        // For the revision of a compaction, etcd responds with a hash that it cached before the
        // compaction. In that case the request uses 0, which means etcd's latest revision.
        let asked = if revision > compact_revision { revision } else { 0 };
        for _ in 0..MAX_BEHIND {
            let response = self.ask(url, asked).await?;
            let (latest, compacted) = match response {
                Response::Tenure(leader) => return leader.map(Comparison::Vouches),
                Response::Hash { revision, compact_revision, .. } => (revision, compact_revision),
                Response::Compacted => (0, revision + 1),
                Response::FutureRevision => (0, -1),
            };
            let later = read().await?;
            if up_to.is_none()
                && (latest > later.revision() || compacted > later.compact_revision())
            {
                return Some(Comparison::Different);
            }
            if compacted > compact_revision || asked == 0 && latest > revision {
                return Some(Comparison::Impossible(
                    "the keys were compacted or changed during the comparison",
                ));
            }
            match response {
                // After a compaction at revision 0, etcd has a cached hash for 0 too. Until the
                // next write, only the revisions can be compared.
                Response::Hash { .. } if asked == 0 && compacted == -1 && latest == revision => {
                    return Some(Comparison::Equal(self.trusted_revision));
                }
                Response::Hash { hash, .. }
                    if compacted == compact_revision && latest >= revision =>
                {
                    let permit = self.service.pool().hash_permit(self.service.client_id()).await;
                    let own = self.service.pool().run(move || {
                        let _permit = permit;
                        let started = Instant::now();
                        (state.hash_kv(revision), started.elapsed())
                    });
                    let (own, took) = own.await.ok()?;
                    *lock(&self.hash_time) = took;
                    let is_equal = own.ok()?.hash == hash;
                    return Some(if is_equal {
                        Comparison::Equal(revision)
                    } else {
                        Comparison::Different
                    });
                }
                _ => self.shared.await_apply(url).await?,
            }
            sleep(RETRY).await;
        }
        Some(Comparison::Different)
    }

    /// Whether two etcd members have the same keys, or `None` if they cannot be compared.
    async fn are_equal(&self, leader: &Url, other: &Url) -> Option<bool> {
        let hash = async |url, revision| match self.ask(url, revision).await? {
            Response::Hash { hash, revision, compact_revision } => {
                Some((hash, revision, compact_revision))
            }
            Response::FutureRevision | Response::Compacted | Response::Tenure(_) => None,
        };
        for _ in 0..MAX_BEHIND {
            let (_, latest, compacted) = hash(leader, 0).await?;
            let asked = if latest > compacted { latest } else { 0 };
            if let (Some(one), Some(two)) = (hash(leader, asked).await, hash(other, asked).await)
                && one.2 == two.2
                && (asked != 0 || one.1 == two.1)
            {
                return Some(one.0 == two.0);
            }
            sleep(RETRY).await;
        }
        None
    }

    /// Requests a member's hash at `revision`, where 0 means the latest. Returns `None` if the
    /// request fails.
    async fn ask(&self, url: &Url, revision: i64) -> Option<Response> {
        let request = client::request(
            Method::GET,
            "/members/hashkv",
            json!({"revision": revision}).to_string(),
        );
        let response = self.shared.client.call(url, request, HASH_TIMEOUT).await.ok()?;
        if response.status() == StatusCode::BAD_REQUEST {
            let says = |text| str::from_utf8(response.body()).is_ok_and(|body| body.contains(text));
            let future = says("future revision").then_some(Response::FutureRevision);
            return future.or(says("has been compacted").then_some(Response::Compacted));
        }
        let body: Value = serde_json::from_slice(response.body()).ok()?;
        if response.headers().contains_key(client::TENURE) {
            return Some(Response::Tenure(body[VOUCHED].as_u64().and_then(NodeId::new)));
        }
        // Go omits JSON fields whose value is zero.
        let number = |name: &str| body[name].as_i64().unwrap_or(0);
        let revision = body["header"]["revision"].as_i64()?;
        let hash = u32::try_from(number("hash")).ok()?;
        Some(Response::Hash { hash, revision, compact_revision: number("compact_revision") })
    }
}

const COMPACTED: &str = "the revision is compacted";
/// The JSON field in a Tenure member's response to `/members/hashkv`: the id of the leader whose
/// keys match that member's.
pub(super) const VOUCHED: &str = "matches_leader";
