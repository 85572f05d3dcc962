//! Tests that a correct database passes the simulation, and that common mistakes are found.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tenure_replica::{
    Context, Receipt, Sessions, SnapshotReader, SnapshotWriter, StateMachine, View,
    load_with_serde, save_with_serde,
};
use tenure_testkit::{Simulation, Violation};

use crate::{MISTAKE_SEEDS, run_until};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    SkipsReceipts,
    KeepsOneReceipt,
    WritesBeforeCommit,
    WritesOnlyAtClose,
    ViewsLate,
    LoadsNoReceipts,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tables {
    sum: u64,
    /// The receipts as Latin-1, which unoptimized code encodes faster than a sequence.
    receipts: BTreeMap<u64, String>,
}

/// A database that rewrites its only file in each commit.
struct Sum {
    path: PathBuf,
    tables: Tables,
    mistake: Option<Mistake>,
}

impl Sum {
    fn open(directory: &Path, mistake: Option<Mistake>) -> Sum {
        let path = directory.join("sum");
        Sum { tables: read(&path), path, mistake }
    }

    fn write(&self) -> io::Result<()> {
        if self.mistake == Some(Mistake::WritesOnlyAtClose) {
            return Ok(());
        }
        // Truncating the file would make ext4 flush it.
        let _ = fs::remove_file(&self.path);
        save_with_serde::<Tables>(&self.tables, &mut fs::File::create(&self.path)?)
    }
}

fn read(path: &Path) -> Tables {
    fs::File::open(path).map(|mut file| load_with_serde(&mut file).unwrap()).unwrap_or_default()
}

impl Drop for Sum {
    fn drop(&mut self) {
        if self.mistake.take() == Some(Mistake::WritesOnlyAtClose) {
            self.write().unwrap();
        }
    }
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;
    const SESSIONS: Sessions<u64> = Sessions::ENABLED;
    const HAS_DATABASE: bool = true;

    fn begin(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn apply(&mut self, _: &mut Context<'_>, amount: &u64) -> u64 {
        self.tables.sum += amount;
        if self.mistake == Some(Mistake::WritesBeforeCommit) {
            self.write().unwrap();
        }
        self.tables.sum
    }

    fn commit(&mut self, receipt: &Receipt) -> io::Result<()> {
        let oldest = match self.mistake {
            Some(Mistake::SkipsReceipts) if receipt.number.is_multiple_of(2) => {
                return self.write();
            }
            Some(Mistake::KeepsOneReceipt) => receipt.number,
            _ => receipt.oldest_needed,
        };
        let receipts = &mut self.tables.receipts;
        let text = receipt.bytes.iter().copied().map(char::from).collect();
        assert!(receipts.insert(receipt.number, text).is_none(), "each number is new");
        *receipts = receipts.split_off(&oldest);
        self.write()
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
        let tables = (self.mistake != Some(Mistake::ViewsLate)).then(|| self.tables.clone());
        let path = self.path.clone();
        Ok(Box::new(move |out| {
            save_with_serde::<Tables>(&tables.unwrap_or_else(|| read(&path)), out)
        }))
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.view()?(out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let before = std::mem::replace(&mut self.tables, load_with_serde(input)?);
        if self.mistake == Some(Mistake::LoadsNoReceipts) {
            self.tables.receipts = before.receipts;
        }
        self.write()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.tables.sum)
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
    run_until(
        6,
        |seeds| simulation(None).run(seeds),
        |report| {
            let counts =
                [report.crashes, report.power_losses, report.snapshots_installed, report.retries];
            counts.iter().all(|&count| count >= 5)
        },
    );
}

#[test]
fn a_database_that_would_apply_a_command_twice_is_found() {
    assert!(matches!(violation(Mistake::WritesBeforeCommit), Violation::NotAtomic { .. }));
    let found = violation(Mistake::SkipsReceipts).to_string();
    assert!(found.contains("receipt") || found.contains("does not match"), "{found}");
}

#[test]
fn a_database_that_loses_data_is_found() {
    for (mistake, text) in [
        (Mistake::WritesOnlyAtClose, "the database is empty"),
        (Mistake::KeepsOneReceipt, "does not get the output"),
        (Mistake::LoadsNoReceipts, "must copy the receipts"),
    ] {
        let found = violation(mistake).to_string();
        assert!(found.contains(text), "{found}");
    }
}

#[test]
fn a_view_that_sees_later_transactions_is_found() {
    assert!(matches!(violation(Mistake::ViewsLate), Violation::NotIsolated { .. }));
}
