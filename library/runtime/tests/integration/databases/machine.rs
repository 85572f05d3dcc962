//! A state machine whose database is a value that outlives its member.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use serde::{Deserialize, Serialize};
use tenure_runtime::{
    Batch, Context, Database, Sessions, SnapshotReader, Transaction, View, load_with_serde,
    save_with_serde,
};

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Tables {
    pub(super) sum: u64,
    pub(super) padding: String,
    pub(super) receipts: BTreeMap<u64, Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Storage {
    pub(super) committed: Tables,
    pub(super) synced: Tables,
    /// The methods that were called; `copy` stands for the function of a view.
    pub(super) calls: Vec<&'static str>,
    pub(super) failing_call: &'static str,
    /// A lock that the function of a view waits for.
    pub(super) copy_gate: Arc<Mutex<()>>,
    /// A lock that each transaction waits for.
    pub(super) write_gate: Arc<Mutex<()>>,
    /// The index and the time of the last command.
    pub(super) last_entry: (u64, u64),
}

/// A connection to the database. The tests keep a clone.
#[derive(Clone, Default)]
pub(super) struct Sum {
    pub(super) storage: Arc<Mutex<Storage>>,
}

impl Sum {
    pub(super) fn with(tables: Tables) -> Sum {
        let database = Sum::default();
        database.storage().committed = tables;
        database
    }

    pub(super) fn storage(&self) -> MutexGuard<'_, Storage> {
        self.storage.lock().unwrap()
    }

    pub(super) fn tables(&self) -> Tables {
        self.storage().committed.clone()
    }

    pub(super) fn sum(&self) -> u64 {
        self.storage().committed.sum
    }

    pub(super) fn count(&self, method: &str) -> usize {
        self.storage().calls.iter().filter(|&&call| call == method).count()
    }

    fn call(&self, method: &'static str) -> io::Result<MutexGuard<'_, Storage>> {
        let mut storage = self.storage();
        storage.calls.push(method);
        if storage.failing_call == method { Err(io::Error::other("no disk")) } else { Ok(storage) }
    }
}

struct Open<'a>(&'a Sum, Tables);

impl Transaction<Sum> for Open<'_> {
    fn apply(&mut self, context: &mut Context, amount: &u64) -> io::Result<u64> {
        self.0.storage().last_entry = (context.index.0, context.time.0);
        self.1.sum += amount;
        self.0.call("apply").map(|_| self.1.sum)
    }

    fn on_upgrade(&mut self, _: &mut Context) -> io::Result<()> {
        self.1.sum *= 100;
        self.0.call("on_upgrade").map(drop)
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        Ok(Some(self.1.sum))
    }
}

impl Database for Sum {
    type Command = u64;
    type Output = u64;
    type Event = ();
    const SESSIONS: Sessions<u64> = Sessions::ENABLED;
    const FEATURE_LEVEL: u8 = 2;

    fn write(&mut self, batch: Batch<'_, Sum>) -> io::Result<()> {
        let mut transaction = Open(self, self.tables());
        let receipt = batch.apply(&mut transaction)?;
        let Open(_, mut tables) = transaction;
        let gate = self.storage().write_gate.clone();
        drop(gate.lock());
        tables.receipts.insert(receipt.number, receipt.bytes);
        tables.receipts = tables.receipts.split_off(&receipt.oldest_needed);
        self.call("write")?.committed = tables;
        Ok(())
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.sum())
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.tables().receipts.into_values().collect())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.sum() == 0)
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut storage = self.call("sync")?;
        storage.synced = storage.committed.clone();
        Ok(())
    }

    fn view(&self) -> io::Result<View> {
        let tables = self.tables();
        let connection = self.clone();
        Ok(Box::new(move |out| {
            let gate = connection.call("copy")?.copy_gate.clone();
            drop(gate.lock());
            save_with_serde::<Tables>(&tables, out)
        }))
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.call("load")?.committed = load_with_serde(input)?;
        Ok(())
    }
}
