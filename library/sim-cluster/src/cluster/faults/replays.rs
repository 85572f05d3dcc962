//! Replays of old messages: now and then, any message that was ever sent is delivered again.
//!
//! An ordinary duplicate follows its original closely, so it never arrives in a later term or
//! incarnation of its sender. A replayed message can.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;

use tenure_raft::NodeId;
use tenure_random::Random;
use tenure_replica::PeerMessage;

use crate::cluster::event::Event;
use crate::cluster::member::machine_of;
use crate::cluster::{Cluster, Workload};
use crate::observation::Observation;
use crate::observation::kind_of;
use crate::trace::TraceHash;

/// The number of messages that are kept for each sender and kind of message.
const SAMPLE_SIZE: usize = 8;

/// The messages kept for replay: a uniform sample for each sending machine and kind of message.
/// Without the split by kind, nearly all would be heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    samples: BTreeMap<(usize, u64), Sample>,
    random: Random,
}

#[derive(Clone, Default, Debug)]
struct Sample {
    sent: u64,
    kept: Vec<(NodeId, NodeId, PeerMessage)>,
}

impl Archive {
    pub(crate) fn new(seed: u64) -> Archive {
        Archive { samples: BTreeMap::new(), random: Random::stream(seed, "replay archive") }
    }

    pub(crate) fn keep(&mut self, from: NodeId, to: NodeId, message: &PeerMessage) {
        let mut kind = TraceHash::default();
        kind_of(message).hash(&mut kind);
        if let PeerMessage::Raft(envelope) = message {
            discriminant(&envelope.message).hash(&mut kind);
        }
        let sample = self.samples.entry((machine_of(from), kind.finish())).or_default();
        sample.sent += 1;
        if sample.kept.len() < SAMPLE_SIZE {
            sample.kept.push((from, to, message.clone()));
        } else if let Some(replaced) = sample.kept.get_mut(self.random.below(sample.sent) as usize)
        {
            *replaced = (from, to, message.clone());
        }
    }
}

impl<W: Workload> Cluster<W> {
    /// Schedules the redelivery of one old message of each kind that `machine` has sent.
    pub(crate) fn replay(&mut self, machine: usize) {
        if self.plan.faults.replay_us.is_none() || self.nemesis.is_over {
            return;
        }
        let Archive { samples, random } = &mut self.archive;
        for (_, sample) in samples.range((machine, 0)..(machine + 1, 0)) {
            let (from, to, message) =
                sample.kept[random.below(sample.kept.len() as u64) as usize].clone();
            let at_us = self.now_us
                + random.exponential(
                    self.plan.network.min_delay_us + self.plan.network.mean_extra_delay_us,
                );
            if !self.network.is_cut(machine, machine_of(to)) {
                let departed = Observation::Departed {
                    from,
                    to,
                    relay: None,
                    message: &message,
                    at_us,
                    again_at_us: None,
                };
                emit!(self, departed);
                self.queue.add(at_us, Event::Arrival { from, to, message });
            }
        }
    }
}
