//! The progress line and the results, as text. A node's text cannot control the terminal.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use tenure_raft_tester::protocol::quote;
use tenure_raft_tester::{EventKind, Rule, Stage, Trace, Violation};

use crate::result::{StageResult, Totals};

/// The maximum number of events in the description of a failure, besides earlier faults.
const MAX_EVENTS: usize = 30;
/// The maximum number of lines that are shown of each output of the last step.
const MAX_OUTPUT_LINES: usize = 24;
const ERASE_LINE: &str = "\r\x1b[K";

/// The progress of a stage, on stderr: one changing line on a terminal, and a few lines in a file.
pub(crate) struct Progress {
    stage: Stage,
    is_terminal: bool,
    shown: Instant,
}

impl Progress {
    pub(crate) fn new(stage: Stage) -> Progress {
        Progress { stage, is_terminal: std::io::stderr().is_terminal(), shown: Instant::now() }
    }

    pub(crate) fn show(&mut self, text: &str) {
        let line = format!("{:<12} {text}", self.stage.name());
        // A test must not fail because nobody reads its progress.
        if self.is_terminal {
            let _ = std::io::stderr().write_all(format!("{ERASE_LINE}{line}").as_bytes());
        } else if self.shown.elapsed() > Duration::from_secs(10) {
            self.shown = Instant::now();
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(std::io::stderr(), "{ERASE_LINE}");
        }
    }
}

/// Prints a result. The exit status and the files still matter if stdout is closed.
pub(crate) fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable(text));
}

/// Replaces the characters that would control a terminal, or that XML does not allow.
pub(crate) fn printable(text: &str) -> String {
    let is_unsafe = |character: char| match character {
        '\n' | '\t' => false,
        // XML forbids the first two. The ranges change the direction of the text that follows.
        '\u{fffe}' | '\u{ffff}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => character.is_control(),
    };
    text.replace(is_unsafe, "\u{fffd}")
}

/// Describes the result of a stage or a script.
pub(crate) fn describe(name: &str, result: &StageResult) -> String {
    let StageResult { seed, run, totals, elapsed, .. } = result;
    let Totals { passed, inconclusive, simulated } = totals;
    let Some(violation) = &run.trace.violation else {
        let mut parts = vec![format!(
            "{name:<12} passed {}: {:.0} s of simulated time in {:.1} s",
            count(*passed, if seed.is_some() { "seed" } else { "run" }),
            simulated.as_secs_f64(),
            elapsed.as_secs_f64()
        )];
        if *inconclusive > 0 {
            parts.push(format!("{inconclusive} could not be fully checked"));
        }
        if !run.trace.exemptions.is_empty() {
            let exemptions = run.trace.exemptions.join(" and ");
            parts.push(format!("the test was weaker, because the program {exemptions}"));
        }
        return parts.join("; ");
    };
    let Violation { at_ms, rule, cause } = violation;
    let origin = seed.map(|seed| format!(" with seed {seed}")).unwrap_or_default();
    let faults = run.plan.faults();
    let shrunk = (faults < result.original_faults)
        .then(|| format!(", shrunk from {}", result.original_faults));
    let mut lines = vec![
        format!("{name:<12} FAILED{origin}: {}\n", rule.name()),
        format!("  At {at_ms} ms, {cause}."),
        format!("  The rule: {}\n", rule.statement()),
        format!(
            "  The run has {} and {}{}.",
            count(run.plan.nodes, "node"),
            count(faults, "fault"),
            shrunk.unwrap_or_default()
        ),
    ];
    lines.extend(events(&run.trace, violation));
    if !Rule::PROGRESS.contains(rule) && *rule != Rule::Determinism {
        lines.extend(last_step(&run.trace));
    }
    lines.join("\n") + "\n"
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Lists all faults and repairs, the requests that the violation cites, and the last events.
fn events(trace: &Trace, violation: &Violation) -> Vec<String> {
    let end = trace.events.partition_point(|event| event.at_ms <= violation.at_ms);
    let mut lines = Vec::new();
    for (position, event) in trace.events[..end].iter().enumerate() {
        let is_fault = event.kind == EventKind::Fault;
        let request = event.text.split(['“', '”']).nth(1);
        let is_cited = request.is_some_and(|text| violation.cause.contains(&format!("“{text}”")));
        if is_fault || is_cited || event.kind == EventKind::Repair || position + MAX_EVENTS >= end {
            let mark = if is_fault { '!' } else { ' ' };
            lines.push(format!("  {:>6} ms {mark} {}", event.at_ms, event.text));
        } else {
            lines.push(format!("  {:>6}", "…"));
        }
    }
    lines.dedup();
    lines
}

fn last_step(trace: &Trace) -> Vec<String> {
    let Some(exchange) = trace.exchanges.last() else { return Vec::new() };
    let message = trace.messages.iter().find(|message| {
        (message.link.1, message.arrives_ms, message.lost_ms)
            == (exchange.node, exchange.at_ms, None)
            && exchange.input.starts_with(&format!(r#"{{"src":"{}""#, message.link.0))
            && exchange.input.contains(&*message.body)
    });
    let origin = message.map(|message| format!(", for a message sent at {} ms", message.sent_ms));
    let mut lines = vec![
        format!("\n  The last step of {}{}:", exchange.node, origin.unwrap_or_default()),
        format!("    stdin        {}", quote(&exchange.input)),
    ];
    let stdout = (exchange.first_line..).zip(&exchange.output);
    let stdout = stdout.map(|(number, line)| format!("    stdout {number:<5} {}", quote(line)));
    let stderr = exchange.stderr.lines().map(|line| format!("    stderr       {}", quote(line)));
    for mut output in [stdout.collect::<Vec<_>>(), stderr.collect()] {
        if output.len() > MAX_OUTPUT_LINES {
            let half = MAX_OUTPUT_LINES / 2;
            output.splice(half..output.len() - half, ["    …".to_owned()]);
        }
        lines.extend(output);
    }
    lines
}
