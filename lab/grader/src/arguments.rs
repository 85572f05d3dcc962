//! The subcommands of `tenure lab` that concern the Raft tester.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::value_parser;
use tenure_lab_models::raft::Switch;
use tenure_raft_tester::{MAX_NODES, Rule, Stage};

use crate::starter::Language;

const STEP_SECONDS: u32 = 10;

/// A subcommand of `tenure lab`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Test your own Raft, in any language, under simulated faults
    Test(TestArguments),
    /// Write a program that handles the tester's protocol, and leaves Raft to you
    Starter {
        /// The programming language
        language: Language,
        /// The directory for the program's files
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Run one node of the paper's Raft, as a program for `tenure lab test`
    Node {
        /// Mistakes that the node makes
        #[arg(long = "mistake", value_name = "NAME")]
        #[arg(value_delimiter = ',', value_parser = switch(&[Switch::BASIC, Switch::ADVANCED]))]
        mistakes: Vec<Switch>,
        /// Correct variants and extensions that the node has
        #[arg(long = "variant", value_name = "NAME")]
        #[arg(value_delimiter = ',', value_parser = switch(&[Switch::VARIANTS]))]
        variants: Vec<Switch>,
    },
}

/// The arguments of `tenure lab test`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Exit status: 0 if all stages pass, 1 if one fails, \
        2 if the test cannot be run.\n\n\
        Examples:\n  tenure lab test --stage election -- python3 raft.py\n  \
        tenure lab test -- tenure lab node --mistake commit-old-terms")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct TestArguments {
    /// The stages to run [default: election to kv]
    #[arg(long = "stage", value_name = "NAME", value_delimiter = ',', value_parser = stage())]
    pub(crate) stages: Vec<Stage>,
    /// Run all stages, including the optional sessions, availability and membership
    #[arg(long, conflicts_with_all = ["stages", "scripts"])]
    pub(crate) all_stages: bool,
    /// The number of seeds for each stage
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = positive())]
    pub(crate) seeds: u32,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) from: u32,
    /// Replay one seed, and write its report even if it passes
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    pub(crate) seed: Option<u32>,
    /// Run a script of faults and requests instead of the stages; may be repeated
    #[arg(long = "script", value_name = "FILE")]
    #[arg(conflicts_with_all = ["stages", "seeds", "from", "seed", "nodes"])]
    pub(crate) scripts: Vec<PathBuf>,
    /// The number of nodes [default: depends on the seed]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=MAX_NODES as i64))]
    pub(crate) nodes: Option<u8>,
    /// The number of seeds that run in parallel, which does not affect the result
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u8).range(1..))]
    pub(crate) jobs: u8,
    /// Run the later stages even if one fails
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Report a failure as it was found, without shrinking it
    #[arg(long)]
    pub(crate) no_shrink: bool,
    /// Fail a program that asks for fewer faults, or that reports only a part of its state
    #[arg(long)]
    pub(crate) strict: bool,
    /// Rules that are not checked
    #[arg(long = "ignore", value_name = "RULE", value_delimiter = ',', value_parser = rule())]
    pub(crate) ignored: Vec<Rule>,
    /// The directory for the HTML reports
    #[arg(long, value_name = "DIR", default_value = "raft-reports")]
    pub(crate) reports: PathBuf,
    /// Write the results as JUnit XML, with one test case for each stage
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// The real time that a node may take to start, or to handle one input
    #[arg(long, value_name = "SECONDS", default_value_t = STEP_SECONDS, value_parser = positive())]
    pub(crate) step_timeout: u32,
    /// The command that starts one node
    #[arg(value_name = "PROGRAM", required = true, trailing_var_arg = true)]
    pub(crate) program: Vec<String>,
}

impl TestArguments {
    pub(crate) fn seed_range(&self) -> Range<u64> {
        let first = u64::from(self.seed.unwrap_or(self.from));
        first..first + if self.seed.is_some() { 1 } else { u64::from(self.seeds) }
    }

    pub(crate) fn step_timeout(&self) -> Duration {
        Duration::from_secs(self.step_timeout.into())
    }

    /// Returns the shell command that repeats the seeds of this test up to `last`.
    pub(crate) fn seeds_command(&self, stage: Stage, last: u64) -> String {
        let first = self.seed_range().start;
        let seeds = match last - first + 1 {
            1 => format!("--seed {first}"),
            count => format!("--from {first} --seeds {count}"),
        };
        let nodes = self.nodes.map(|count| format!(" --nodes {count}")).unwrap_or_default();
        self.command(&format!("--stage {} {seeds}{nodes}", stage.name()))
    }

    /// Returns the shell command that runs a script with the options of this test.
    pub(crate) fn script_command(&self, path: &Path) -> String {
        let path = path.to_string_lossy();
        self.command(&format!("--script {}", shlex::try_quote(&path).expect("a path has no NUL")))
    }

    fn command(&self, selection: &str) -> String {
        let mut words = vec![format!("tenure lab test {selection}")];
        if self.step_timeout != STEP_SECONDS {
            words.push(format!("--step-timeout {}", self.step_timeout));
        }
        words.extend(self.ignored.iter().map(|rule| format!("--ignore {}", flag_value(*rule))));
        words.extend(self.strict.then(|| "--strict".to_owned()));
        let program = shlex::try_join(self.program.iter().map(String::as_str));
        format!("{} -- {}", words.join(" "), program.expect("an argument has no NUL"))
    }
}

fn flag_value(rule: Rule) -> String {
    rule.name().to_lowercase().replace(' ', "-")
}

fn positive() -> impl TypedValueParser<Value = u32> {
    value_parser!(u32).range(1..)
}

fn stage() -> impl TypedValueParser<Value = Stage> {
    PossibleValuesParser::new(Stage::ALL.map(Stage::name))
        .try_map(|name| Stage::named(&name).ok_or("unknown stage"))
}

fn switch(lists: &'static [&[Switch]]) -> impl TypedValueParser<Value = Switch> {
    let switches = move || lists.concat().into_iter();
    let help = |it: Switch| format!("{} (stage {})", it.label(), it.stage().name());
    PossibleValuesParser::new(switches().map(|it| PossibleValue::new(it.name()).help(help(it))))
        .try_map(move |name| switches().find(|it| it.name() == name).ok_or("unknown name"))
}

fn rule() -> impl TypedValueParser<Value = Rule> {
    |name: &str| {
        let rules = || Rule::GUARANTEES.into_iter().chain(Rule::INVARIANTS).chain(Rule::PROGRESS);
        rules().find(|rule| flag_value(*rule) == name).ok_or_else(|| {
            format!("the rules are {}", rules().map(flag_value).collect::<Vec<_>>().join(", "))
        })
    }
}
