//! `tenure lab test`: runs the stages in order, and writes their reports.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use tenure_raft_tester::{Rule, Run, Stage};

use crate::arguments::TestArguments;
use crate::junit::{self, Outcome};
use crate::process::Process;
use crate::processes::Processes;
use crate::stage::Tester;
use crate::terminal::{self, Progress};

/// A function that returns a self-contained HTML page for a run, given the page's title and the
/// command that replays the run.
pub type Render = fn(title: &str, replay_command: &str, run: &Run) -> String;

pub(crate) fn run(arguments: &TestArguments, render: Render) -> anyhow::Result<ExitCode> {
    let is_selected =
        |stage: &Stage| arguments.stages.is_empty() || arguments.stages.contains(stage);
    let stages = Stage::ALL.into_iter().filter(is_selected);
    let mut outcomes: Vec<_> = stages.map(|stage| (stage, Outcome::Unfinished)).collect();
    let write_junit = |outcomes: &[(Stage, Outcome)]| {
        arguments.junit.iter().try_for_each(|path| write(path, &junit::document(outcomes)))
    };
    write_junit(&outcomes)?;

    Process::spawn(&arguments.program, arguments.step_timeout()).with_context(|| {
        format!(
            "cannot start “{}” (give a path such as ./raft, or an interpreter and a file such as \
             python3 raft.py)",
            arguments.program[0]
        )
    })?;
    let mut has_failed = false;
    for position in 0..outcomes.len() {
        let (stage, outcome) = &mut outcomes[position];
        *outcome = if has_failed && !arguments.keep_going {
            terminal::print(&format!("{:<12} skipped", stage.name()));
            Outcome::Skipped
        } else {
            grade_stage(*stage, arguments, render)?
        };
        has_failed |= matches!(outcome, Outcome::Failed { .. });
        write_junit(&outcomes)?;
    }
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn grade_stage(stage: Stage, arguments: &TestArguments, render: Render) -> anyhow::Result<Outcome> {
    let mut tester = Tester {
        program: Processes::new(&arguments.program, arguments.step_timeout()),
        ignored: arguments.ignored.clone(),
        is_shrinking: !arguments.no_shrink,
        is_strict: arguments.strict,
    };
    let first = u64::from(arguments.seed.unwrap_or(arguments.from));
    let count = if arguments.seed.is_some() { 1 } else { u64::from(arguments.seeds) };
    let mut progress = Progress::new(stage);
    let result = tester.run_stage(stage, first..first + count, &mut |text| progress.show(text));
    drop(progress);

    let mut description = terminal::describe(&result);
    terminal::print(&description);
    if result.run.violated().is_some() || arguments.seed.is_some() {
        let seed = result.seed;
        let path = arguments.reports.join(format!("{}-{seed}.html", stage.name()));
        // A process may have kept something from the earlier seeds.
        let from = if result.run.violated() == Some(Rule::Determinism) { first } else { seed };
        let replay = arguments.replay_command(stage, from, seed);
        let title = format!("Stage {}, seed {seed}", stage.name());
        write(&path, &render(&title, &replay, &result.run))?;
        let links = format!("  Report: {}\n  Replay: {replay}\n", path.display());
        terminal::print(&links);
        description += &links;
    }
    let elapsed = result.elapsed;
    Ok(match result.run.trace.violation {
        Some(violation) => Outcome::Failed { elapsed, violation, description },
        None => Outcome::Passed { elapsed, description },
    })
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    (path.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| fs::write(path, text))
        .with_context(|| format!("cannot write {}", path.display()))
}
