//! Tests that the bytes of the store's commands, checkpoints and snapshots change only with their
//! versions.

mod keys;
mod tables;
mod znodes;

use std::collections::BTreeMap;

use tenure_format_samples::{UNVERSIONED, assert_unchanged, each_variant};
use tenure_kv::{Kv, Once, Proposal};
use tenure_replica::StateMachine;
use tenure_store::checkpoint::Writer;
use tenure_store::znodes::{Effect, TreeCommand};
use tenure_store::{
    Caller, CallerCommand, ClusterCommand, Command, Cursor, LARGE_VALUE_BYTES, LeaseCommand, Store,
};

/// The position of the format's version in a checkpoint: after the head of a block, and the magic.
const VERSION_OFFSET: usize = 9 + 8;

fn every_command() -> Vec<Command> {
    let put = || Command::put(keys::put("key", 0));
    let by = |caller| Command::AsUser(CallerCommand { caller, command: Box::new(put()) });
    let mut commands = each_variant![
        Command::Cluster(_) => Command::Cluster(ClusterCommand::NoSpace),
        Command::Keys(_) => put(),
        Command::Leases(_) => Command::Leases(LeaseCommand::Revoke { id: 1 }),
        Command::Sessions(_) => tables::once(1, put()),
        Command::Keyed(_) => Command::Keyed(Box::new(put())),
        Command::Users(_) => Command::Users(tables::user_commands().remove(0)),
        Command::AsUser(_) => by(Caller::Member),
        Command::Znodes(_) => Command::Znodes(TreeCommand::EndSession(1)),
        Command::Quotas(_) => Command::Quotas(tables::quota_commands().remove(0)),
    ];
    commands.extend(keys::commands().into_iter().map(Command::Keys));
    commands.extend(tables::cluster_commands().into_iter().map(Command::Cluster));
    commands.extend(tables::lease_commands().into_iter().map(Command::Leases));
    commands.extend(tables::user_commands().into_iter().map(Command::Users));
    commands.extend(tables::quota_commands().into_iter().map(Command::Quotas));
    commands.extend(tables::callers().into_iter().map(by));
    commands.push(checked(2, put()));
    commands.extend(znodes::commands().into_iter().map(Command::Znodes));
    commands
}

/// Returns a write of a session with its fingerprint, which must not change either.
fn checked(serial: u64, write: Command) -> Command {
    let fingerprint = write.fingerprint();
    Once::Serial { session: tables::LEASE, serial, window: 2 }.wrap(write, fingerprint, 3)
}

/// A new command needs no new format version, but a new feature level. So each level has a sample.
#[test]
fn the_bytes_of_commands_change_only_with_their_version_or_feature_level() {
    let mut by_level = BTreeMap::<u8, Vec<Vec<u8>>>::new();
    for command in every_command() {
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        let level = Kv::command_level(&Proposal(command)).expect("each command has a level");
        by_level.entry(level).or_default().push(bytes);
    }
    for (level, commands) in by_level {
        assert_unchanged(&format!("store-commands-level-{level}"), commands[0][0], commands);
    }
}

fn apply(store: &mut Store, command: &Command) -> Vec<Effect> {
    let index = store.applied_index() + 1;
    store.set_time(index * 1000);
    let result = store.apply(index, command).result;
    assert!(result.is_ok(), "{command:?}: {result:?}");
    store.take_outcome().map_or_else(Vec::new, |outcome| outcome.effects)
}

/// Returns a store with items in all tables, and a checkpoint from the middle of its history.
fn full_store() -> (Store, Vec<u8>, Cursor) {
    let mut store = Store::new();
    store.set_term(2);
    store.values_mut().set_threshold(LARGE_VALUE_BYTES);
    let session = znodes::import(&mut store);
    for command in keys::first_changes() {
        apply(&mut store, &command);
    }
    let first = Writer::new(store.snapshot()).flatten().collect();
    let cursor = store.cursor();
    store.set_term(3);
    znodes::change(&mut store, session);
    for command in keys::later_changes().into_iter().chain(tables::changes()) {
        apply(&mut store, &command);
    }
    (store, first, cursor)
}

#[test]
fn the_bytes_of_a_checkpoint_change_only_with_its_version() {
    let (store, first, cursor) = full_store();
    let version = first[VERSION_OFFSET];
    let changes = Writer::part(store.snapshot(), cursor).flatten().collect();
    assert_unchanged("store-checkpoint", version, [first, changes]);
}

#[test]
fn the_bytes_of_a_state_at_level_3_change_only_with_the_version() {
    let mut store = Store::new();
    apply(&mut store, &Command::Leases(LeaseCommand::Grant { id: tables::LEASE, ttl_s: 60 }));
    store.begin_lease_grace();
    let put = || Command::put(keys::put("key", 0));
    znodes::hand_over(&mut store);
    for serial in [50, 52, 54] {
        apply(&mut store, &checked(serial, put()));
    }
    apply(&mut store, &Command::Keyed(Box::new(put())));
    let kept = store.take_kept_response().expect("the write has a result");
    let whole: Vec<u8> = Writer::new(store.snapshot()).flatten().collect();
    let mut rehearsing = Store::new();
    znodes::begin_rehearsal(&mut rehearsing);
    let rehearsal: Vec<u8> = Writer::new(rehearsing.snapshot()).flatten().collect();
    assert_unchanged("store-checkpoint", whole[VERSION_OFFSET], [&whole[..], &kept, &rehearsal]);
}

#[test]
fn the_bytes_of_a_saved_tree_that_was_handed_back_do_not_change() {
    let mut store = Store::new();
    znodes::hand_over(&mut store);
    apply(&mut store, &Command::Znodes(TreeCommand::HandBack));
    assert_unchanged("snapshot-handed-back", UNVERSIONED, store.tree().backup());
}

/// The other buckets of a saved snapshot are etcd's.
#[test]
fn the_bytes_of_the_buckets_for_znodes_and_quotas_do_not_change() {
    let state = full_store().0.snapshot();
    let quotas = state.quotas().to_commands().into_iter().map(|command| command.to_bytes());
    assert_unchanged("snapshot-buckets", UNVERSIONED, state.tree().clone().backup().chain(quotas));
}
