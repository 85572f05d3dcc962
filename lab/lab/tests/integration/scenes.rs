//! Tests that every scene demonstrates its claim, that behaviours without a scene are documented,
//! and that runs are recorded and served correctly.

use std::collections::BTreeSet;
use std::path::Path;

use tenure_lab::{RunSpec, catalogue, page_file, page_with, play, scenes, shown};
use tenure_lab_models::raft::Switch;

fn order(fields: &[(&str, &str)]) -> RunSpec {
    RunSpec::parse(fields.iter().copied()).expect("it can be played")
}

#[test]
fn every_scene_shows_what_it_claims() {
    for scene in scenes() {
        let run = play(&order(&[("scene", scene.name)]));
        // A scene of a model may enable one of its mistakes, and then violate a rule.
        let is_right = scene.settings.mistakes == 0;
        assert!(run.verdict.is_none() || !is_right, "{}: {:?}", scene.name, run.verdict);
        assert!(!run.facts.is_empty(), "{} shows something", scene.name);
        for fact in &run.facts {
            assert!(fact.holds, "{}: {}", scene.name, fact.text);
        }
        let times = scene.captions.iter().map(|(at_ms, _)| *at_ms);
        assert!(
            times.clone().is_sorted() && times.max() < Some(scene.settings.length),
            "{}",
            scene.name
        );
    }
}

#[test]
fn each_switch_violates_the_property_that_its_scene_names_until_it_is_turned_off() {
    for switch in Switch::BASIC {
        let name = format!("mistake-{}", switch.name());
        let scene = scenes().find(|scene| scene.name == name).expect("the switch has a scene");
        let verdict = |set: &str| play(&order(&[("scene", &name), ("set", set)])).verdict;
        assert!(verdict("").is_some_and(|it| scene.claim.ends_with(it.checker)), "{name}");
        assert_eq!(verdict(&format!("{}:0", switch.name())), None, "{name}");
    }
}

#[test]
fn counting_replicas_of_an_earlier_term_loses_an_entry_in_figure_8_d_only() {
    let verdict = |scene| play(&order(&[("scene", scene), ("set", "commit-old-terms:1")])).verdict;
    assert_eq!(verdict("paper-figure-8").map(|it| it.checker), Some("Leader Completeness"));
    assert_eq!(verdict("paper-figure-8-e"), None);
}

#[test]
fn figure_8_continues_after_the_violation_until_the_committed_entry_is_overwritten() {
    let run = play(&order(&[("scene", "paper-figure-8"), ("set", "commit-old-terms:1")]));
    let before = run.state_at(1, 420);
    assert_eq!((before.commit, before.term_at(2)), (2, Some(2)));
    for member in 1..=5 {
        assert_eq!(run.last_state(member).term_at(2), Some(3), "n{member}");
    }
    assert_eq!(run.told("n5 leads term 5"), run.verdict.map(|it| it.at_us));
}

/// Every behaviour number in docs/internals/behaviours.md that has no scene must be listed in
/// docs/internals/laboratory.md, after “No scene yet: ”.
#[test]
fn behaviours_without_a_scene_are_listed_in_the_docs() {
    let read = |name: &str| {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals").join(name);
        std::fs::read_to_string(path).expect("the document is there")
    };
    let behaviours = read("behaviours.md");
    let is_number = |word: &&str| {
        word.starts_with(char::is_uppercase) && word.ends_with(|end: char| end.is_ascii_digit())
    };
    let all: BTreeSet<&str> = behaviours
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(' ').next())
        .filter(is_number)
        .collect();
    let shown: BTreeSet<&str> = scenes().flat_map(|scene| scene.numbers).copied().collect();
    assert!(shown.is_subset(&all), "no such behaviour: {:?}", shown.difference(&all));
    let laboratory = read("laboratory.md");
    let open = laboratory.lines().find_map(|line| line.strip_prefix("No scene yet: "));
    let listed: BTreeSet<&str> =
        open.into_iter().flat_map(|open| open.trim_end_matches('.').split(", ")).collect();
    assert_eq!(
        listed,
        all.difference(&shown).copied().collect(),
        "the list in docs/internals/laboratory.md"
    );
}

#[test]
fn intervention_changes_only_later_events() {
    let [before, after] = ["", "300 crash n1"]
        .map(|added| play(&order(&[("scene", "bench"), ("do", added), ("set", "length:900")])));
    let past = |run: &tenure_lab::Recording| -> Vec<_> {
        run.flights.iter().filter(|flight| flight.left_us < 300_000).cloned().collect()
    };
    assert!(past(&before).len() > 10 && past(&before) == past(&after));
    assert_ne!(before.hash, after.hash);
}

#[test]
fn recording_of_a_minute_under_load_is_below_5_mib() {
    let json = shown(&order(&[("scene", "bench"), ("set", "length:60000,clients:5")]));
    assert!((1 << 20..5 << 20).contains(&json.len()), "{} bytes", json.len());
}

#[test]
fn seed_gives_the_same_trace_as_in_the_simulator() {
    let run = play(&order(&[("seed", "1")]));
    let plan = tenure_sim::Plan::from_seed(1);
    let report = tenure_sim::run(plan).expect("the seed passes");
    assert_eq!(run.hash, format!("{:016x}", report.trace_hash));
}

#[test]
fn all_page_files_are_served_and_a_recording_is_self_contained() {
    assert!(catalogue().contains("figure-8"));
    let index = page_file("").expect("the page").content;
    assert!(index.contains("src=\"main.js\"") && page_file("main.js").is_some());
    assert!(index.contains("href=\"base.css\"") && page_file("base.css").is_some());
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("page");
    for file in std::fs::read_dir(page).expect("the page") {
        let name = file.expect("a file").file_name().into_string().expect("text");
        assert!(name == "index.html" || page_file(&name).is_some(), "{name} is served");
    }
    let page = page_with(&order(&[("scene", "first-election")]));
    assert!(!page.contains("src=") && !page.contains("rel=\"stylesheet\""), "nothing is fetched");
    assert!(page.contains("id=\"recorded\">{"));
}
