//! `tenure lab test`: runs the stages in order, and writes their reports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use tenure_raft_tester::{Plan, Rule, Run, Stage};

use crate::arguments::TestArguments;
use crate::junit::{self, Outcome};
use crate::process::Process;
use crate::result::StageResult;
use crate::stage::Tester;
use crate::terminal::{self, Progress};

/// A function that returns a self-contained HTML page for a run, given the page's title and the
/// command that replays the run.
pub type Render = fn(title: &str, replay_command: &str, run: &Run) -> String;

/// A test that has a result of its own.
enum Test {
    Stage(Stage),
    Script(PathBuf, Plan),
}

impl Test {
    fn name(&self) -> String {
        match self {
            Test::Stage(stage) => stage.name().to_owned(),
            Test::Script(path, _) => path.file_stem().unwrap_or_default().display().to_string(),
        }
    }
}

fn select(arguments: &TestArguments) -> anyhow::Result<Vec<Test>> {
    if arguments.scripts.is_empty() {
        let is_selected = |stage: &Stage| match arguments.stages[..] {
            [] => arguments.all_stages || !stage.is_optional(),
            _ => arguments.stages.contains(stage),
        };
        return Ok(Stage::ALL.into_iter().filter(is_selected).map(Test::Stage).collect());
    }
    let read = |path: &PathBuf| {
        let context = || format!("cannot read the script {}", path.display());
        let text = fs::read_to_string(path).with_context(context)?;
        let plan: Plan = text.parse().map_err(anyhow::Error::msg).with_context(context)?;
        Ok(Test::Script(path.clone(), Plan { ignored: arguments.ignored.clone(), ..plan }))
    };
    arguments.scripts.iter().map(read).collect()
}

pub(crate) fn run(arguments: &TestArguments, render: Render) -> anyhow::Result<ExitCode> {
    let tests = select(arguments)?;
    let mut outcomes: Vec<_> =
        tests.iter().map(|test| (test.name(), Outcome::Unfinished)).collect();
    let write_junit = |outcomes: &[(String, Outcome)]| {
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
    for (position, test) in tests.iter().enumerate() {
        let (name, outcome) = &mut outcomes[position];
        *outcome = if has_failed && !arguments.keep_going {
            terminal::print(&format!("{name:<12} skipped"));
            Outcome::Skipped
        } else {
            grade(test, arguments, render)?
        };
        has_failed |= matches!(outcome, Outcome::Failed { .. });
        write_junit(&outcomes)?;
    }
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn grade(test: &Test, arguments: &TestArguments, render: Render) -> anyhow::Result<Outcome> {
    let mut tester = Tester::new(arguments);
    let result = match test {
        Test::Stage(stage) => {
            let mut progress = Progress::new(*stage);
            tester.run_stage(*stage, &mut |text| progress.show(text))
        }
        Test::Script(_, plan) => tester.run_script(plan),
    };
    let mut description = terminal::describe(&test.name(), &result);
    terminal::print(&description);
    let is_single_run = arguments.seed.is_some() || matches!(test, Test::Script(..));
    if result.run.violated().is_some() || is_single_run {
        let links = write_report(test, &result, arguments, render)?;
        terminal::print(&links);
        description += &links;
    }
    let elapsed = result.elapsed;
    Ok(match result.run.trace.violation {
        Some(violation) => Outcome::Failed { elapsed, violation, description },
        None => Outcome::Passed { elapsed, description },
    })
}

/// Writes the page of a run, and the script of a seed. Returns the lines that point to them.
fn write_report(
    test: &Test,
    result: &StageResult,
    arguments: &TestArguments,
    render: Render,
) -> anyhow::Result<String> {
    let name = test.name();
    let (stem, title, replay) = match test {
        Test::Script(path, _) => {
            (name.clone(), format!("Script {name}"), arguments.script_command(path))
        }
        Test::Stage(stage) => {
            let seed = result.seed.expect("the run of a stage has a seed");
            let script = arguments.reports.join(format!("{name}-{seed}.txt"));
            write(&script, &result.run.plan.to_string())?;
            // A process may have kept something from the earlier seeds.
            let replay = if result.run.violated() == Some(Rule::Determinism) {
                arguments.seeds_command(*stage, seed)
            } else {
                arguments.script_command(&script)
            };
            (format!("{name}-{seed}"), format!("Stage {name}, seed {seed}"), replay)
        }
    };
    let path = arguments.reports.join(format!("{stem}.html"));
    write(&path, &render(&title, &replay, &result.run))?;
    Ok(format!("  Report: {}\n  Replay: {replay}\n", path.display()))
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    (path.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| fs::write(path, text))
        .with_context(|| format!("cannot write {}", path.display()))
}
