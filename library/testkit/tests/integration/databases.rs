//! Tests that a correct database passes the simulation, and that common mistakes are found.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tenure_raft::ClusterTime;
use tenure_replica::{
    Batch, Context, Database, Sessions, SnapshotReader, Transaction, View, load_with_serde,
    save_with_serde,
};
use tenure_testkit::{Report, Simulation, Violation};

use crate::{MISTAKE_SEEDS, has_tested_keys, run_until};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    SkipsReceipts,
    KeepsOneReceipt,
    WritesBeforeCommit,
    WritesReceiptSeparately,
    WritesOnlyAtClose,
    CommitsFailedBatch,
    ViewsLate,
    LoadsNoReceipts,
    LoadClearsReceiptsFirst,
    LoadKeepsTimer,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tables {
    sum: u64,
    /// The receipts as Latin-1, which unoptimized code encodes faster than a sequence.
    receipts: BTreeMap<u64, String>,
}

/// A database that writes a new file in each commit.
struct Sum {
    directory: PathBuf,
    tables: Tables,
    /// The sum from which the timer is derived.
    timer_base: u64,
    mistake: Option<Mistake>,
}

impl Sum {
    fn open(directory: &Path, mistake: Option<Mistake>) -> Sum {
        let tables = read(directory);
        Sum { directory: directory.to_owned(), timer_base: tables.sum, tables, mistake }
    }

    fn makes(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    fn store(&self) -> io::Result<()> {
        if self.makes(Mistake::WritesOnlyAtClose) {
            return Ok(());
        }
        // Renaming over the old file would make ext4 flush the new one.
        let path = |number: u64| self.directory.join(number.to_string());
        let newest = newest_file(&self.directory);
        save_with_serde::<Tables>(&self.tables, &mut fs::File::create(path(0))?)?;
        fs::rename(path(0), path(newest.unwrap_or(0) + 1))?;
        newest.map_or(Ok(()), |number| fs::remove_file(path(number)))
    }
}

fn newest_file(directory: &Path) -> Option<u64> {
    let names = fs::read_dir(directory).unwrap().map(|file| file.unwrap().file_name());
    names.map(|name| name.to_str().unwrap().parse().unwrap()).filter(|&number| number > 0).max()
}

fn read(directory: &Path) -> Tables {
    let open = |number: u64| fs::File::open(directory.join(number.to_string())).unwrap();
    newest_file(directory).map(|it| load_with_serde(&mut open(it)).unwrap()).unwrap_or_default()
}

impl Drop for Sum {
    fn drop(&mut self) {
        if self.mistake.take() == Some(Mistake::WritesOnlyAtClose) {
            self.store().unwrap();
        }
    }
}

impl Transaction<Sum> for Sum {
    fn apply(&mut self, _: &mut Context, amount: &u64) -> io::Result<u64> {
        self.tables.sum += amount;
        if self.makes(Mistake::WritesBeforeCommit) {
            self.store()?;
        }
        Ok(self.tables.sum)
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        Ok(Some(self.tables.sum))
    }
}

impl Database for Sum {
    type Command = u64;
    type Output = u64;
    type Event = ();
    const SESSIONS: Sessions<u64> = Sessions::ENABLED;

    fn write(&mut self, batch: Batch<'_, Sum>) -> io::Result<()> {
        let applied = batch.apply(self);
        if self.makes(Mistake::WritesReceiptSeparately) && applied.is_ok()
            || self.makes(Mistake::CommitsFailedBatch) && applied.is_err()
        {
            self.store()?;
        }
        let receipt = applied?;
        let oldest = match self.mistake {
            Some(Mistake::SkipsReceipts) if receipt.number.is_multiple_of(4) => {
                return self.store();
            }
            Some(Mistake::KeepsOneReceipt) => receipt.number,
            _ => receipt.oldest_needed,
        };
        let receipts = &mut self.tables.receipts;
        let text = receipt.bytes.iter().copied().map(char::from).collect();
        assert!(receipts.insert(receipt.number, text).is_none(), "each number is new");
        *receipts = receipts.split_off(&oldest);
        self.timer_base = self.tables.sum;
        self.store()
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        let texts = self.tables.receipts.values().rev();
        Ok(texts.map(|text| text.chars().map(|it| it as u8).collect()).collect())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.tables.sum == 0)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn view(&self) -> io::Result<View> {
        let tables = (!self.makes(Mistake::ViewsLate)).then(|| self.tables.clone());
        let directory = self.directory.clone();
        Ok(Box::new(move |out| {
            save_with_serde::<Tables>(&tables.unwrap_or_else(|| read(&directory)), out)
        }))
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        if self.makes(Mistake::LoadClearsReceiptsFirst) {
            self.tables.receipts.clear();
            self.store()?;
        }
        let before = std::mem::replace(&mut self.tables, load_with_serde(input)?);
        if self.makes(Mistake::LoadsNoReceipts) {
            self.tables.receipts = before.receipts;
        }
        if !self.makes(Mistake::LoadKeepsTimer) {
            self.timer_base = self.tables.sum;
        }
        self.store()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.tables.sum)
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        Some(ClusterTime((1 << 50) + self.timer_base))
    }
}

fn simulation(mistake: Option<Mistake>) -> Simulation<Sum> {
    let open = move |directory: &Path| Sum::open(directory, mistake);
    Simulation::with_database(open, |random, _| 1 + random.below(1_000), |it| it.tables.sum)
}

fn violation(mistake: Mistake) -> Violation {
    simulation(Some(mistake)).check(MISTAKE_SEEDS).expect_err("the mistake is found").1
}

#[test]
fn a_correct_database_passes() {
    let simulation = simulation(None);
    let is_enough = |report: &Report| {
        assert_eq!(report.database_crashes, 100);
        report.crashes > 0 && report.power_losses > 0 && has_tested_keys(report)
    };
    run_until(6, |seeds| simulation.run(seeds), is_enough);
}

#[test]
fn a_write_before_the_commit_is_found() {
    assert!(matches!(violation(Mistake::WritesBeforeCommit), Violation::NotAtomic { .. }));
}

#[test]
fn a_receipt_in_a_second_transaction_is_found() {
    assert!(matches!(violation(Mistake::WritesReceiptSeparately), Violation::NotAtomic { .. }));
}

#[test]
fn a_load_that_begins_by_deleting_the_receipts_is_found() {
    assert!(matches!(violation(Mistake::LoadClearsReceiptsFirst), Violation::NotAtomic { .. }));
}

#[test]
fn each_breach_of_the_contract_is_named() {
    for (mistake, text) in [
        (Mistake::SkipsReceipts, "stores its receipt"),
        (Mistake::KeepsOneReceipt, "deletes exactly"),
        (Mistake::WritesOnlyAtClose, "after `sync`"),
        (Mistake::CommitsFailedBatch, "rolled back"),
        (Mistake::LoadsNoReceipts, "`load` replaces"),
        (Mistake::LoadKeepsTimer, "+    next_timer"),
    ] {
        let found = violation(mistake).to_string();
        assert!(found.contains(text), "{found}");
    }
}

#[test]
fn a_view_that_sees_later_transactions_is_found() {
    assert!(matches!(violation(Mistake::ViewsLate), Violation::NotIsolated { .. }));
}
