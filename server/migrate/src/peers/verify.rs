//! Compares this member's keys with those of etcd's leader, by HashKV: before it serves, and for as
//! long as it follows.
//!
//! If they differ, this member has most likely executed an entry otherwise than etcd, and takes the
//! leader's snapshot. But that would spread a fault of the leader's own database. So it first looks
//! for evidence against the leader: see [`Verifier::judge`].
//!
//! etcd is never told a hash of this member: a difference would raise its CORRUPT alarm, and stop
//! all writes.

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

/// The shortest pause between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);
/// Both read all keys, so the pause is at least this many times as long as that took.
const PAUSE_RATIO: u32 = 100;
/// The longest pause while the member waits to serve.
const MAX_RETRY: Duration = Duration::from_secs(5);
/// The pause before an etcd that is behind is asked again.
const RETRY: Duration = Duration::from_millis(200);
/// An etcd that is behind this many times, although it has applied what it knows to be committed,
/// lacks a change for good.
const MAX_BEHIND: usize = 5;
/// How long etcd may take.
const HASH_TIMEOUT: Duration = Duration::from_mins(5);
/// How often a match is logged.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// How often it is logged that no comparison is possible.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// How the keys of another member compare with this member's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Comparison {
    /// Up to this revision.
    Equal(i64),
    Different,
    /// It is a Tenure member, which has found its keys equal to those of this leader, and has not
    /// copied them from there.
    Vouches(NodeId),
    Impossible(&'static str),
}

/// What a member responds at `/members/hashkv`.
enum Response {
    Hash { hash: u32, revision: i64, compact_revision: i64 },
    FutureRevision,
    Compacted,
    Tenure(Option<NodeId>),
}

/// What this member concludes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    /// Its keys up to this revision are the leader's.
    Matches(i64),
    /// They are another etcd's, and the leader's are the odd ones.
    LeaderDiffers(i64),
    /// It has to take the leader's snapshot.
    Differs,
    Unknown(&'static str),
}

/// The comparisons of one run of a member.
pub(super) struct Verifier {
    shared: Arc<Shared>,
    service: Service,
    /// Up to this revision the keys were imported, or found equal to an etcd's.
    trusted_revision: i64,
    /// The leader whose keys were last found equal.
    matched: Option<NodeId>,
    /// A leader that there is evidence against. The evidence may be compacted away, or its witness
    /// replaced.
    suspect: Option<NodeId>,
    /// How long this member took for its last hash.
    hash_time: Mutex<Duration>,
}

impl Verifier {
    /// `revision` is that of the state with which the member has started.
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

    /// Compares again and again. It is dropped at the switch.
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
                    if leader_errors.again().is_some() {
                        tracing::error!(
                            leader,
                            "the keys of etcd's leader differ from those of this member and of another etcd; replace the leader next"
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
                Verdict::Unknown(_) => {}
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

    /// The leader's keys win if another member has them too, or if this member had the same as that
    /// leader before it executed further entries. They lose if more etcd members have this
    /// member's.
    async fn judge(&mut self, view: &View) -> Verdict {
        let Some((leader, url)) = view.leader_id.zip(view.leader.first()) else {
            return Verdict::Unknown("no etcd member is the leader");
        };
        match self.compare(url, None).await {
            Comparison::Equal(revision) => return Verdict::Matches(revision),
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
                    self.suspect = Some(leader)
                }
                Comparison::Impossible(reason) => return Verdict::Unknown(reason),
                Comparison::Vouches(_) => return Verdict::Unknown("no etcd member is the leader"),
            }
        }
        Verdict::Unknown(
            "they differ from those of etcd's leader, and no other member can break the tie. Continue the migration: at the \
             switch a quorum decides",
        )
    }

    /// Compares the keys up to an earlier revision, or all of them.
    async fn compare(&self, url: &Url, up_to: Option<i64>) -> Comparison {
        self.try_compare(url, up_to)
            .await
            .unwrap_or(Comparison::Impossible("no etcd leader responds"))
    }

    async fn try_compare(&self, url: &Url, up_to: Option<i64>) -> Option<Comparison> {
        // A linearizable read has all that etcd had applied. It takes the longest while the member
        // catches up.
        let read = async || self.service.read().await.ok().map(|point| point.state);
        let state = read().await?;
        let revision = up_to.unwrap_or(state.revision());
        let compact_revision = state.compact_revision();
        if revision <= compact_revision && up_to.is_some() {
            return Some(Comparison::Impossible(COMPACTED));
        }
        // For the revision of a compaction, etcd responds with a hash that it has kept from before
        // it. 0 stands for its latest one.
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
                // After a compaction at 0, etcd keeps a hash for that too. Only the revisions can
                // be compared until the next write.
                Response::Hash { .. } if asked == 0 && compacted == -1 && latest == revision => {
                    return Some(Comparison::Equal(self.trusted_revision));
                }
                Response::Hash { hash, .. }
                    if compacted == compact_revision && latest >= revision =>
                {
                    let permit = self.service.pool().hash_permit().await.ok()?;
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

    /// Whether two etcd members have the same keys; none if they cannot be compared.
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
        // Go leaves out zeros.
        let number = |name: &str| body[name].as_i64().unwrap_or(0);
        let revision = body["header"]["revision"].as_i64()?;
        let hash = u32::try_from(number("hash")).ok()?;
        Some(Response::Hash { hash, revision, compact_revision: number("compact_revision") })
    }
}

const COMPACTED: &str = "the revision is compacted";
/// The field of a Tenure member's response.
pub(super) const VOUCHED: &str = "matches_leader";
