//! A progress bar for a running load. It is shown only if stderr is a terminal.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use super::tally::Tally;

/// The interval between updates of the progress bar.
const STEP: Duration = Duration::from_millis(250);

/// Waits for `duration`, and meanwhile shows a progress bar with the label `what` and the
/// throughput so far.
pub(crate) async fn wait(what: &str, duration: Duration, tally: &Tally) {
    let began = Instant::now();
    let before = tally.done();
    while std::io::stderr().is_terminal() && began.elapsed() + STEP < duration {
        tokio::time::sleep(STEP).await;
        show(&line(what, began.elapsed(), duration, tally.done() - before));
    }
    tokio::time::sleep_until((began + duration).into()).await;
    show("");
}

fn line(what: &str, elapsed: Duration, duration: Duration, done: u64) -> String {
    const WIDTH: usize = 20;
    let share = elapsed.as_secs_f64() / duration.as_secs_f64();
    let filled = ((share * WIDTH as f64) as usize).min(WIDTH);
    let bar = "█".repeat(filled);
    let rest = "░".repeat(WIDTH - filled);
    let rate = done as f64 / elapsed.as_secs_f64();
    format!(
        "{what} {bar}{rest} {:.0} of {:.0} s, {rate:.0} /s",
        elapsed.as_secs_f64(),
        duration.as_secs_f64()
    )
}

/// Overwrites the progress line on the terminal. Write errors are ignored.
fn show(line: &str) {
    let mut stderr = std::io::stderr();
    if stderr.is_terminal() {
        let _ = write!(stderr, "\r\x1b[K{line}");
        let _ = stderr.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_time_and_rate() {
        let line = line("measuring", Duration::from_secs(2), Duration::from_secs(10), 3000);
        assert_eq!(line, "measuring ████░░░░░░░░░░░░░░░░ 2 of 10 s, 1500 /s");
    }
}
