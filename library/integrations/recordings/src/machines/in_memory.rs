//! The ledger in memory, with the library's encoding of serde types.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tenure_runtime::{Context, Sessions, StateMachine};

use super::{Deposit, FEATURE_LEVEL, Machine, Output, SESSIONS};
use crate::Fallible;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct InMemory {
    balances: BTreeMap<String, i64>,
    /// The deposits, with the indexes of their entries.
    journal: Vec<(u64, Deposit)>,
}

impl StateMachine for InMemory {
    type Command = Deposit;
    type Output = Output;
    type Event = ();
    const FEATURE_LEVEL: u8 = FEATURE_LEVEL;
    const SESSIONS: Sessions<Output> = SESSIONS;

    fn apply(&mut self, context: &mut Context, deposit: &Deposit) -> Output {
        let balance = deposit.added_to(*self.balances.get(&deposit.account).unwrap_or(&0))?;
        self.balances.insert(deposit.account.clone(), balance);
        self.journal.push((context.index.0, deposit.clone()));
        Ok(balance)
    }

    tenure_runtime::serde_snapshots!();
}

impl Machine for InMemory {
    const DIRECTORY: &str = "memory";

    fn open_in(_: &Path) -> Fallible<InMemory> {
        Ok(InMemory::default())
    }

    fn rows(&self) -> Fallible<Vec<String>> {
        let balances = self.balances.iter().map(|row| format!("balance {row:?}"));
        Ok(balances.chain(self.journal.iter().map(|row| format!("journal {row:?}"))).collect())
    }
}
