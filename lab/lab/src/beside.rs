//! Plays the scenes of protocols other than Raft, using the models in `tenure-lab-models`.
//!
//! These scenes have the same scripts, settings and recording format as the scenes of Raft.

use std::collections::BTreeSet;
use std::rc::Rc;

use tenure_lab_models::{
    Act, Flight as Sent, Part, Plan, Protocol, Seen as SeenServer, Times, Trace,
};
use tenure_sim::Intervention;

use crate::acts::act_of;
use crate::order::RunSpec;
use crate::recording::{Flight, Moment, Recording, Request, Verdict};
use crate::scene::Scene;
use crate::scenes::scenes;
use crate::script::Step;
use crate::state::{Health, Role, Seen, State};
use crate::story;

/// Returns the name and title of every other scene that has the same script as `scene`.
///
/// The page shows such scenes side by side, to compare two protocols under the same faults.
pub(crate) fn same_faults(scene: &Scene) -> Vec<(&'static str, &'static str)> {
    let is_same = |other: &&Scene| {
        !scene.script.is_empty() && other.script == scene.script && other.name != scene.name
    };
    scenes().filter(is_same).map(|other| (other.name, other.title)).collect()
}

/// Plays the run that `order` specifies on the model of `protocol`, and returns its recording.
pub(crate) fn play(order: &RunSpec, protocol: Protocol) -> Recording {
    let plan = plan_of(order, protocol);
    let mut recording = recording_of(protocol.play(&plan), &plan);
    record_links(&mut recording, order);
    recording
}

/// Whether the run that `order` specifies violates a safety rule if its random number generator is
/// reseeded with `seed` at the time `at_us`.
pub(crate) fn fails_from(order: &RunSpec, protocol: Protocol, at_us: u64, seed: u64) -> bool {
    let mut plan = plan_of(order, protocol);
    plan.acts.push((at_us, Act::Reseed(seed)));
    protocol.play(&plan).verdict.is_some()
}

fn plan_of(order: &RunSpec, protocol: Protocol) -> Plan {
    let settings = order.settings;
    let ms = |time_ms: u64| time_ms * 1_000;
    Plan {
        servers: settings.members as usize,
        length_us: ms(settings.length),
        seed: settings.seed,
        times: Times {
            delay_us: ms(settings.delay),
            sync_us: ms(settings.sync),
            timeout_us: ms(settings.election),
            spread_us: ms(settings.spread),
            heartbeat_us: ms(settings.heartbeat),
        },
        loss: settings.loss,
        mistakes: settings.switched_on(protocol.mistakes()),
        acts: order.steps().filter_map(|step| Some((step.at_us, act_of(step)?))).collect(),
    }
}

fn recording_of(trace: Trace, plan: &Plan) -> Recording {
    let moment = |moment: tenure_lab_models::Moment| Moment {
        at_us: moment.at_us,
        machine: moment.machine.map(|id| id.0),
        kind: moment.kind,
        text: moment.text,
    };
    let request = |asked: tenure_lab_models::RequestRecord| Request {
        id: asked.request.number,
        text: asked.request.to_string(),
        machine: asked.to.0,
        asked_us: asked.asked_us,
        received_us: asked.received_us,
        responded_us: asked.responded_us,
        known_us: asked.known_us,
        response: asked.response,
    };
    let flight = |Sent { left_us, arrives_us, from, to, words }: Sent| Flight {
        left_us,
        arrives_us,
        from: from.0,
        to: to.0,
        kind: words.kind,
        term: words.term,
        text: words.text,
        ..Flight::default()
    };
    Recording {
        machines: plan.servers,
        length_us: plan.length_us,
        is_cut_short: trace.is_cut_short,
        states: trace.seen.into_iter().map(seen_of).collect(),
        flights: trace.flights.into_iter().map(flight).collect(),
        requests: trace.asked.into_iter().map(request).collect(),
        moments: trace.moments.into_iter().map(moment).collect(),
        verdict: trace.verdict.map(|verdict| Verdict {
            at_us: verdict.at_us,
            checker: verdict.rule,
            statement: "",
            cause: verdict.cause,
            machine: None,
        }),
        ..Recording::default()
    }
}

fn seen_of(seen: SeenServer) -> Seen {
    let view = seen.view;
    let mut terms: Vec<(u64, u64)> = Vec::new();
    for (index, entry) in (1..).zip(&view.log) {
        if terms.last().is_none_or(|&(_, term)| term != entry.term) {
            terms.push((index, entry.term));
        }
    }
    let state = State {
        id: seen.machine as u64 + 1,
        health: match seen.health {
            tenure_lab_models::Health::Down => Health::Down,
            tenure_lab_models::Health::Up => Health::Up,
            tenure_lab_models::Health::Paused => Health::Paused,
        },
        role: match view.part {
            Part::Follows => Role::Follower,
            Part::Tries => Role::Candidate,
            Part::Leads => Role::Leader,
        },
        does: view.does,
        term: view.term,
        timer: seen.timer,
        terms: Rc::new(terms),
        last: view.log.len() as u64,
        durable: seen.durable as u64,
        commit: view.settled as u64,
        applied: view.settled as u64,
        texts: Rc::new(view.log.into_iter().map(|entry| entry.text).collect()),
        ..State::default()
    };
    Seen { at_us: seen.at_us, machine: seen.machine, state }
}

/// Adds the times at which network links are cut and restored to `recording`. The protocol models
/// do not record them, so they are taken from the interventions in `order`.
fn record_links(recording: &mut Recording, order: &RunSpec) {
    let mut steps: Vec<&Step> = order.steps().collect();
    steps.sort_by_key(|step| step.at_us);
    let mut cuts: BTreeSet<(usize, usize)> = BTreeSet::new();
    let mut moments = Vec::new();
    for step @ Step { at_us, .. } in steps {
        let (links, is_cut) = match step.intervention() {
            Some(Intervention::Cut { links }) => (links, true),
            Some(Intervention::Heal { links }) => (links, false),
            _ => continue,
        };
        for &link in links {
            let has_changed = if is_cut { cuts.insert(link) } else { cuts.remove(&link) };
            if has_changed {
                recording.links.push((*at_us, link.0, link.1, is_cut));
            }
        }
        let machines = recording.machines;
        let (kind, text) = if is_cut {
            ("fault", story::describe_cut(links, |link| cuts.contains(&link), machines))
        } else {
            ("healed", story::describe_heal(links, machines))
        };
        moments.push(Moment { at_us: *at_us, machine: None, kind, text });
    }
    moments.append(&mut recording.moments);
    moments.sort_by_key(|moment| moment.at_us);
    recording.moments = moments;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acts::check;
    use crate::engine::Engine;
    use crate::script;

    #[test]
    fn each_model_offers_exactly_the_verbs_that_it_accepts() {
        let one_of_each = [
            "crash n1",
            "power n1",
            "start n1",
            "pause n1",
            "resume n1",
            "timeout n1",
            "cut n1",
            "heal",
            "mute n1",
            "deafen n1",
            "split n1",
            "drop n1>n2 1",
            "hold n1>n2 1 9",
            "put n1 a",
            "get n1 a",
            "peek n1 a",
            "delete n1 a",
            "swap n1 a ver=0",
            "revoke n1 7",
            "transfer n1 n2",
            "stall n1 9",
            "lease n1 7 2",
            "renew n1 7",
            "claim n1 7",
            "look n1 7",
            "use n1 7 2",
            "release n1 7 2",
            "add n1 n2",
            "remove n1 n2",
            "all n1",
            "both n1 a b",
            "raise n1 a 2",
            "send n1 7 a",
            "again n1 7",
            "lose n1",
            "delay n1",
            "double n1",
            "reorder n1",
            "fill n1 9",
            "rot n1",
            "drift n1 50",
            "snapshot n1",
            "compact n1 2",
            "learner n1 n2",
            "promote n1 n2",
            "replace n1 n2 n3",
            "replica n1 n2",
        ];
        for engine in [Engine::Paper, Engine::Model(Protocol::Bully)] {
            let is_accepted = |step: &&str| {
                script::parse(&format!("1 {step}"), engine, 3, 2_000)
                    .is_ok_and(|steps| engine == Engine::Paper || check(&steps).is_ok())
            };
            let accepted: BTreeSet<&str> = one_of_each
                .into_iter()
                .filter(is_accepted)
                .filter_map(|step| step.split(' ').next())
                .collect();
            assert_eq!(accepted, engine.verbs().into_iter().flatten().copied().collect());
        }
    }
}
