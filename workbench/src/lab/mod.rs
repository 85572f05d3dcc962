//! `tenure lab`: serves the laboratory's page on this machine, exports it as a static site, or
//! records one run as an HTML file. Its subcommands are those of `tenure-grader`.
//!
//! The engine is `tenure-lab`, which plays scenes in the simulator. This module adds the HTTP
//! server and the file I/O.

mod server;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use tenure_lab::{
    Engine, RunSpec, RunSpecError, decide, exported, page_with, play, report, scenes,
};
use tokio::net::TcpListener;

use crate::stdout::{print_line, write};

const DEFAULT_PORT: u16 = 22333;

/// Returns the URL at which `tenure lab` serves its web page by default.
pub(crate) fn default_url() -> String {
    format!("http://{}:{DEFAULT_PORT}/", Ipv4Addr::LOCALHOST)
}

/// The arguments of `tenure lab`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "A run is a scene name (see --list, or the page's URL), or a number: \
        a seed, as in `tenure sim`.")]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct LabArguments {
    #[command(subcommand)]
    command: Option<tenure_grader::Command>,
    /// The local port; 0 for any free port
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Record a run as a self-contained HTML file, instead of starting the server
    #[arg(long, value_name = "SCENE|SEED", requires = "output")]
    record: Option<String>,
    /// The output file for --record
    #[arg(short, long, value_name = "FILE", requires = "record")]
    output: Option<PathBuf>,
    /// Export the page and all scenes as a static site
    #[arg(long, value_name = "DIR", conflicts_with_all = ["record", "tell"])]
    export: Option<PathBuf>,
    /// Include this build of lab/lab/wasm in the exported site, which makes its runs editable
    #[arg(long, value_name = "FILE", requires = "export")]
    engine: Option<PathBuf>,
    /// Print a text description of a run
    #[arg(long, value_name = "SCENE|SEED", conflicts_with = "record")]
    tell: Option<String>,
    /// Branch a failing run at many points with new seeds, and print the share of branches that
    /// fail
    #[arg(long, value_name = "SCENE|SEED", conflicts_with_all = ["record", "tell"])]
    decide: Option<String>,
    /// Interventions for these runs, such as "900 crash n1, 1500 start n1"
    #[arg(long = "do", value_name = "STEPS", default_value = "")]
    added: String,
    /// Settings for these runs, such as "members:5,spread:0"
    #[arg(long, value_name = "NAME:N", default_value = "")]
    set: String,
    /// List the scenes
    #[arg(long, conflicts_with_all = ["record", "tell", "decide", "export"])]
    list: bool,
}

/// Runs `tenure lab`.
pub(crate) fn main(arguments: &LabArguments) -> ExitCode {
    if let Some(command) = &arguments.command {
        return tenure_grader::main(command, report);
    }
    let result = if arguments.list {
        for scene in scenes() {
            print_line(&format!("{:<30} {}: {}", scene.name, scene.title, scene.claim));
        }
        Ok(())
    } else if let Some(run) = &arguments.tell {
        arguments.order(run).map_err(Into::into).and_then(|order| tell_run(&order))
    } else if let Some(directory) = &arguments.export {
        export(directory, arguments.engine.as_deref())
    } else if let Some(run) = &arguments.decide {
        arguments.order(run).map_err(Into::into).and_then(|order| print_curve(&order))
    } else if let (Some(run), Some(output)) = (&arguments.record, &arguments.output) {
        arguments.order(run).map_err(Into::into).and_then(|order| record(&order, output))
    } else {
        serve(arguments.port)
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

impl LabArguments {
    /// Builds the specification of a simulation run from the flags `--do` and `--set`, and from
    /// `run`, which is a seed or the name of a predefined scenario.
    fn order(&self, run: &str) -> Result<RunSpec, RunSpecError> {
        let source = if run.bytes().all(|byte| byte.is_ascii_digit()) { "seed" } else { "scene" };
        RunSpec::parse([(source, run), ("do", &self.added), ("set", &self.set)])
    }
}

fn tell_run(order: &RunSpec) -> anyhow::Result<()> {
    let recording = play(order);
    let moments = recording.moments.iter().map(|moment| {
        format!("{:>6}.{:03} ms  {}\n", moment.at_us / 1_000, moment.at_us % 1_000, moment.text)
    });
    let facts = recording
        .facts
        .iter()
        .map(|fact| format!("{} {}\n", if fact.holds { "✓" } else { "✗" }, fact.text));
    let verdict =
        recording.verdict.iter().map(|verdict| format!("{}: {}\n", verdict.checker, verdict.cause));
    let text: String = moments.chain(facts).chain(verdict).collect();
    write(text).context("cannot print")
}

/// Implements `--decide`, which shows when the failure of a simulation run became inevitable.
/// Continues the run from many points in time with different random numbers, and prints for each
/// point the percentage of continuations that fail.
fn print_curve(order: &RunSpec) -> anyhow::Result<()> {
    const ROUNDS: u64 = 20;
    anyhow::ensure!(
        order.settings.engine != Engine::Paper,
        "--decide cannot branch a run of the paper's Raft; try other seeds with --set seed:N"
    );
    let mut shares: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
    for round in 0..ROUNDS {
        let branches = decide(order, round).context("this run breaks no rule")?.branches;
        for (at_us, fails) in branches {
            let (failed, all) = shares.entry(at_us).or_default();
            *failed += usize::from(fails);
            *all += 1;
        }
    }
    let line = |(at_us, (failed, all)): (&u64, &(usize, usize))| {
        let percent = 100 * failed / all;
        format!(
            "{:>6}.{:03} ms  {percent:>3} %  {}\n",
            at_us / 1_000,
            at_us % 1_000,
            "█".repeat(percent / 4)
        )
    };
    write(shares.iter().map(line).collect::<String>()).context("cannot print")
}

fn record(order: &RunSpec, output: &Path) -> anyhow::Result<()> {
    std::fs::write(output, page_with(order))
        .with_context(|| format!("cannot write {}", output.display()))
}

fn export(directory: &Path, engine: Option<&Path>) -> anyhow::Result<()> {
    let read = |file: &Path| {
        let code =
            std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        anyhow::ensure!(code.starts_with(b"\0asm"), "{} is not a Wasm module", file.display());
        Ok(code)
    };
    let engine = engine.map(read).transpose()?;
    std::fs::create_dir_all(directory.join("data"))
        .with_context(|| format!("cannot create {}", directory.display()))?;
    for (name, content) in exported(engine.as_deref()) {
        let path = directory.join(name);
        std::fs::write(&path, content)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    print_line(&format!("Open {}", directory.join("index.html").display()));
    Ok(())
}

fn serve(port: u16) -> anyhow::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start")?;
    runtime.block_on(async {
        // Loopback only. Nothing that is served needs protection from local users.
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("cannot listen on {address}"))?;
        let address = listener.local_addr().context("the socket has no address")?;
        print_line(&format!("The laboratory is at http://{address}/ (Ctrl-C to stop)"));
        server::run(listener, address.port()).await.context("the server failed")
    })
}
