//! Formats observations as the lines of a trace, using the `Display` notation of the project's
//! types.

use std::fmt;

use tenure_replica::{CheckpointJob, LogJob};

use super::{Fault, Observation, Sending, ShownMessage};
use crate::plan::Disturbance;

impl<A: fmt::Display> fmt::Display for Observation<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Observation::Sent { member, to, message, sending } => {
                let from = member.id();
                let note = match sending {
                    Sending::Leaves => "",
                    Sending::Waits => " (waits)",
                    Sending::Fails => " (not sent)",
                };
                write!(f, "{}{note}", ShownMessage { from, to, message })
            }
            Observation::Returned { from, to, message } => {
                write!(f, "{} (the lane is full)", ShownMessage { from, to, message })
            }
            Observation::Departed { from, to, message, .. } => {
                write!(f, "{} (on its way)", ShownMessage { from, to, message })
            }
            Observation::Lost { from, to, message } => {
                write!(f, "{} (lost)", ShownMessage { from, to, message })
            }
            Observation::Arrived { member, from, message, .. } => {
                write!(f, "  {}", ShownMessage { from, to: member.id(), message })
            }
            Observation::UnknownPeerSpoke { member, from, message, .. } => {
                write!(f, "an unknown peer: {}", ShownMessage { from, to: member.id(), message })
            }
            Observation::Disconnected { member, peer } => {
                write!(f, "{member} lost its connection to {peer}")
            }
            Observation::Raft { member, event } => write!(f, "{member:?} {event}"),
            Observation::Workload(ref activity) => activity.fmt(f),
            Observation::Handled { member } | Observation::Settled { member, .. } => {
                write!(f, "{member:?} is done")
            }
            Observation::UnknownPeerIgnored { member } => {
                write!(f, "{member:?} ignores the unknown peer")
            }
            Observation::LogJobBegun { .. }
            | Observation::LogJobWaits { .. }
            | Observation::LogJobDone { .. }
            | Observation::ApplyBegun { .. }
            | Observation::CheckpointJobBegun { .. }
            | Observation::CheckpointJobDone { .. } => fmt_job(self, f),
            Observation::Started { .. }
            | Observation::Stopped { .. }
            | Observation::RecoveryInterrupted { .. }
            | Observation::DamageFound { .. }
            | Observation::Crashed { .. } => fmt_process(self, f),
            Observation::AutomaticTransfer { member, transfer } => {
                write!(f, "{member:?} decides on {transfer:?}")
            }
            Observation::Cut { name, .. } => write!(f, "the network is cut: {name}"),
            Observation::Healed { name, .. } => write!(f, "the network is mended: {name}"),
            Observation::Fault { member, fault } => write!(f, "{member} {fault}"),
            Observation::ChangeAsked { .. }
            | Observation::ChangeCompleted { .. }
            | Observation::MembersProposed { .. }
            | Observation::Recycled { .. } => fmt_operator(self, f),
            Observation::MachinesHealed { are_all: true, .. } => {
                write!(f, "all members are healed")
            }
            Observation::MachinesHealed { machines, .. } => {
                write!(f, "members {machines:?} (from 0) are healed")
            }
        }
    }
}

fn fmt_job<A>(observation: &Observation<'_, A>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match *observation {
        Observation::LogJobBegun { member, job, takes_us } => {
            write!(f, "{member} log begins {}, for {takes_us} us", ShownLogJob(job))
        }
        Observation::LogJobWaits { member } => write!(f, "{member} log waits for space"),
        Observation::LogJobDone { member } => write!(f, "{member} log is done"),
        Observation::ApplyBegun { member, takes_us } => {
            write!(f, "{member} executes, for {takes_us} us")
        }
        Observation::CheckpointJobBegun { member, takes_us, .. } => {
            let job = &member.replica.checkpoint_jobs()[0];
            write!(f, "{member:?} checkpoints begin {}, for {takes_us} us", ShownCheckpointJob(job))
        }
        Observation::CheckpointJobDone { member, is_misread, .. } => {
            let note = if is_misread { ", and a bit has turned over" } else { "" };
            write!(f, "{member} checkpoint is on the disk{note}")
        }
        _ => Ok(()),
    }
}

fn fmt_process<A>(observation: &Observation<'_, A>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match *observation {
        Observation::Started { member, recovered, .. } => {
            let checkpoint = member.node().log().snapshot().last_included;
            let hard_state = recovered.hard_state;
            let last = recovered.last();
            write!(f, "{member:?} starts: {hard_state}, checkpoint {checkpoint}, last {last}")
        }
        Observation::Stopped { member, error, is_starting: false, .. } => {
            write!(f, "{member} stops: {error}")
        }
        Observation::Stopped { member, error, .. }
        | Observation::DamageFound { member, error: Some(error) } => {
            write!(f, "{member} cannot start: {error}")
        }
        Observation::RecoveryInterrupted { member } => {
            write!(f, "{member} cannot start: it crashes again")
        }
        Observation::DamageFound { member, error: None } => {
            write!(f, "{member} cannot start: the others know another directory of it")
        }
        Observation::Crashed { member, crash, .. } => write!(f, "{member} crashes ({crash:?})"),
        _ => Ok(()),
    }
}

fn fmt_operator<A>(observation: &Observation<'_, A>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let how = |force: bool| if force { " by force" } else { "" };
    match *observation {
        Observation::ChangeAsked { member, change, force, .. } => {
            write!(f, "an operator asks {member:?} for {change:?}{}", how(force))
        }
        Observation::ChangeCompleted { member, change, outcome, .. } => {
            write!(f, "{member:?} answers {change:?}: {outcome:?}")
        }
        Observation::MembersProposed { member, target, force, result } => {
            write!(f, "an operator asks {member} for {target}{}: ", how(force))?;
            match result {
                Ok(id) => write!(f, "{id}"),
                Err(error) => write!(f, "{error}"),
            }
        }
        Observation::Recycled { member, next } => write!(f, "{member} is emptied: {next}"),
        _ => Ok(()),
    }
}

impl fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Paused { lasts_us } => write!(f, "is paused for {lasts_us} us"),
            Fault::Slowed(Some(how)) => write!(f, "is slow: {how:?}"),
            Fault::Slowed(None) => write!(f, "is no longer slow"),
            Fault::Resumed => write!(f, "goes on"),
            Fault::DiskStalled { disk, lasts_us } => {
                write!(f, "disk stalls: {disk:?} for {lasts_us} us")
            }
            Fault::DiskFails { disk, fault } => write!(f, "disk will fail: {disk:?}, {fault:?}"),
            Fault::DiskFilled { lasts_us } => write!(f, "disk is full for {lasts_us} us"),
            Fault::DiskHasSpace => write!(f, "disk has space"),
            Fault::DiskRotted { what } => write!(f, "disk rots: {what}"),
            Fault::Link { to, how } => {
                let does = match how {
                    Some(Disturbance::Loses) => "loses half of the messages",
                    Some(Disturbance::Delays) => "is slow",
                    Some(Disturbance::Doubles) => "delivers each message twice",
                    Some(Disturbance::Reorders) => "lets messages overtake each other",
                    None => "works well again",
                };
                write!(f, "has a link to {to} that {does}")
            }
            Fault::Gone => write!(f, "is lost"),
            Fault::ClockChanged { rate_ppm, jump_us } => {
                write!(f, "clock runs at {rate_ppm} ppm, after a jump of {jump_us} us")
            }
        }
    }
}

struct ShownLogJob<'a>(&'a LogJob);

impl fmt::Display for ShownLogJob<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            LogJob::Write { hard_state, entries, token, .. } => {
                write!(f, "write {token}")?;
                if let Some(hard_state) = hard_state {
                    write!(f, " {hard_state}")?;
                }
                for entry in entries {
                    write!(f, " {}", entry.id)?;
                }
                Ok(())
            }
            LogJob::Read { to, first, last, .. } => write!(f, "read {first}..={last} for {to}"),
            LogJob::Compact { through } => write!(f, "compact through {through}"),
            LogJob::Reset { start } => write!(f, "reset to {start}"),
            LogJob::StoreCommitIndex(index) => write!(f, "store commit {index}"),
            LogJob::GiveUpSpares => write!(f, "give up spares"),
        }
    }
}

struct ShownCheckpointJob<'a>(&'a CheckpointJob);

impl fmt::Display for ShownCheckpointJob<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            CheckpointJob::Take { snapshot, .. } => write!(f, "take {}", snapshot.last_included),
            CheckpointJob::Load { to, last_included, offset, .. } => {
                write!(f, "load {last_included} at {offset} for {to}")
            }
            CheckpointJob::Store { snapshot, chunk } => {
                write!(f, "store {}{chunk}", snapshot.last_included)
            }
            CheckpointJob::Install { snapshot, .. } => {
                write!(f, "install {}", snapshot.last_included)
            }
            CheckpointJob::Reserve { bytes } => write!(f, "reserve {bytes}"),
            CheckpointJob::Copy(_) => write!(f, "copy the database"),
            CheckpointJob::Scrub => write!(f, "scrub"),
            CheckpointJob::ServeRepair { to, .. } => write!(f, "serve a repair for {to}"),
        }
    }
}
