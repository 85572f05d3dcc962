//! A line on the terminal that says how far a load is. Without a terminal there is none.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use super::tally::Tally;

/// How often the line changes.
const STEP: Duration = Duration::from_millis(250);

/// Waits, and shows meanwhile what is done.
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

/// Replaces the line, which is not worth an error.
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
