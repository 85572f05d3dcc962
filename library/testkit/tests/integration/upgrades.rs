//! Tests that a safe upgrade passes the simulation, and that common mistakes in a second release
//! are found.

use std::io::{self, Read, Write};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_raft::ClusterTime;
use tenure_replica::{
    Codec, Context, Sessions, SnapshotReader, SnapshotWriter, StateMachine, serde_snapshots,
};
use tenure_testkit::{Random, Simulation, Testable};

use crate::{MISTAKE_SEEDS, run_until, seeds};

/// Defines a module with one release of the test state machine `Account`, given its feature level,
/// the additional fields of its state, command and output, and an extra step for `apply`.
macro_rules! release {
    (
        $name:ident $level:literal
        {$($state:tt)*} {$($command:tt)*} {$($output:tt)*}
        |$this:ident, $context:ident, $deposit:ident| $apply:block
    ) => {
        mod $name {
            use super::*;

            #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
            pub(super) struct Account { pub(super) total: u64, $($state)* }

            #[derive(Default, Debug, Serialize, Deserialize)]
            pub(super) struct Deposit { pub(super) amount: u64, $($command)* }

            #[derive(PartialEq, Default, Debug, Serialize, Deserialize)]
            pub(super) struct Receipt { total: u64, $($output)* }

            impl StateMachine for Account {
                type Command = Deposit;
                type Output = Receipt;
                type Event = ();
                const FEATURE_LEVEL: u8 = $level;
                const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;

                #[allow(clippy::needless_update)]
                fn apply(&mut self, $context: &mut Context, $deposit: &Deposit) -> Receipt {
                    let $this = self;
                    $this.total += $deposit.amount;
                    $apply
                    Receipt { total: $this.total, ..Receipt::default() }
                }

                fn state_hash(&self) -> Option<u64> {
                    Some(format!("{self:?}").bytes().map(u64::from).sum())
                }

                serde_snapshots!();
            }

            #[allow(dead_code, clippy::needless_update)]
            pub(super) fn simulation() -> Simulation<Account> {
                Simulation::new(Account::default, |random, _| Deposit {
                    amount: random.below(100),
                    ..Deposit::default()
                })
            }
        }
    };
}

release!(first 1 {} {} {} |this, _context, deposit| {});

fn mistake<Old: Testable, New: Testable>(old: Simulation<Old>, new: Simulation<New>, text: &str) {
    let (_, violation) =
        old.upgrade_to(new).check(MISTAKE_SEEDS).expect_err("the mistake is found");
    assert!(violation.to_string().contains(text), "{violation}");
}

#[test]
fn new_fields_with_defaults_survive_upgrades_and_rollbacks() {
    release!(second 2
        { #[serde(default)] pub(super) fees: u64 }
        { #[serde(default)] pub(super) fee: u64 }
        { #[serde(default)] fees: u64 }
        |this, context, deposit| {
            assert!(
                deposit.fee == 0 || context.feature_level == 2,
                "a fee is refused until the level has risen"
            );
            this.fees += deposit.fee;
        }
    );
    let generate = |random: &mut Random, _: &_| second::Deposit {
        amount: random.below(100),
        fee: random.below(2),
    };
    let simulation =
        first::simulation().upgrade_to(Simulation::new(second::Account::default, generate));
    run_until(
        8,
        |seeds| simulation.run(seeds),
        |report| report.upgrades >= 30 && report.rollbacks >= 10 && report.retries >= 30,
    );
}

#[test]
fn a_release_that_forgets_its_level_or_a_default_does_not_start() {
    release!(same_level 1 {} { #[serde(default)] fee: u64 } {} |this, _context, deposit| {});
    mistake(
        first::simulation(),
        same_level::simulation(),
        "`Command.fee` is new: raise FEATURE_LEVEL",
    );
    release!(required 2 {} { fee: u64 } {} |this, _context, deposit| {});
    let text = first::simulation()
        .upgrade_to(required::simulation())
        .check(0..1)
        .expect_err("it is found")
        .1
        .to_string();
    assert!(text.contains("fee"), "{text}");
}

#[test]
fn a_new_field_that_old_commands_update_too_early_is_found() {
    release!(eager 2 { #[serde(default)] count: u64 } {} {} |this, _context, deposit| {
        this.count += 1;
    });
    mistake(first::simulation(), eager::simulation(), "`apply` must leave new fields alone");
}

#[test]
fn a_command_whose_effect_changes_too_early_is_found() {
    release!(generous 2 {} {} {} |this, _context, deposit| { this.total += 1; });
    mistake(first::simulation(), generous::simulation(), "`apply` must behave as before");
}

#[test]
fn an_output_that_a_retry_cannot_decode_is_found() {
    release!(verbose 2 {} {} { fees: u64 } |this, _context, deposit| {});
    mistake(
        first::simulation(),
        verbose::simulation(),
        "New fields of `Output` need #[serde(default)]",
    );
}

/// A state machine that adds up its commands, and has a handwritten encoding. The second release
/// (`LEVEL` 2) widens the command and the state from one byte to two. `BUG` selects a deliberate
/// mistake.
#[derive(Clone, PartialEq, Default, Debug)]
struct Sum<const LEVEL: u8, const BUG: u8 = 0>(u16);

#[derive(Debug)]
struct Add<const LEVEL: u8, const BUG: u8>(u16);

const UNGATED_COMMAND: u8 = 1;
const ALL_COMMANDS_GATED: u8 = 2;
const UNGATED_SNAPSHOT: u8 = 3;

impl<const LEVEL: u8, const BUG: u8> Codec for Add<LEVEL, BUG> {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        out.write_all(&self.0.to_le_bytes()[..if self.0 < 256 { 1 } else { 2 }])
    }

    fn decode(bytes: &Bytes) -> io::Result<Self> {
        match bytes[..] {
            [low] => Ok(Add(low.into())),
            [low, high] if LEVEL == 2 => Ok(Add(u16::from_le_bytes([low, high]))),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

impl<const LEVEL: u8, const BUG: u8> StateMachine for Sum<LEVEL, BUG> {
    type Command = Add<LEVEL, BUG>;
    type Output = u16;
    type Event = ();
    const FEATURE_LEVEL: u8 = LEVEL;

    fn command_level(add: &Self::Command) -> Option<u8> {
        Some(if BUG == ALL_COMMANDS_GATED || add.0 >= 256 && BUG != UNGATED_COMMAND {
            2
        } else {
            1
        })
    }

    fn apply(&mut self, context: &mut Context, command: &Self::Command) -> u16 {
        self.0 =
            self.0.wrapping_add(command.0) & if context.feature_level == 1 { 0xff } else { 0xffff };
        self.0
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        let length = if BUG == UNGATED_SNAPSHOT { LEVEL } else { out.feature_level() };
        out.write_all(&self.0.to_be_bytes()[2 - usize::from(length)..])
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        if BUG == UNGATED_SNAPSHOT {
            let mut bytes = Vec::new();
            input.read_to_end(&mut bytes)?;
            self.0 = bytes.iter().fold(0, |sum, &byte| sum << 8 | u16::from(byte));
            return Ok(());
        }
        let length = input.feature_level();
        let mut bytes = [0; 2];
        input
            .read_exact(&mut bytes[2 - usize::from(length)..])
            .map(|()| self.0 = u16::from_be_bytes(bytes))
    }
}

fn sum<const LEVEL: u8, const BUG: u8>() -> Simulation<Sum<LEVEL, BUG>> {
    Simulation::new(Sum::default, |random, _| Add(random.below(256 * u64::from(LEVEL)) as u16))
}

#[test]
fn types_that_are_encoded_by_hand_follow_the_level_themselves() {
    sum::<1, 0>().upgrade_to(sum::<2, 0>()).run(seeds(3));
    mistake(
        sum::<1, 0>(),
        sum::<2, UNGATED_COMMAND>(),
        "the command needs a higher `StateMachine::command_level`",
    );
    mistake(sum::<1, 0>(), sum::<2, ALL_COMMANDS_GATED>(), "which the old one accepts");
    mistake(sum::<1, 0>(), sum::<2, UNGATED_SNAPSHOT>(), "`save` must write the old format");
}

/// Defines a module with one release of a test state machine that has a timer. `$fired` is the
/// command variant that is proposed when the timer fires.
macro_rules! alarm {
    ($name:ident $level:literal $($variant:ident)* => $fired:ident) => {
        mod $name {
            use super::*;

            #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
            pub(super) struct Alarm(Option<ClusterTime>);

            #[derive(Debug, Serialize, Deserialize)]
            pub(super) enum Command { Set, $($variant),* }

            impl StateMachine for Alarm {
                type Command = Command;
                type Output = ();
                type Event = ();
                const FEATURE_LEVEL: u8 = $level;

                fn apply(&mut self, context: &mut Context, command: &Command) {
                    self.0 = matches!(command, Command::Set).then_some(context.time);
                }

                fn next_timer(&self) -> Option<ClusterTime> { self.0 }
                fn on_timer(&self, _: ClusterTime) -> Option<Command> { Some(Command::$fired) }
                serde_snapshots!();
            }

            pub(super) fn simulation() -> Simulation<Alarm> {
                Simulation::new(Alarm::default, |_, _| Command::Set)
            }
        }
    };
}

#[test]
fn a_timer_must_not_need_the_new_level() {
    alarm!(first 1 Ring => Ring);
    alarm!(careful 2 Ring Snooze => Ring);
    alarm!(hasty 2 Ring Snooze => Snooze);
    first::simulation().upgrade_to(careful::simulation()).run(0..1);
    mistake(first::simulation(), hasty::simulation(), "`on_timer` must return an old command");
}

/// Defines a module with one release of a test state machine whose command is a serde tagged enum,
/// given the command's fields and the body of `StateMachine::command_level`.
macro_rules! tagged {
    ($name:ident $level:literal $($field:ident)* => $command_level:expr) => {
        mod $name {
            use super::*;

            #[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
            pub(super) struct Total { sum: u64, last: Option<Command> }

            #[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
            #[serde(tag = "kind")]
            pub(super) enum Command { Add { $(#[serde(default)] $field: u64),* } }

            impl StateMachine for Total {
                type Command = Command;
                type Output = ();
                type Event = ();
                const FEATURE_LEVEL: u8 = $level;

                fn apply(&mut self, _: &mut Context, command: &Command) {
                    let Command::Add { $($field),* } = command;
                    $(self.sum += $field;)*
                    self.last = Some(*command);
                }

                #[allow(unused_variables)]
                fn command_level(&Command::Add { $($field),* }: &Command) -> Option<u8> {
                    $command_level
                }
                serde_snapshots!();
            }

            pub(super) fn simulation() -> Simulation<Total> {
                Simulation::new(Total::default, |random, _| Command::Add {
                    $($field: random.below(2)),*
                })
            }
        }
    };
}

#[test]
fn a_tagged_command_needs_the_right_level() {
    tagged!(first 1 amount => None);
    tagged!(right 2 amount bonus => Some(if bonus == 0 { 1 } else { 2 }));
    tagged!(missing 2 amount bonus => None);
    tagged!(too_low 2 amount bonus => Some(1));
    first::simulation().upgrade_to(right::simulation()).run(seeds(3));
    mistake(
        first::simulation(),
        missing::simulation(),
        r#"Opaque types: ["Command", "Self.last"]"#,
    );
    mistake(first::simulation(), too_low::simulation(), "bonus: 1");
}
