//! The transactions and snapshots of the conformance suite, in a form that another process can run.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut};
use tenure_raft::{ClusterTime, Index};
use tenure_replica::{
    Codec, Context, Receipt, SnapshotReader, SnapshotWriter, StateMachine, Transaction,
};

use super::methods;

/// The number of earlier transactions whose receipts are kept.
const KEPT_RECEIPTS: u64 = 2;

/// A sequence of transactions. A *position* is a number of them.
#[derive(Default)]
pub(super) struct Script {
    pub(super) steps: Vec<Step>,
    /// The snapshots at some positions.
    pub(super) snapshots: BTreeMap<u64, Vec<u8>>,
}

/// One transaction.
pub(super) struct Step {
    pub(super) time: ClusterTime,
    pub(super) feature_level: u8,
    /// The encoded command; `None` for the upgrade to `feature_level`.
    pub(super) command: Option<Vec<u8>>,
}

/// The content of a receipt in the suite.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Label {
    pub(super) position: u64,
    /// The position of the snapshot that is about to be loaded.
    pub(super) replacement: Option<u64>,
}

impl Label {
    pub(super) fn after(position: u64) -> Label {
        Label { position, replacement: None }
    }

    pub(super) fn kept_after(position: u64) -> Vec<Label> {
        (position.saturating_sub(KEPT_RECEIPTS).max(1)..=position).map(Label::after).collect()
    }

    pub(super) fn receipt(self) -> Receipt {
        let number = 2 * self.position + u64::from(self.replacement.is_some());
        let bytes = [self.position, self.replacement.unwrap_or(0)].map(u64::to_le_bytes).concat();
        Receipt::new(number, bytes, number.saturating_sub(2 * KEPT_RECEIPTS))
    }

    pub(super) fn decode(mut bytes: &[u8]) -> io::Result<Label> {
        let position = bytes.try_get_u64_le()?;
        let replacement = Some(bytes.try_get_u64_le()?).filter(|&it| it > 0);
        Ok(Label { position, replacement })
    }
}

impl Script {
    /// Returns a step without a command, `delay_us` after the last.
    pub(super) fn next_step(&self, delay_us: u64) -> Step {
        let last = self.steps.last();
        let time = ClusterTime(last.map_or(0, |step| step.time.0) + delay_us);
        Step { time, feature_level: last.map_or(1, |step| step.feature_level), command: None }
    }

    /// Applies the step that leads to `position`.
    pub(super) fn apply<M: StateMachine>(
        &self,
        transaction: &mut dyn Transaction<M>,
        position: u64,
    ) -> io::Result<()> {
        let step = &self.steps[position as usize - 1];
        let mut context = Context::default();
        context.index = Index(position);
        context.time = step.time;
        context.feature_level = step.feature_level;
        match &step.command {
            None => transaction.on_upgrade(&mut context),
            Some(bytes) => {
                transaction.apply(&mut context, &Codec::decode(&bytes.clone().into())?).map(drop)
            }
        }
    }

    /// Adds a snapshot of `database`, which has run all steps.
    pub(super) fn add_snapshot<M: StateMachine>(&mut self, database: &M) -> io::Result<()> {
        let mut bytes = Vec::new();
        database.save(&mut SnapshotWriter::new(&mut bytes, self.next_step(0).feature_level))?;
        self.snapshots.insert(self.steps.len() as u64, bytes);
        Ok(())
    }

    /// Loads the snapshot at `position`, and syncs the database.
    pub(super) fn load<M: StateMachine>(&self, database: &mut M, position: u64) -> io::Result<()> {
        let feature_level = self.steps[position as usize - 1].feature_level;
        database
            .load(&mut SnapshotReader::new(&mut &self.snapshots[&position][..], feature_level))?;
        (methods::<M>().sync)(database)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (position, step) in (1..).zip(&self.steps) {
            out.put_u64_le(step.time.0);
            out.put_u8(step.feature_level);
            for part in [step.command.as_ref(), self.snapshots.get(&position)] {
                out.put_u64_le(part.map_or(0, |bytes| bytes.len() as u64 + 1));
                out.extend(part.into_iter().flatten());
            }
        }
        out
    }

    /// Decodes the output of [`Self::encode`], and panics for other bytes.
    pub(super) fn decode(mut input: &[u8]) -> Script {
        let mut script = Script::default();
        while !input.is_empty() {
            let time = ClusterTime(input.get_u64_le());
            let feature_level = input.get_u8();
            let [command, snapshot] = [(); 2].map(|()| {
                let length = input.get_u64_le().checked_sub(1)?;
                Some(input.copy_to_bytes(length as usize).to_vec())
            });
            script.steps.push(Step { time, feature_level, command });
            script.snapshots.extend(snapshot.map(|bytes| (script.steps.len() as u64, bytes)));
        }
        script
    }
}
