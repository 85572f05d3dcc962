//! Messages in the notation of traces: `n1@3 → n2 AppendEntries 7@2 [8@3 9@3] commit 7`.

use std::fmt;

use tenure_raft::{Envelope, Message, NodeId};
use tenure_replica::takeover::TakeoverMessage;
use tenure_replica::{
    Acknowledged, Forward, ForwardMissing, ForwardProbe, ForwardRefused, PeerMessage, Repair,
};

/// A wrapper that displays a peer message in the notation of traces.
pub struct ShownMessage<'a> {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: &'a PeerMessage,
}

impl fmt::Display for ShownMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.message {
            PeerMessage::Raft(envelope) => fmt_envelope(envelope, f),
            PeerMessage::Forward(Forward {
                term, incarnation, oldest_attempt, commands, ..
            }) => {
                write!(
                    f,
                    "{} → {} Forward for {term} incarnation {incarnation} \
                     from {oldest_attempt} +{}",
                    self.from,
                    self.to,
                    commands.len()
                )
            }
            PeerMessage::ForwardRefused(ForwardRefused { term, incarnation, attempts, why }) => {
                write!(
                    f,
                    "{} → {} ForwardRefused for {term} incarnation {incarnation} \
                     {attempts:?}: {why:?}",
                    self.from, self.to
                )
            }
            PeerMessage::ForwardProbe(ForwardProbe { term, incarnation, attempts, .. }) => {
                write!(
                    f,
                    "{} → {} ForwardProbe for {term} incarnation {incarnation} {attempts:?}",
                    self.from, self.to
                )
            }
            PeerMessage::ForwardMissing(ForwardMissing { term, incarnation, attempts }) => {
                write!(
                    f,
                    "{} → {} ForwardMissing for {term} incarnation {incarnation} {attempts:?}",
                    self.from, self.to
                )
            }
            PeerMessage::ChangeMembers(asked) => {
                write!(f, "{} → {} ChangeMembers {:?}", self.from, self.to, asked.change)
            }
            PeerMessage::MembersChanged(changed) => {
                write!(f, "{} → {} MembersChanged {:?}", self.from, self.to, changed.response)
            }
            PeerMessage::DiskSpace { is_short } => {
                let space = if *is_short { "is low on space" } else { "has space" };
                write!(f, "{} → {} {space}", self.from, self.to)
            }
            PeerMessage::Acknowledged(Acknowledged { term, members, .. }) => {
                write!(f, "{}@{term} → {} Acknowledged", self.from, self.to)?;
                members.iter().try_for_each(|(id, index)| write!(f, " {id} {index}"))
            }
            PeerMessage::Repair(repair) => {
                write!(f, "{} → {} ", self.from, self.to)?;
                match repair {
                    Repair::Request(data) => write!(f, "RepairRequest of {} bytes", data.len()),
                    Repair::Response(data) => write!(f, "RepairResponse of {} bytes", data.len()),
                    Repair::NeedsSnapshot(index) => write!(f, "NeedsSnapshot {index}"),
                    Repair::NeedsEntry(index) => write!(f, "NeedsEntry {index}"),
                    Repair::Refusal { entry, .. } => write!(f, "Refusal {entry}"),
                }
            }
            PeerMessage::Takeover(TakeoverMessage::StateReport(_)) => {
                write!(f, "{} → {} StateReport", self.from, self.to)
            }
            PeerMessage::Takeover(TakeoverMessage::StateQuery(_)) => {
                write!(f, "{} → {} StateQuery", self.from, self.to)
            }
            PeerMessage::ExtendTimers(message) => {
                write!(f, "{} → {} ExtendTimers #{}", self.from, self.to, message.number.0)
            }
            PeerMessage::ExtendTimersReply(reply) => {
                let number = reply.number.0;
                let voted = reply.voted_term;
                let led = reply.led_term;
                write!(
                    f,
                    "{} → {} ExtendTimersReply #{number} voted {voted} led {led}",
                    self.from, self.to
                )
            }
            PeerMessage::Placement(message) => write!(f, "{} → {} {message:?}", self.from, self.to),
            PeerMessage::LogMatch(message) => write!(f, "{} → {} {message:?}", self.from, self.to),
            PeerMessage::StateHash { index, hash } => {
                write!(f, "{} → {} state {hash:016x} after entry {index}", self.from, self.to)
            }
        }
    }
}

/// Formats a Raft message like the envelope's own `Display`, but without the bytes of commands.
fn fmt_envelope(envelope: &Envelope, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Message::AppendEntries { slice, leader_commit } = &envelope.message else {
        return write!(f, "{envelope}");
    };
    let Envelope { from, to, term, .. } = envelope;
    write!(f, "{from}@{term} → {to} AppendEntries {} [", slice.prev())?;
    for (position, entry) in slice.entries().iter().enumerate() {
        let space = if position == 0 { "" } else { " " };
        write!(f, "{space}{}", entry.id)?;
    }
    write!(f, "] commit {leader_commit}")
}

/// Returns a number for the kind of a message. The numbers are part of the run's hash, and
/// determine the order in which old messages are redelivered, so changing them changes the runs of
/// existing seeds.
pub fn kind_of(message: &PeerMessage) -> isize {
    match message {
        PeerMessage::Raft(_) => 0,
        PeerMessage::Forward(_) => 1,
        PeerMessage::ForwardRefused(_) => 2,
        PeerMessage::ForwardProbe(_) => 3,
        PeerMessage::ForwardMissing(_) => 4,
        PeerMessage::ChangeMembers(_) => 5,
        PeerMessage::MembersChanged(_) => 6,
        PeerMessage::DiskSpace { .. } => 7,
        PeerMessage::Acknowledged(_) => 8,
        PeerMessage::LogMatch(_) => 9,
        PeerMessage::StateHash { .. } => 10,
        PeerMessage::Takeover(TakeoverMessage::StateReport(_)) => 11,
        PeerMessage::Takeover(TakeoverMessage::StateQuery(_)) => 12,
        PeerMessage::Repair(_) => 13,
        PeerMessage::ExtendTimers(_) => 14,
        PeerMessage::ExtendTimersReply(_) => 15,
        PeerMessage::Placement(_) => 28,
    }
}
