//! Helpers that build plans and query traces.

use std::collections::BTreeSet;

use tenure_lab_models::{Act, Health, Id, Mistake, Part, Plan, Trace};

/// Returns a plan of `length_ms` with the default timings. The times in `steps` are in
/// milliseconds.
pub(crate) fn plan(
    servers: usize,
    length_ms: u64,
    mistakes: &[Mistake],
    steps: Vec<(u64, Act)>,
) -> Plan {
    let acts = steps.into_iter().map(|(at_ms, act)| (at_ms * 1_000, act)).collect();
    Plan { mistakes: mistakes.to_vec(), acts, ..Plan::usual(servers, length_ms) }
}

/// Returns an act that cuts all links between the servers in `side` and the other servers.
pub(crate) fn cut_between(servers: usize, side: &[usize]) -> Act {
    Act::Cut(
        links(servers)
            .filter(|(from, to)| side.contains(&from.0) != side.contains(&to.0))
            .collect(),
    )
}

/// Returns an act that heals all links.
pub(crate) fn heal_all(servers: usize) -> Act {
    Act::Heal(links(servers).collect())
}

fn links(servers: usize) -> impl Iterator<Item = (Id, Id)> {
    (0..servers).flat_map(move |from| (0..servers).map(move |to| (Id(from), Id(to))))
}

/// Returns the running leaders (counted from 0) after all events up to and including `at_ms`.
pub(crate) fn leaders_at(run: &Trace, at_ms: u64) -> Vec<usize> {
    let mut leaders = BTreeSet::new();
    for seen in run.seen.iter().take_while(|seen| seen.at_us <= at_ms * 1_000) {
        if seen.health == Health::Up && seen.view.part == Part::Leads {
            leaders.insert(seen.machine);
        } else {
            leaders.remove(&seen.machine);
        }
    }
    leaders.into_iter().collect()
}

/// Returns the time, in microseconds, of the first event in `run` whose description contains
/// `words`. Panics if there is none.
pub(crate) fn told(run: &Trace, words: &str) -> u64 {
    let moment = run.moments.iter().find(|moment| moment.text.contains(words));
    moment.unwrap_or_else(|| panic!("nobody told “{words}”")).at_us
}

/// Returns the responses in the order of their requests, with an empty string for a request that
/// got no response.
pub(crate) fn responses(run: &Trace) -> Vec<&str> {
    run.asked.iter().map(|asked| asked.response.as_str()).collect()
}
