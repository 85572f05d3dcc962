//! Checks ZooKeeper's guarantees to a session: its requests are executed in order and at most once,
//! a read sees the session's earlier writes and none of its later ones, a watch event precedes
//! every response that shows the change, the zxid never decreases, and the session does not expire
//! within its timeout after any request that got a response.
//!
//! A read-only session has the same guarantees of order, executes nothing, and is never given to a
//! client that has seen an ephemeral znode of its session.

use std::collections::{BTreeMap, VecDeque};

use tenure_kv::KvReplica;
use tenure_kv::zookeeper::{Output, Read, Request, Response};
use tenure_store::Command;
use tenure_store::znodes::{Batch, Code, EventType, Op, Refusal, Session, TreeCommand, Write};

use super::model::{Model, Results, Znodes, grace_us, parent_of, read_znode, text};
use super::watches::Watches;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::kv::user_model::UserModel;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Fault, Observation, Traffic};
use crate::rule::Rule;
use crate::workload::{Attempt, Content, Fate, Frame, WriteName};

const PPM: u64 = 1_000_000;

/// A request that waits for its response.
#[derive(Clone, Debug)]
struct Sent {
    request: Request,
    at_us: u64,
    /// The last committed zxid at the time of the request.
    committed: i64,
}

#[derive(Clone, Default, Debug)]
struct Connection {
    /// The model's result for the connection's handshake: the session id and the zxid, or a
    /// refusal.
    handshake: Option<Result<(i64, i64), Refusal>>,
    session: Option<Session>,
    /// Whether the session began without a committed handshake.
    is_read_only: bool,
    sent: VecDeque<Sent>,
    /// The writes that the client has sent and the checker's reference model has not executed yet.
    unexecuted: VecDeque<Write>,
    executed: VecDeque<i64>,
    /// The zxid of the last response on the connection. `events` holds the watch events sent since
    /// then.
    zxid: i64,
    events: Vec<(i64, EventType, String)>,
    watches: Watches,
}

/// Checks the responses and watch events that ZooKeeper clients receive against a reference model
/// of the znodes and sessions.
#[derive(Clone, Default, Debug)]
pub(crate) struct Connections {
    model: Model,
    /// The users, of whom only `root` may end a session.
    users: UserModel,
    /// The model's zxid after each committed znode command, by log index.
    zxids: BTreeMap<u64, i64>,
    by_id: BTreeMap<u64, Connection>,
    /// The last zxid that each client has received.
    seen: BTreeMap<usize, i64>,
    /// The time until which each session must not expire, by session id.
    sure_until_us: BTreeMap<i64, u64>,
    expired_us: BTreeMap<i64, u64>,
    /// The time and the size of each forward jump of any member's clock, in microseconds.
    jumps: Vec<(u64, u64)>,
}

impl Checker for Connections {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            &Observation::Workload(Activity::ZooKeeper { client, connection, traffic, .. }) => {
                return self.on_traffic(moment, client, connection, traffic);
            }
            Observation::Workload(Activity::Committed { entry, time, caller, content, .. }) => {
                match content {
                    // The store sees a write that the replica replays or refuses as a no-op.
                    Content::Nothing
                    | Content::Configuration(_)
                    | Content::Operation(
                        _,
                        _,
                        Some(Attempt {
                            name: WriteName::Key { .. },
                            fate: Fate::Replay | Fate::Reused | Fate::Full,
                            ..
                        }),
                    ) => {
                        self.model.on_no_op(entry.term.0, time.0);
                    }
                    Content::Command(command) if self.users.allows(*caller, content) => {
                        if let Command::Users(command) = &**command {
                            self.users.execute(command);
                        }
                        let Command::Znodes(command) = &**command else { return Ok(()) };
                        self.on_committed(moment, command, time.0)?;
                        self.zxids.insert(entry.index.0, self.model.zxid());
                    }
                    Content::Command(_) | Content::Operation(..) | Content::Unreadable(_) => {}
                }
            }
            Observation::Settled { member, .. } if !self.zxids.is_empty() => {
                let index = member.replica.store().applied_index();
                let zxid = member.replica.store().tree().zxid();
                let expected =
                    self.zxids.range(..=index).next_back().map_or(zxid, |(_, zxid)| *zxid);
                return moment.judge.require(Rule::ZnodeTransactions, zxid == expected, || {
                    format!("at {index} {} has zxid {zxid}, not {expected}", member.id())
                });
            }
            Observation::Fault {
                fault: Fault::ClockChanged { jump_us: jump_us @ 1.., .. },
                ..
            } => {
                self.jumps.push((moment.at_us, *jump_us));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Connections {
    fn on_committed(
        &mut self,
        moment: &Moment<'_>,
        command: &TreeCommand,
        time_us: u64,
    ) -> CheckResult {
        let judge = moment.judge;
        match command {
            TreeCommand::Connect(connect) => {
                let result = self
                    .model
                    .connect(*connect, time_us)
                    .map(|session| (session, self.model.zxid()));
                let before =
                    self.by_id.entry(connect.connection).or_default().handshake.replace(result);
                judge.require(Rule::SessionOrder, before.is_none(), || {
                    format!("{connect:?} is executed twice")
                })
            }
            TreeCommand::Batch(batch) => self.on_batch(judge, batch, time_us),
            TreeCommand::Renew(sessions) => {
                self.model.renew(sessions, time_us);
                Ok(())
            }
            TreeCommand::Expire { due_us } => {
                self.model.expire(time_us.min(*due_us)).into_iter().try_for_each(|session| {
                    self.expired_us.insert(session, moment.at_us);
                    self.check_not_early(judge, session)
                })
            }
            TreeCommand::EndSession(session) => {
                self.model.end(*session);
                Ok(())
            }
            TreeCommand::Configure { .. } => Ok(()),
            TreeCommand::Claim(..) | TreeCommand::HandBack => {
                unreachable!("no simulated client moves sessions from or to ZooKeeper")
            }
        }
    }

    fn on_batch(&mut self, judge: &Judge, batch: &Batch, time_us: u64) -> CheckResult {
        let connection = self.by_id.entry(batch.connection).or_default();
        judge.require(Rule::SessionOrder, !connection.is_read_only, || {
            format!("{batch:?} is executed for a read-only session")
        })?;
        let writes = batch.writes.iter().filter(|write| **write != Write::Barrier);
        for (write, zxid) in writes.zip(self.model.batch(batch, time_us)) {
            let next = connection.unexecuted.pop_front();
            let lacks_space = next.as_ref().is_some_and(|next| without_space(next) == *write);
            judge.require(
                Rule::SessionOrder,
                lacks_space || next.as_ref() == Some(write),
                || format!("{write:?} is executed, and {next:?} is next"),
            )?;
            connection.executed.push_back(zxid);
        }
        Ok(())
    }

    fn check_not_early(&self, judge: &Judge, session: i64) -> CheckResult {
        /// The time after a clock jump during which a session may expire that much earlier. It
        /// exceeds every session timeout.
        const WINDOW_US: u64 = 30_000_000;
        let (Some(&sure_us), Some(&at_us)) =
            (self.sure_until_us.get(&session), self.expired_us.get(&session))
        else {
            return Ok(());
        };
        let recent = self.jumps.iter().filter(|(jumped_at_us, _)| jumped_at_us + WINDOW_US > at_us);
        let jumped_us: u64 = recent.map(|(_, jump_us)| jump_us).sum();
        judge.require(Rule::SessionNotEarly, sure_us <= at_us + jumped_us, || {
            format!("session {session:x} expires {} us early", sure_us - at_us - jumped_us)
        })
    }

    fn on_traffic(
        &mut self,
        moment: &Moment<'_>,
        client: usize,
        id: u64,
        traffic: Traffic<'_>,
    ) -> CheckResult {
        let judge = moment.judge;
        let connection = self.by_id.entry(id).or_default();
        match traffic {
            Traffic::Sent(Frame::Request(request)) => {
                connection.sent.push_back(Sent {
                    request: request.clone(),
                    at_us: moment.at_us,
                    committed: self.model.zxid(),
                });
                if let Request::Write(write) = request {
                    connection.unexecuted.push_back(write.clone());
                }
            }
            Traffic::Output(Output::Connected(Ok(session))) if connection.handshake.is_none() => {
                let is_owner = self.model.at(session.generation).is_some_and(|it| {
                    it.znodes.values().any(|znode| znode.stat.ephemeral_owner == session.id)
                });
                judge.require(Rule::ZnodeResults, !is_owner, || {
                    format!("#{id} resumes {session:?} without a committed handshake")
                })?;
                connection.is_read_only = true;
                connection.zxid = session.generation;
            }
            Traffic::Output(Output::Connected(result)) => {
                let found = result.map(|session| (session.id, session.generation));
                judge.require(Rule::ZnodeResults, Some(found) == connection.handshake, || {
                    format!("#{id} gets {found:?}, not {:?}", connection.handshake)
                })?;
                (connection.session, connection.zxid) =
                    (result.ok(), found.map_or(0, |(_, zxid)| zxid));
            }
            Traffic::Output(Output::Event { zxid, event, path }) => {
                connection.events.push((*zxid, *event, text(path)));
            }
            Traffic::Output(Output::Response { zxid, result, .. }) => {
                let sent_us = connection.on_response(
                    judge,
                    &self.model,
                    *zxid,
                    result,
                    moment.plan.has_linearizable_znode_reads,
                )?;
                let Some(Session { id, timeout_ms, .. }) = connection.session else {
                    return Ok(());
                };
                // The worst case: the member's clock is slow during the grace period, and the
                // cluster's clock is fast.
                let grace_us = grace_us(timeout_ms);
                let drift_ppm = moment.plan.cluster.max_clock_drift_ppm;
                let lasts_us = (u64::from(timeout_ms) * 1000 + grace_us) * PPM / (PPM + drift_ppm)
                    - grace_us * PPM / (PPM - drift_ppm);
                let sure_us = self.sure_until_us.entry(id).or_default();
                *sure_us = (sent_us + lasts_us).max(*sure_us);
                return self.check_not_early(judge, id);
            }
            Traffic::Received(Output::Response { zxid, .. }) => {
                let before = self.seen.insert(client, *zxid).unwrap_or(0);
                return judge.require(Rule::ZxidNeverFalls, *zxid >= before, || {
                    format!("z{client} sees zxid {zxid} after {before}")
                });
            }
            Traffic::Sent(_) | Traffic::Received(_) => {}
        }
        Ok(())
    }
}

impl Connection {
    /// Checks the response to the oldest pending request, and returns the time at which that
    /// request was sent.
    fn on_response(
        &mut self,
        judge: &Judge,
        model: &Model,
        zxid: i64,
        result: &Result<Response, Code>,
        is_linearizable: bool,
    ) -> CheckResult<u64> {
        let Sent { request, at_us, committed } =
            self.sent.pop_front().expect("a response has a request");
        let what = || format!("{request:?} gets {result:?} at zxid {zxid}");
        judge.require(Rule::ZxidNeverFalls, zxid >= self.zxid, || {
            format!("{}, after {}", what(), self.zxid)
        })?;
        let is_write = matches!(request, Request::Write(_)) && !self.is_read_only;
        let next =
            if is_write { self.executed.pop_front() } else { self.executed.front().copied() };
        let is_in_order =
            if is_write { next == Some(zxid) } else { next.is_none_or(|next| zxid < next) };
        judge.require(Rule::SessionOrder, is_in_order && zxid <= model.zxid(), || {
            format!("{}, and the next write has {next:?}", what())
        })?;

        let mut due = Vec::new();
        for zxid in std::mem::replace(&mut self.zxid, zxid) + 1..=zxid {
            let changes = model.at(zxid).into_iter().flat_map(|transaction| &transaction.changes);
            due.extend(
                changes
                    .filter(|(event, path)| self.watches.trigger(*event, path))
                    .map(|(event, path)| (zxid, *event, path.clone())),
            );
        }
        // Only a violation of the order, if that rule is off, shows an uncommitted zxid.
        let Some(transaction) = model.at(zxid) else { return Ok(at_us) };
        let is_right = match &request {
            Request::Write(Write::Close) => true,
            Request::Write(_) | Request::Read(Read::Sync) if self.is_read_only => {
                matches!(result, Err(Code::NotReadOnly))
            }
            Request::Write(_) => results_of(result) == transaction.results,
            Request::Read(read) => {
                due.extend(
                    self.watches
                        .on_read(read, &transaction.znodes)
                        .into_iter()
                        .map(|(event, path)| (-1, event, path)),
                );
                let is_fresh =
                    matches!(read, Read::Sync) || is_linearizable && !matches!(read, Read::Ping);
                if is_fresh && !self.is_read_only {
                    judge.require(Rule::SyncSeesAll, zxid >= committed, || {
                        format!("{}, and {committed} was committed before", what())
                    })?;
                }
                is_result_of(read, result, &transaction.znodes)
            }
        };
        judge.require(Rule::ZnodeResults, is_right, || {
            format!("{}; the model has {transaction:?}", what())
        })?;
        let events = std::mem::take(&mut self.events);
        judge
            .require(Rule::EventBeforeResponse, events == due, || {
                format!("{} after the events {events:?}, not {due:?}", what())
            })
            .map(|()| at_us)
    }
}

/// Returns the write that replaces `write` while the cluster has no space.
fn without_space(write: &Write) -> Write {
    let replace = |op: &Op| match op {
        Op::Create { .. } => Op::Fail(Code::QuotaExceeded),
        Op::SetData { data: Some(data), .. } if !data.is_empty() => Op::Fail(Code::QuotaExceeded),
        op => op.clone(),
    };
    match write {
        Write::One(op) => Write::One(replace(op)),
        Write::Multi(ops) => Write::Multi(ops.iter().map(replace).collect()),
        write => write.clone(),
    }
}

fn results_of(result: &Result<Response, Code>) -> Results {
    match result {
        Err(code) => Err((0, *code)),
        Ok(Response::Aborted(at, code)) => Err((*at, *code)),
        Ok(Response::Results(results)) => {
            results.iter().map(results_of).collect::<Result<Vec<_>, _>>().map(|all| all.concat())
        }
        Ok(Response::Node(node)) => Ok(vec![Some((text(node.path()), node.stat()))]),
        Ok(_) => Ok(vec![None]),
    }
}

fn is_result_of(read: &Read, result: &Result<Response, Code>, znodes: &Znodes) -> bool {
    let (Read::Exists { path, .. } | Read::GetData { path, .. } | Read::GetChildren { path, .. }) =
        read
    else {
        return matches!(result, Ok(Response::Empty));
    };
    let path = text(path);
    match (read_znode(znodes, &path), result) {
        (None, Err(Code::NoNode)) => true,
        (Some(znode), Ok(Response::Node(node))) => {
            (znode.stat, znode.data.as_deref()) == (node.stat(), node.data())
        }
        (Some(znode), Ok(Response::Children(tree, node))) => {
            let children = znodes.keys().filter(|child| parent_of(child) == path);
            let names = children.filter_map(|child| child.rsplit('/').next()).map(str::as_bytes);
            znode.stat == node.stat() && names.eq(tree.children(node))
        }
        _ => false,
    }
}
