//! The parts of a page that only the run of a tested program has.

use serde::Serialize;
use tenure_raft_tester::{Exchange, Run};

use super::limits::{clip, escaped_bytes, newest};

/// The maximum length of a line of stdin or stdout, in characters.
const MAX_LINE: usize = 2_000;
/// The maximum length of a step's stderr, in characters.
const MAX_STDERR: usize = 10_000;
/// The number of lines that are kept at each end of a step's output.
const END_LINES: usize = 20;

/// The faults of a run, the program's input and output, and the command that replays the run.
#[derive(Serialize)]
pub(crate) struct Report {
    replay: String,
    /// The faults, repairs and requests before the recovery phase: the time in milliseconds, the
    /// action, and whether it is a fault.
    steps: Vec<(u64, String, bool)>,
    /// The number of exchanges before the first one in `exchanges`.
    omitted: usize,
    exchanges: Vec<ShownExchange>,
}

/// An input of the machine `m` at `t` milliseconds, with its output.
#[derive(Serialize)]
struct ShownExchange {
    t: u64,
    m: usize,
    input: String,
    /// The lines of stdout, with the numbers that the tester's errors use.
    output: Vec<(usize, String)>,
    /// The number of the first line that had no effect, because the node crashed.
    lost_from: Option<usize>,
    stderr: String,
}

impl Report {
    pub(crate) fn new(replay_command: &str, run: &Run) -> Report {
        let (omitted, exchanges) = newest(&run.trace.exchanges, exchange);
        let steps = run.plan.steps.iter().filter(|step| step.at_ms <= run.trace.length_ms);
        Report {
            replay: replay_command.to_owned(),
            steps: steps.map(|it| (it.at_ms, it.action.describe(), it.action.is_fault())).collect(),
            omitted: omitted.len(),
            exchanges,
        }
    }
}

/// Returns a shortened exchange, and its size in bytes.
fn exchange(exchange: &Exchange) -> (ShownExchange, usize) {
    let middle = END_LINES..exchange.output.len().saturating_sub(END_LINES);
    let lines = exchange.output.iter().enumerate().filter(|(at, _)| !middle.contains(at));
    let shown = ShownExchange {
        t: exchange.at_ms,
        m: exchange.node.0,
        input: clip(&exchange.input, MAX_LINE),
        output: lines.map(|(at, line)| (exchange.first_line + at, clip(line, MAX_LINE))).collect(),
        lost_from: exchange.crashed_after.map(|lines| exchange.first_line + lines),
        stderr: clip(&exchange.stderr, MAX_STDERR),
    };
    let texts = shown.output.iter().map(|(_, line)| line).chain([&shown.input, &shown.stderr]);
    let bytes = texts.map(|text| escaped_bytes(text)).sum();
    (shown, bytes)
}
