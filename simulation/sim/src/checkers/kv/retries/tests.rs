//! Tests of the fates that the checker of retries accepts after a given past.

use std::num::NonZeroU32;

use tenure_replica::{KEY_BYTES, KeyLimits};

use super::*;

/// An attempt: its operation, its name, its user, and its time in seconds.
type Step = (u32, WriteName, &'static str, u64);

fn key(number: u32) -> WriteName {
    let limits = KeyLimits { retention_s: NonZeroU32::MIN, max_bytes: 5 * KEY_BYTES };
    WriteName::Key { number, limits }
}

fn serial(serial: u64, window: Option<u64>) -> Step {
    (serial as u32, WriteName::Serial { session: 7, serial, window }, "ann", 0)
}

/// Returns the fates that are accepted for the attempt `next`, after the attempts in `executed`.
fn accepted(executed: &[Step], next: Step) -> Vec<Fate> {
    let play = |fate| {
        let mut checker = Retries::default();
        let steps = executed.iter().map(|&step| (step, Fate::First)).chain([(next, fate)]);
        steps.zip(1..).try_for_each(|(((id, name, user, time_s), fate), index)| {
            let user = Some(user.to_owned());
            let entry = Entry { index, time_us: time_s * 1_000_000, user, fate: None };
            let attempt = Attempt { name, fate, kept_bytes: 0 };
            checker.on_attempt(&Judge::default(), OperationId(id), attempt, entry)
        })
    };
    let fates = [Fate::First, Fate::Replay, Fate::Unmarked, Fate::Reused, Fate::TooOld, Fate::Full];
    fates.into_iter().filter(|&fate| play(fate).is_ok()).collect()
}

#[test]
fn a_key_belongs_to_one_request_of_one_user_until_it_expires() {
    let executed = [(1, key(1), "ann", 0)];
    assert_eq!(accepted(&executed, (1, key(1), "ann", 0)), [Fate::Replay]);
    assert_eq!(accepted(&executed, (2, key(1), "ann", 0)), [Fate::Reused]);
    assert_eq!(accepted(&executed, (2, key(1), "bob", 0)), [Fate::First]);
    assert_eq!(accepted(&executed, (1, key(1), "ann", 1)), [Fate::First, Fate::Replay]);
}

#[test]
fn a_user_gets_a_share_of_the_space_and_a_retry_needs_none() {
    let executed = [1, 2, 3, 4].map(|id| (id, key(id), "ann", 0));
    assert_eq!(accepted(&executed, (5, key(5), "ann", 0)), [Fate::Full]);
    assert_eq!(accepted(&executed, (5, key(5), "bob", 0)), [Fate::First]);
    assert_eq!(accepted(&executed, (5, key(5), "ann", 1)), [Fate::First]);
    assert_eq!(accepted(&executed, executed[0]), [Fate::Replay]);
}

#[test]
fn only_a_used_serial_number_becomes_too_old() {
    let numbered = |number| serial(number, Some(2));
    let executed = [2, 100, 3].map(numbered);
    assert_eq!(accepted(&executed, numbered(1)), [Fate::First]);
    assert_eq!(accepted(&executed, numbered(2)), [Fate::Replay, Fate::TooOld]);
    assert_eq!(accepted(&executed, numbered(100)), [Fate::Replay]);
    assert_eq!(accepted(&executed, (9, numbered(100).1, "ann", 0)), [Fate::Reused]);
}

#[test]
fn a_session_of_the_old_form_may_refuse_the_numbers_behind_its_window() {
    let executed = [serial(40, None), serial(100, Some(2))];
    assert_eq!(accepted(&executed, serial(8, Some(2))), [Fate::First, Fate::TooOld]);
    assert_eq!(accepted(&executed, serial(9, Some(2))), [Fate::First]);
}
