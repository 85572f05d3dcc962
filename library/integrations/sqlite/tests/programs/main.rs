//! Runs generated programs on members that batch differently, restart and restore. The members must
//! agree, have the right hash, and never stop. Plain SQLite is the control.
//!
//! `PROGRAMS=FROM..TO` selects the seeds.

mod generate;

use std::path::Path;
use std::{env, fs, io};

use tenure_runtime::{
    Batch, Context, Database, Index, Receipt, SnapshotReader, SnapshotWriter, WallTime,
};
use tenure_sqlite::rusqlite::{self, Connection};
use tenure_sqlite::{Application, DataError, Error, Sqlite};
use tenure_testkit::Random;

use crate::generate::{Generator, Step};

/// The start of a statement that stands for incremental BLOB I/O. A table and a rowid follow.
const BLOB_WRITE: &str = "write a byte to ";

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Script {
    statements: Vec<String>,
    /// Whether a statement's error is only reported in the output.
    goes_on: bool,
}

struct Scripts;

type Output = Result<Vec<String>, DataError>;

impl Application for Scripts {
    type Command = Script;
    type Output = Vec<String>;
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str = "";

    fn apply(
        db: &Connection,
        _: &mut Context,
        script: &Script,
    ) -> Result<Vec<String>, Error<DataError>> {
        let mut output = Vec::new();
        for statement in &script.statements {
            match rows(db, statement) {
                Ok(rows) => output.extend(rows),
                Err(_) if script.goes_on => output.push("failed".to_owned()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(output)
    }

    /// Follows SQLite's procedure for the table whose number is the level.
    fn on_upgrade(db: &Connection, context: &mut Context) -> rusqlite::Result<()> {
        rebuild(db, &format!("t{}", context.feature_level))
    }
}

fn rebuild(db: &Connection, table: &str) -> rusqlite::Result<()> {
    let select = "SELECT sql FROM sqlite_schema WHERE tbl_name = ? AND sql NOT NULL ORDER BY rowid";
    let definitions: Vec<String> =
        db.prepare(select)?.query_map([table], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let columns = &definitions[0][definitions[0].find('(').unwrap()..];
    db.execute_batch(&format!(
        "PRAGMA foreign_keys = OFF; PRAGMA legacy_alter_table = ON; BEGIN;
         CREATE TABLE new {columns};
         INSERT INTO new (id, k, v, p) SELECT id, k, v, p FROM {table};
         DROP TABLE {table};
         ALTER TABLE new RENAME TO {table};
         {}; COMMIT; PRAGMA legacy_alter_table = OFF; PRAGMA foreign_keys = ON",
        definitions[1..].join(";")
    ))
}

fn rows(db: &Connection, statement: &str) -> rusqlite::Result<Vec<String>> {
    if let Some((table, rowid)) =
        statement.strip_prefix(BLOB_WRITE).and_then(|it| it.split_once(' '))
    {
        let mut blob = db.blob_open("main", table, "v", rowid.parse().unwrap(), false)?;
        return blob.write_at(b"!", 0).map(|()| Vec::new());
    }
    let mut statement = db.prepare_cached(statement)?;
    let mut rows = statement.query([])?;
    let mut texts = Vec::new();
    while let Some(row) = rows.next()? {
        let values = (0..row.as_ref().column_count()).map(|column| row.get_ref_unwrap(column));
        texts.push(format!("{:?}", values.collect::<Vec<_>>()));
    }
    Ok(texts)
}

/// Returns the application's schema and rows.
fn content(db: &Connection) -> Vec<String> {
    let schema = "SELECT name, sql FROM sqlite_schema WHERE name NOT GLOB 'tenure_*' ORDER BY 1";
    let mut lines = rows(db, schema).unwrap();
    for table in ["t0", "t1", "t2", "words", "boxes", "sqlite_sequence"] {
        let with_rowid = rows(db, &format!("SELECT rowid, * FROM {table}"));
        lines.extend(
            with_rowid.or_else(|_| rows(db, &format!("SELECT * FROM {table}"))).unwrap_or_default(),
        );
    }
    lines.extend(rows(db, "SELECT rowid FROM words WHERE words MATCH 'one'").unwrap_or_default());
    lines
}

/// Plain SQLite, in which each step is a transaction.
struct Control {
    db: Connection,
    /// Whether each table gets empty triggers, in place of those for the adapter's hash.
    has_triggers: bool,
}

impl Control {
    fn new(has_triggers: bool) -> Control {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch("PRAGMA foreign_keys = ON; PRAGMA recursive_triggers = ON").unwrap();
        Control { db, has_triggers }
    }

    /// Returns the output of a step, or `None` if it fails.
    fn run(&mut self, step: &Step) -> Option<Vec<String>> {
        let db = &self.db;
        for table in ["t0", "t1", "t2"].iter().filter(|_| self.has_triggers) {
            for event in ["UPDATE", "DELETE"] {
                let trigger = format!("TRIGGER {table}{event} BEFORE {event} ON {table}");
                let _ = db.execute_batch(&format!("CREATE TEMP {trigger} BEGIN SELECT 1; END"));
            }
        }
        let script = match step {
            Step::Command(script) => script,
            Step::Rebuild(table) => return rebuild(db, table).ok().map(|()| Vec::new()),
        };
        db.execute_batch("BEGIN").unwrap();
        let mut output = Vec::new();
        for statement in &script.statements {
            match rows(db, statement) {
                Ok(rows) => output.extend(rows),
                Err(_) if script.goes_on && !db.is_autocommit() => output.push("failed".to_owned()),
                Err(_) => {
                    let _ = db.execute_batch("ROLLBACK");
                    return None;
                }
            }
        }
        let is_committed = db.execute_batch("COMMIT").is_ok();
        if !is_committed {
            db.execute_batch("ROLLBACK").unwrap();
        }
        is_committed.then_some(output)
    }

    /// Runs all steps, and describes the first difference from a member's outputs and content.
    fn difference(
        &mut self,
        steps: &[Step],
        outputs: &[Output],
        stored: &[String],
    ) -> Option<String> {
        for (position, (step, output)) in steps.iter().zip(outputs).enumerate() {
            // The trial of a failed migration leaves nothing to compare.
            if matches!(step, Step::Command(_)) || output.is_ok() {
                let plain = self.run(step);
                if output.as_ref().ok() != plain.as_ref() {
                    return Some(format!("step {position}: {output:?} instead of {plain:?}"));
                }
            }
        }
        let plain = content(&self.db);
        (plain != stored).then(|| format!("{stored:?} instead of {plain:?}"))
    }
}

/// A database, and the results of the steps that it has applied.
struct Member {
    database: Sqlite<Scripts>,
    outputs: Vec<Output>,
}

impl Member {
    /// Applies up to `count` further steps in one transaction.
    fn apply(&mut self, steps: &[Step], count: usize) {
        let done = self.outputs.len();
        let is_migration = |step: &Step| matches!(step, Step::Rebuild(_));
        let count = steps[done..].iter().take(count).take_while(|it| !is_migration(it)).count();
        let outputs = &mut self.outputs;
        let written = self.database.write(Batch::new(|transaction| {
            for (step, index) in steps.iter().zip(1..).skip(done).take(count.max(1)) {
                let mut context = Context::default();
                context.index = Index(index);
                context.seed = index * 7;
                context.wall_time = WallTime(1_800_000_000_000_000 + index * 40_000_123_456);
                outputs.push(match step {
                    Step::Command(script) => transaction.apply(&mut context, script)?,
                    Step::Rebuild(table) => {
                        context.feature_level = table[1..].parse().unwrap();
                        transaction.on_upgrade(&mut context).map(|()| Ok(Vec::new()))?
                    }
                });
                if index % 5 == 0 {
                    transaction.state_hash()?;
                }
            }
            let number = outputs.len() as u64;
            Ok(Receipt::new(number, vec![0; done], number))
        }));
        match written {
            // That is what a leader does with the trial of a migration.
            Err(error) if count == 0 => {
                outputs.push(Err(DataError::Invalid((&*error.to_string()).into())));
            }
            result => result.expect("the member does not stop"),
        }
    }

    /// Returns a snapshot, which fails unless the rows have the state hash.
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.database.view()?(&mut SnapshotWriter::new(&mut bytes, 1))?;
        Ok(bytes)
    }
}

/// Runs a program in batches of up to `max_batch`, and restarts or restores the member after
/// `percent` of them.
fn run(path: &Path, steps: &[Step], max_batch: u64, percent: u64, random: &mut Random) -> Member {
    let mut member = Member { database: Sqlite::open(path).unwrap(), outputs: Vec::new() };
    while member.outputs.len() < steps.len() {
        member.apply(steps, random.between(1, max_batch).try_into().unwrap());
        if !random.percent(percent) {
            continue;
        }
        let hash = member.database.state_hash();
        match random.below(5) {
            0 | 1 => member.database = Sqlite::open(path).unwrap(),
            2 | 3 => {
                let snapshot = member.snapshot().expect("the hash is right");
                member.database.load(&mut SnapshotReader::new(&mut &snapshot[..], 1)).unwrap();
            }
            _ => member.database.vacuum().unwrap(),
        }
        assert_eq!(member.database.state_hash(), hash);
    }
    member.snapshot().expect("the hash is right");
    member
}

#[derive(Default, Debug)]
struct Totals {
    programs: usize,
    /// The programs whose results in plain SQLite are the adapter's only if the tables have
    /// triggers.
    changed_by_triggers: usize,
    successful_steps: usize,
    failed_steps: usize,
}

fn check(directory: &Path, steps: &[Step], generator: &mut Generator, totals: &mut Totals) {
    let random = &mut generator.random;
    let members = [("a", 1, 0), ("b", 30, 0), ("c", 8, 30)].map(|(name, max_batch, percent)| {
        run(&directory.join(name), steps, max_batch, percent, random)
    });
    let [first, others @ ..] = &members;
    let db = first.database.snapshot().unwrap();
    let expected = content(&db);
    for member in others {
        for (position, (output, first)) in member.outputs.iter().zip(&first.outputs).enumerate() {
            assert_eq!(output, first, "step {position}");
        }
        assert_eq!(content(&member.database.snapshot().unwrap()), expected);
        assert_eq!(member.database.state_hash(), first.database.state_hash());
    }
    if generator.is_deterministic
        && let Some(difference) = Control::new(false).difference(steps, &first.outputs, &expected)
    {
        // The README says how the presence of triggers changes a few statements.
        let with_triggers = Control::new(true).difference(steps, &first.outputs, &expected);
        assert_eq!(with_triggers, None, "without triggers: {difference}");
        totals.changed_by_triggers += 1;
    }
    let succeeded = first.outputs.iter().filter(|output| output.is_ok()).count();
    totals.programs += 1;
    totals.successful_steps += succeeded;
    totals.failed_steps += steps.len() - succeeded;
}

#[test]
fn members_agree_with_each_other_and_with_plain_sqlite() {
    let seeds = env::var("PROGRAMS").unwrap_or("0..100".to_owned());
    let (from, to) = seeds.split_once("..").expect("PROGRAMS is FROM..TO");
    let root = tempfile::tempdir().unwrap();
    let mut totals = Totals::default();
    let mut failed = Vec::new();
    for seed in from.parse().unwrap()..to.parse::<u64>().unwrap() {
        let directory = root.path().join(seed.to_string());
        fs::create_dir(&directory).unwrap();
        let mut generator = Generator::new(seed);
        let steps = generator.program();
        let check =
            std::panic::AssertUnwindSafe(|| check(&directory, &steps, &mut generator, &mut totals));
        if std::panic::catch_unwind(check).is_err() {
            println!("seed {seed} has failed, with these steps:");
            steps.iter().enumerate().for_each(|(position, step)| println!("{position}: {step:?}"));
            failed.push(seed);
        }
        fs::remove_dir_all(directory).unwrap();
    }
    assert_eq!(failed, [0; 0]);
    println!("{totals:?}");
    assert!(totals.successful_steps > 0 && totals.failed_steps > 0);
    assert!(totals.changed_by_triggers <= totals.programs.div_ceil(100));
}
