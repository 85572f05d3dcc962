//! The simulated clients, which propose commands, read, and retry session commands.

use bytes::Bytes;
use tenure_raft::{Index, NodeId, Time};
use tenure_replica::{Codec, Conditions, Failure, Reply, SessionId, opaque_paths};

use super::{Cluster, Event, FAULTS_US, REQUEST_US, stopped};
use crate::member::{Either, Pending, Process, either};
use crate::reference::Testable;
use crate::report::Violation;
use tenure_sim_cluster::CERTAIN_PPM;

/// A session id, and the one encoded command that is proposed in that session.
pub(super) type SessionCommand = (SessionId, Bytes);

impl<Old: Testable, New: Testable> Cluster<'_, Old, New> {
    /// Sends a random proposal or read to a random member, and schedules the next request.
    pub(super) fn request(&mut self) -> Result<(), Violation> {
        self.schedule(REQUEST_US, Event::Request);
        let id = self.any_member();
        let now = self.now;
        let floor = self.checker.acknowledged;
        let Some(process) = self.hosts.get_mut(&id).and_then(|host| host.process.as_mut()) else {
            return Ok(());
        };
        let mut pending =
            Pending { floor, command: Bytes::new(), has_session: false, is_old: false };
        if now.0 >= FAULTS_US || self.random.chance(CERTAIN_PPM / 4) {
            either!(process, it => it.requests.insert(it.started.replica.read(now), pending));
            return self.drain(id);
        }
        let is_at_old = matches!(process, Either::Old(_));
        let random = &mut self.random;
        let has_sessions = if is_at_old {
            Old::CAPABILITIES.has_sessions()
        } else {
            New::CAPABILITIES.has_sessions()
        };
        pending.has_session = has_sessions && random.below(2) == 0;
        let is_retry =
            pending.has_session && !self.session_commands.is_empty() && random.below(2) == 0;
        let mut session = SessionId::new(floor, random.next_u64());
        if is_retry {
            (session, pending.command) = self.session_commands
                [random.below(self.session_commands.len() as u64) as usize]
                .clone();
            self.report.retries += 1;
        } else {
            // Clients of the old release also send commands to members of the new release.
            let old = self.checker.current_old();
            pending.is_old = old.is_some() && (is_at_old || random.below(2) == 0);
            let command = match old {
                Some(old) if pending.is_old => old.generate(random),
                _ => self.checker.new.generate(random),
            };
            pending.command = command.map_err(stopped(id))?;
            self.session_commands
                .extend(pending.has_session.then(|| (session, pending.command.clone())));
        }
        let conditions =
            Conditions { session: pending.has_session.then_some((session, 1)), term: None };
        let command = pending.command.clone();
        let is_old = pending.is_old;
        match either!(process, it => propose(it, now, pending, conditions)) {
            Ok(()) => self.checker.count(&command, 1),
            Err(_) if is_at_old && !is_old => {}
            Err(error) => return Err(stopped(id)(format!("a command cannot be decoded: {error}"))),
        }
        self.drain(id)
    }

    pub(super) fn on_reply(
        &mut self,
        id: NodeId,
        pending: Option<Pending>,
        reply: Reply<()>,
        index: Index,
    ) -> Result<(), Violation> {
        match (reply, pending) {
            (Reply::Write(Ok(())), Some(Pending { floor, command, .. })) => {
                self.report.outputs += 1;
                self.checker.on_output(floor, index, &command)?;
            }
            (Reply::Write(Err(failure @ Failure::Undecodable)), _) => {
                return Err(stopped(id)(failure));
            }
            (Reply::Write(Err(Failure::OutputLost)), Some(pending)) => {
                let command = New::Command::decode(&pending.command).map_err(stopped(id))?;
                let why = format!(
                    "a retry of {command:?} cannot decode the output that its session has stored"
                );
                return Err(if self.checker.old.is_some() {
                    Violation::Upgrade(format!(
                        "{why}. New fields of `Output` need #[serde(default)], and the old ones \
                         have to stay"
                    ))
                } else {
                    stopped(id)(why)
                });
            }
            (
                Reply::Write(Err(Failure::Unsupported)),
                Some(Pending { is_old: true, has_session: false, command, .. }),
            ) => {
                let command = Old::Command::decode(&command).map_err(stopped(id))?;
                return Err(Violation::Upgrade(format!(
                    "the new release refuses {command:?}, which the old one accepts. \
                     `StateMachine::command_level` must return the old level for it. \
                     Opaque types: {:?}",
                    opaque_paths::<Old>()
                )));
            }
            (Reply::Write(Err(failure)), Some(pending)) if failure.is_certainly_not_executed() => {
                self.checker.count(&pending.command, -1);
            }
            (Reply::Read(Ok(())), Some(Pending { floor, .. })) => {
                self.report.reads += 1;
                self.has_recovered = self.now.0 > FAULTS_US + self.options.request_timeout_us;
                self.checker.on_read(floor, index)?;
            }
            (Reply::Change(Ok(_)), _) => self.report.membership_changes += 1,
            _ => {}
        }
        Ok(())
    }
}

fn propose<M: Testable>(
    process: &mut Process<M>,
    now: Time,
    pending: Pending,
    conditions: Conditions,
) -> std::io::Result<()> {
    let request =
        process.started.replica.propose_if(now, &M::Command::decode(&pending.command)?, conditions);
    process.requests.insert(request, pending);
    Ok(())
}
