//! Tests of what the seeds draw, and of what counts as covered. No plan is played.

use super::*;

/// One value of one option of a plan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Choice {
    Members(usize),
    Bootstrap(Bootstrap),
    IsDeclared(bool),
    HasDefaultModes(bool),
    Clients(u64),
    PaceMs(u128),
    KeptRevisions(i64),
    HealPercent(u64),
    SnapshotCount(u64),
    CatchUpEntries(u64),
    With(Event),
    Without(Event),
}

fn has_default_modes(plan: &Plan) -> bool {
    !plan.features.iter().any(|feature| feature.is_mode())
}

/// Returns the values of all options of `plan`, always in the same order of the options.
fn choices(plan: &Plan, events: &[Event]) -> Vec<Choice> {
    let mut choices = vec![
        Choice::Members(plan.members),
        Choice::Bootstrap(plan.bootstrap),
        Choice::IsDeclared(plan.is_declared),
        Choice::HasDefaultModes(has_default_modes(plan)),
        Choice::Clients(plan.intensity.clients),
        Choice::PaceMs(plan.intensity.pace.as_millis()),
        Choice::KeptRevisions(plan.intensity.kept_revisions),
        Choice::HealPercent(plan.heal_percent),
        Choice::SnapshotCount(plan.snapshot_count),
        Choice::CatchUpEntries(plan.catch_up_entries),
    ];
    let choice = |&event: &Event| {
        if event.is_planned_by(plan) { Choice::With(event) } else { Choice::Without(event) }
    };
    choices.extend(events.iter().map(choice));
    choices
}

/// Returns the reason why no plan has both choices, if there is one for this order of them.
fn impossibility(first: Choice, second: Choice) -> Option<&'static str> {
    use Choice::{HasDefaultModes, IsDeclared, Members, PaceMs, SnapshotCount, With, Without};
    let is_step = |event| {
        !matches!(event, Event::Feature(_) | Event::Fault(_))
            || event == Event::Feature(Feature::Upgrade)
    };
    let (applies, reason) = match (first, second) {
        (Members(members), With(event)) => (!event.fits(members), "it needs another size"),
        (Members(members), Choice::Bootstrap(how)) => {
            (!how.fits(members), "it needs three members")
        }
        (With(Event::Feature(feature)), Without(Event::Feature(other))) => {
            (feature.prerequisite() == Some(other), "one feature depends on the other")
        }
        (With(Event::Disaster(Disaster::RestoredFromBucket)), Without(event)) => {
            (event == Event::Feature(Feature::Backup), "a restore needs a backup")
        }
        (With(Event::Declared(_)), IsDeclared(is_declared)) => {
            (!is_declared, "the operation changes a declaration")
        }
        (With(Event::Feature(feature)), HasDefaultModes(is_default)) => {
            (is_default && feature.is_mode(), "the feature is a mode")
        }
        (With(Event::Feature(Feature::DamagedValues)), SnapshotCount(count)) => {
            (count == 10_000, "only checkpoints write values to files")
        }
        (With(event), PaceMs(50 | 150 | 300)) => (is_step(event), "a run with steps is slower"),
        (IsDeclared(is_declared), PaceMs(50 | 150 | 300)) => {
            (is_declared, "a declared cluster has steps, and a run with steps is slower")
        }
        _ => return None,
    };
    applies.then_some(reason)
}

#[test]
fn at_least_half_of_the_plans_have_the_default_modes() {
    let count = (0..2000).map(Plan::from_seed).filter(has_default_modes).count();
    assert!(count >= 1000, "only {count} of 2000");
}

#[test]
fn every_possible_pair_of_choices_is_drawn() {
    /// The rarest pairs, of two given steps, are in about one of 3,000 plans.
    const PLANS: usize = 40_000;
    let mut events: Vec<Event> = Event::all().into_iter().collect();
    events.retain(|event| !matches!(event, Event::SingleMember | Event::Bootstrap(_)));
    // For each option, its values, each with a bit for every plan that has the value.
    let mut options = Vec::<Vec<(Choice, Vec<u64>)>>::new();
    for seed in 0..PLANS {
        let choices = choices(&Plan::from_seed(seed as u64), &events);
        options.resize(choices.len(), Vec::new());
        for (values, choice) in options.iter_mut().zip(choices) {
            let at = values.iter().position(|(value, _)| *value == choice).unwrap_or_else(|| {
                values.push((choice, vec![0; PLANS.div_ceil(64)]));
                values.len() - 1
            });
            values[at].1[seed / 64] |= 1 << (seed % 64);
        }
    }

    let mut errors = Vec::new();
    for (at, values) in options.iter().enumerate() {
        assert!(values.len() > 1, "every plan has {:?}", values[0].0);
        for (first, plans) in values {
            for (second, others) in options[..at].iter().flatten() {
                let is_drawn = plans.iter().zip(others).any(|(one, other)| one & other != 0);
                let reason = impossibility(*first, *second).or(impossibility(*second, *first));
                if is_drawn == reason.is_some() {
                    errors.push(format!("{first:?}, {second:?}: drawn: {is_drawn}, {reason:?}"));
                }
            }
        }
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn a_pair_is_covered_only_if_the_rules_of_both_halves_were_judged() {
    let events = BTreeSet::from([Feature::Auth, Feature::Cache].map(Event::Feature));
    let pairs = |of_cache: Option<Verdict>| {
        let mut verdicts = Verdicts::from([(Rule::Permissions.name(), Verdict::Passed)]);
        verdicts.extend(of_cache.map(|verdict| (Rule::CacheEqualsState.name(), verdict)));
        Coverage::from_run(&events, &verdicts).0.len()
    };
    assert_eq!([Some(Verdict::Passed), Some(Verdict::Skipped("why")), None].map(pairs), [1, 0, 0]);
}
