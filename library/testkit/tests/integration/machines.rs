//! Tests that correct state machines pass the simulation, and that common mistakes are found.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use tenure_raft::ClusterTime;
use tenure_replica::{
    Context, Sessions, SharedFile, SnapshotFiles, SnapshotReader, SnapshotWriter, StateMachine,
    load_with_serde, save_with_serde, serde_snapshots,
};
use tenure_testkit::{Random, Simulation, Violation};

use crate::{MISTAKE_SEEDS, has_tested_keys, run_until, seeds};

/// Defines a state machine whose commands are numbers, given its fields and the body of `apply`.
macro_rules! machine {
    ($name:ident { $($fields:tt)* } |$this:ident, $number:ident| $apply:block) => {
        #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
        struct $name { $($fields)* }

        impl StateMachine for $name {
            type Command = u64;
            type Output = u64;
            type Event = ();

            fn apply(&mut self, _: &mut Context, &$number: &u64) -> u64 {
                let $this = self;
                $apply
            }

            serde_snapshots!();
        }
    };
}

fn number<M>(random: &mut Random, _: &M) -> u64 {
    random.below(1_000)
}

fn violation<
    M: StateMachine<Command = u64, Output = u64> + Clone + PartialEq + Default + std::fmt::Debug,
>() -> Violation {
    let simulation = Simulation::new(M::default, number);
    let (seed, violation) = simulation.check(MISTAKE_SEEDS).expect_err("the mistake is found");
    let (_, again) = simulation.check(seed..seed + 1).expect_err("its seed finds it again");
    assert_eq!(std::mem::discriminant(&again), std::mem::discriminant(&violation));
    violation
}

machine!(
    Counter { total: u64 } | this,
    amount | {
        this.total += amount;
        this.total
    }
);

#[test]
fn a_correct_machine_passes_all_kinds_of_faults() {
    let simulation = Simulation::new(Counter::default, number);
    run_until(
        20,
        |seeds| simulation.run(seeds),
        |report| {
            let counts = [
                report.outputs,
                report.reads,
                report.crashes,
                report.power_losses,
                report.partitions,
                report.membership_changes,
                report.snapshots_installed,
                report.pauses,
                report.clock_changes,
                report.disk_stalls,
                report.disk_errors,
                report.full_disks,
            ];
            // A disk is damaged only while the cluster can afford to lose its member.
            counts.iter().all(|&count| count >= 10) && report.damaged_disks > 0
        },
    );
}

#[test]
fn retries_survive_incremental_checkpoints_and_an_upgrade_of_the_library() {
    #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
    struct Total(u64);

    impl StateMachine for Total {
        type Command = u64;
        type Output = u64;
        type Event = ();
        const SESSIONS: Sessions<u64> = Sessions::ENABLED;

        fn apply(&mut self, _: &mut Context, amount: &u64) -> u64 {
            self.0 += amount;
            self.0
        }

        serde_snapshots!();
    }

    let simulation = Simulation::new(Total::default, number);
    run_until(
        6,
        |seeds| simulation.run(seeds),
        |report| has_tested_keys(report) && report.library_rollbacks > 0,
    );
}

#[test]
fn a_machine_that_iterates_a_hash_map_is_found() {
    machine!(Cache { entries: HashMap<u64, u64> } |this, key| {
        this.entries.insert(key, key);
        if this.entries.len() > 8
            && let Some(&victim) = this.entries.keys().next()
        {
            this.entries.remove(&victim);
        }
        0
    });
    assert!(matches!(violation::<Cache>(), Violation::Diverged { .. }));
}

#[test]
fn a_machine_that_reads_the_clock_is_found() {
    machine!(
        Precise { at: u128 } | this,
        _number | {
            this.at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
            0
        }
    );
    machine!(
        Coarse { at: u64 } | this,
        _number | {
            this.at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
            0
        }
    );
    assert!(matches!(violation::<Precise>(), Violation::Diverged { .. }));
    let (_, found) = Simulation::new(Coarse::default, number).check(0..1).expect_err("it is found");
    assert!(
        matches!(found, Violation::NotRepeatable { .. } | Violation::Diverged { .. }),
        "{found}"
    );
}

#[test]
fn a_snapshot_that_forgets_a_field_is_found() {
    machine!(
        Forgetful {
            total: u64,
            #[serde(skip)]
            count: u64
        } | this,
        amount | {
            (this.total, this.count) = (this.total + amount, this.count + 1);
            this.total
        }
    );
    assert!(matches!(violation::<Forgetful>(), Violation::Snapshot { .. }));
}

#[test]
fn a_panic_is_reported_with_its_entry() {
    machine!(
        Fragile {} | _this,
        number | {
            assert!(number < 900, "too large");
            0
        }
    );
    let text = violation::<Fragile>().to_string();
    assert!(
        text.starts_with("the state machine panicked at index ") && text.ends_with(": too large"),
        "{text}"
    );
}

#[test]
#[should_panic(expected = "replay it with TENURE_SEED=7")]
fn run_prints_the_seed() {
    machine!(Broken {} | _this, _number | { panic!("at once") });
    Simulation::new(Broken::default, number).run(7..9);
}

#[test]
fn a_broken_invariant_is_reported_with_its_command_and_a_diff() {
    let simulation =
        Simulation::new(Counter::default, |_, _| 4).invariant("it stays small", |it| it.total < 10);
    let text = simulation.check(0..1).expect_err("it is found").1.to_string();
    assert!(
        text.starts_with("the invariant \"it stays small\" does not hold after entry "),
        "{text}"
    );
    assert!(text.contains("(4)") && text.contains("-    total: 8,\n+    total: 12,"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_timer_that_does_not_advance_is_found() {
    #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
    struct Alarm(u64);

    impl StateMachine for Alarm {
        type Command = u64;
        type Output = u64;
        type Event = ();

        fn apply(&mut self, _: &mut Context, _: &u64) -> u64 {
            self.0 += 1;
            0
        }

        fn next_timer(&self) -> Option<ClusterTime> {
            Some(ClusterTime(1_000))
        }

        fn on_timer(&self, _: ClusterTime) -> Option<u64> {
            Some(0)
        }

        serde_snapshots!();
    }
    let result = Simulation::new(Alarm::default, number).check(0..1);
    assert!(matches!(result, Err((_, Violation::Timer { .. }))), "{result:?}");
}

/// A state machine that uses the optional methods: a timer, slow commands, incremental snapshots
/// and a state hash. With `FORKS` it implements `fork`.
#[derive(Clone, PartialEq, Default, Debug)]
struct Journal<const FORKS: bool> {
    /// The value of each command, by the index of its entry.
    values: BTreeMap<u64, u64>,
    expires_us: Option<u64>,
}

impl<const FORKS: bool> StateMachine for Journal<FORKS> {
    /// A value to store, or `None` for the timer's command.
    type Command = Option<u64>;
    type Output = usize;
    type Event = ();

    fn apply(&mut self, context: &mut Context, command: &Option<u64>) -> usize {
        self.values.insert(context.index.0, command.unwrap_or(0));
        self.expires_us = command.map(|_| context.time.0 + 20_000);
        self.values.len()
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.save_changes(0, out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.values.clear();
        self.load_changes(input)
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.values.values().sum())
    }

    fn fork(&self) -> Option<Self> {
        FORKS.then(|| self.clone())
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.expires_us.map(ClusterTime)
    }

    fn on_timer(&self, _: ClusterTime) -> Option<Option<u64>> {
        Some(None)
    }

    fn is_slow(&self, command: &Option<u64>) -> bool {
        command.is_some_and(|value| value % 3 == 0)
    }

    fn cursor(&self) -> u128 {
        self.values.last_key_value().map_or(0, |(&index, _)| index.into())
    }

    fn can_save_changes(&self, _: u128) -> bool {
        true
    }

    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        save_with_serde::<(Vec<(u64, u64)>, Option<u64>)>(
            &(self.values.range(since as u64 + 1..).collect::<Vec<_>>(), self.expires_us),
            out,
        )
    }

    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let values: Vec<(u64, u64)>;
        (values, self.expires_us) = load_with_serde(input)?;
        self.values.extend(values);
        Ok(())
    }
}

#[test]
fn the_optional_methods_work_with_and_without_a_fork() {
    Simulation::new(Journal::<true>::default, |random, _| Some(random.below(1_000)))
        .check(seeds(5))
        .expect("with a fork");
    Simulation::new(Journal::<false>::default, |random, _| Some(random.below(1_000)))
        .check(seeds(5))
        .expect("without");
}

/// A state machine with an append-only list of numbers that is stored in files. Each file's
/// `FileInfo::cursor` is the list position at which the file ends. The snapshot itself contains
/// only the list's length.
#[derive(Clone, Default)]
struct Ledger {
    len: u64,
    unsaved: BTreeMap<u64, u64>,
    /// The files, by the list position of their first number.
    files: BTreeMap<u64, Arc<dyn SharedFile>>,
    saved_len: u64,
}

impl Ledger {
    fn get(&self, position: u64) -> io::Result<u64> {
        if let Some(&number) = self.unsaved.get(&position) {
            return Ok(number);
        }
        let (first, file) =
            self.files.range(..=position).next_back().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = [0; 8];
        file.read_exact_at(8 * (position - first), &mut bytes).map(|()| u64::from_le_bytes(bytes))
    }
}

impl StateMachine for Ledger {
    type Command = u64;
    type Output = u64;
    type Event = ();

    /// Appends a number, and returns the element at a position that is derived from the number.
    fn apply(&mut self, _: &mut Context, &number: &u64) -> u64 {
        self.unsaved.insert(self.len, number);
        self.len += 1;
        self.get(number % self.len).expect("the member has kept or sent every file")
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        save_with_serde::<u64>(&self.len, out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        load_with_serde(input).map(|len| self.len = len)
    }

    fn fork(&self) -> Option<Ledger> {
        Some(self.clone())
    }

    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        let mut write = |out: &mut dyn Write| {
            self.unsaved.values().try_for_each(|it| out.write_all(&it.to_le_bytes()))
        };
        if self.unsaved.is_empty() {
            Ok(())
        } else {
            files.create(self.len.into(), &mut write).map(drop)
        }
    }

    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        let open = |info: &tenure_replica::FileInfo| {
            Ok((info.cursor as u64 - info.len_bytes / 8, files.open(info.id)?))
        };
        self.files = files.list().iter().map(open).collect::<io::Result<_>>()?;
        self.saved_len = files.list().last().map_or(0, |info| info.cursor as u64);
        self.unsaved = self.unsaved.split_off(&self.saved_len);
        Ok(())
    }

    fn adopt_files(&mut self, saved: &Ledger) {
        self.files.clone_from(&saved.files);
        self.unsaved = self.unsaved.split_off(&saved.saved_len);
    }
}

#[test]
fn a_machine_finds_its_files_after_crashes_and_snapshots() {
    let simulation = Simulation::with_view(Ledger::default, number, |ledger| ledger.len);
    run_until(
        5,
        |seeds| simulation.run(seeds),
        |report| report.snapshots_installed >= 5 && report.power_losses >= 5,
    );
}
