//! The conformance suite for [databases](tenure_replica::Database): checks each rule of the trait
//! on one database, without a cluster.

mod crashes;
mod script;

use std::fmt::Debug;
use std::io;

use tenure_replica::{Batch, Codec, DatabaseMethods, Receipt, StateMachine};
use tenure_sim_cluster::Random;

use self::script::{Label, Script, Step};
use crate::directory::{Directory, Image};
use crate::reference::{Subject, Testable, View};
use crate::report::{Violation, diff};

/// The number of transactions in a script.
const STEPS: u64 = 48;
/// The number of transactions between two snapshots, and between two rounds of the slower checks.
const ROUND_STEPS: u64 = 12;
/// The mean cluster time between two commands, in microseconds.
const STEP_US: u64 = 500_000;

/// Runs the suite, and returns the number of crashes inside methods.
pub(crate) fn check<M: Testable>(subject: &Subject<M>, seed: u64) -> Result<u64, Violation> {
    let test = crashes::Test::enter(subject);
    let mut suite = Suite { subject, script: Script::default(), expected: Vec::new() };
    suite.record(&mut Random::stream(seed, "conformance"))?;
    test.run(&suite.script, &|image| suite.check_crash(image))
}

fn methods<M: StateMachine>() -> DatabaseMethods<M> {
    M::DATABASE.expect("the machine has a database")
}

/// Returns a function that reports an error of a database as a breach of `rule`.
fn broken(rule: &'static str) -> impl Fn(io::Error) -> Violation {
    move |error| Violation::Contract { rule, diff: error.to_string() }
}

fn require<T: PartialEq + Debug>(
    rule: &'static str,
    expected: &T,
    found: &T,
) -> Result<(), Violation> {
    if expected == found {
        return Ok(());
    }
    Err(Violation::Contract { rule, diff: diff(("expected", expected), ("found", found)) })
}

/// Everything that can be observed of a database.
#[derive(Debug)]
struct Content {
    data: Box<dyn View>,
    state_hash: Option<u64>,
    receipts: Vec<Label>,
}

impl PartialEq for Content {
    fn eq(&self, other: &Content) -> bool {
        self.has_data_of(other) && self.receipts == other.receipts
    }
}

impl Content {
    fn has_data_of(&self, other: &Content) -> bool {
        self.data.equals(&*other.data) && self.state_hash == other.state_hash
    }
}

struct Suite<'a, M: StateMachine> {
    subject: &'a Subject<M>,
    script: Script,
    /// The content after each number of the script's steps, from 0.
    expected: Vec<Content>,
}

impl<M: Testable> Suite<'_, M> {
    /// Generates the script while it runs it, and checks the rules that need no real crash.
    fn record(&mut self, random: &mut Random) -> Result<(), Violation> {
        let directory = Directory::new(true);
        let mut database = (self.subject.open)(directory.path());
        self.expected.push(self.content(&database)?);
        require("a new database has no receipts", &Vec::new(), &self.expected[0].receipts)?;
        self.check_is_empty(&database)?;
        for position in 1..=STEPS.max(2 * u64::from(M::FEATURE_LEVEL)) {
            let step = self.generate(random, &database)?;
            self.script.steps.push(step);
            let is_round = position.is_multiple_of(ROUND_STEPS);
            if is_round {
                (methods::<M>().sync)(&mut database).map_err(broken("`sync` succeeds"))?;
                self.check_reopen(&directory.capture(), position)?;
            }
            self.write(&mut database, &directory, position)?;
            if is_round {
                self.script.add_snapshot(&database).map_err(broken("a view can be written"))?;
            }
        }
        self.check_loads(database, &directory)
    }

    fn generate(&self, random: &mut Random, database: &M) -> Result<Step, Violation> {
        let mut step = self.script.next_step(random.exponential(STEP_US));
        if step.feature_level < M::FEATURE_LEVEL {
            step.feature_level += 1;
            return Ok(step);
        }
        let is_due = database.next_timer().is_some_and(|at| at <= step.time);
        let timer = is_due.then(|| database.on_timer(step.time)).flatten();
        let command = timer.unwrap_or_else(|| (self.subject.generate)(random, database));
        command
            .encode(step.command.insert(Vec::new()))
            .map_err(broken("commands can be encoded"))?;
        Ok(step)
    }

    /// Writes the next step, with a crash between its command and its commit.
    fn write(
        &mut self,
        database: &mut M,
        directory: &Directory,
        position: u64,
    ) -> Result<(), Violation> {
        let mut uncommitted = None;
        let mut state_hash = None;
        let batch = Batch::new(|transaction| {
            self.script.apply(transaction, position)?;
            state_hash = transaction.state_hash()?;
            uncommitted = (position % ROUND_STEPS < 3 && position > 1).then(|| directory.capture());
            Ok(Label::after(position).receipt())
        });
        (methods::<M>().write)(database, batch).map_err(broken("`write` succeeds"))?;
        let content = self.content(database)?;
        let rule = "`write` stores its receipt, and deletes exactly those below `oldest_needed`";
        require(rule, &Label::kept_after(position), &content.receipts)?;
        require(
            "a transaction's state hash is that after its commit",
            &state_hash,
            &content.state_hash,
        )?;
        self.expected.push(content);
        self.check_is_empty(database)?;
        // The commit may have begun only after the capture, so the crash must have undone it.
        uncommitted.map_or(Ok(()), |image| self.check_crash(&image))
    }

    fn check_is_empty(&self, database: &M) -> Result<(), Violation> {
        let is_empty =
            (methods::<M>().is_empty)(database).map_err(broken("`is_empty` succeeds"))?;
        match &self.expected[..] {
            [_] => require("a new database is empty", &true, &is_empty),
            [new, .., last] if !new.has_data_of(last) => {
                require("a database with data is not empty", &false, &is_empty)
            }
            _ => Ok(()),
        }
    }

    /// Checks the synced files of a database whose next step is `position`, and that a failure of
    /// that step is rolled back.
    fn check_reopen(&self, image: &Image, position: u64) -> Result<(), Violation> {
        let expected = &self.expected[position as usize - 1];
        let directory = Directory::with(image);
        let mut database = (self.subject.open)(directory.path());
        let rule = "after `sync`, a reopened database has the same data, hash, timer and receipts";
        require(rule, expected, &self.content(&database)?)?;
        let failing = Batch::new(|transaction| {
            self.script.apply(transaction, position)?;
            Err::<Receipt, _>(io::Error::other("the batch fails"))
        });
        let has_failed = (methods::<M>().write)(&mut database, failing).is_err();
        require("`write` returns the error of its batch", &true, &has_failed)?;
        drop(database);
        let reopened = (self.subject.open)(directory.path());
        require("a failed batch is rolled back", expected, &self.content(&reopened)?)
    }

    /// Loads each snapshot over the previous one, the oldest over the newest.
    fn check_loads(&self, mut database: M, directory: &Directory) -> Result<(), Violation> {
        for &position in self.script.snapshots.keys() {
            let expected = &self.expected[position as usize];
            self.script.load(&mut database, position).map_err(broken("`load` succeeds"))?;
            let rule = "`load` replaces the data, the hash, the timer and the receipts";
            require(rule, expected, &self.content(&database)?)?;
            let copy = Directory::with(&directory.capture());
            let reopened = (self.subject.open)(copy.path());
            require("`sync` makes a load durable", expected, &self.content(&reopened)?)?;
        }
        Ok(())
    }

    /// Recovers the files of a crash as a member does, and checks that they have the data that
    /// their newest receipt stands for.
    fn check_crash(&self, image: &Image) -> Result<(), Violation> {
        let directory = Directory::with(image);
        let mut database = (self.subject.open)(directory.path());
        let mut found = self.content(&database)?;
        if let Some(position) = found.receipts.last().and_then(|label| label.replacement) {
            let rule = "a load that a crash has interrupted can be repeated";
            self.script.load(&mut database, position).map_err(broken(rule))?;
            found = self.content(&database)?;
        }
        let position = found.receipts.last().map_or(0, |label| label.position);
        let expected = &self.expected[position as usize];
        if found.has_data_of(expected) && (position > 0 || self.script.snapshots.is_empty()) {
            return Ok(());
        }
        let diff = match position {
            0 if found.has_data_of(expected) => {
                "the database has lost its synced receipts".to_owned()
            }
            _ => diff(("by the receipts", expected), ("after the crash", &found)),
        };
        Err(Violation::NotAtomic { diff })
    }

    fn content(&self, database: &M) -> Result<Content, Violation> {
        let stored = (methods::<M>().receipts)(database).map_err(broken("`receipts` succeeds"))?;
        let labels: io::Result<Vec<_>> = stored.iter().map(|it| Label::decode(it)).collect();
        let mut receipts = labels.map_err(broken("`receipts` returns the stored bytes"))?;
        receipts.sort_unstable();
        Ok(Content {
            data: (self.subject.view)(database),
            state_hash: database.state_hash(),
            receipts,
        })
    }
}
