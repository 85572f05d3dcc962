//! The command `watch --interactive`: each line of standard input starts another watch, or requests
//! a progress notification for all watches.

use std::ffi::OsString;
use std::rc::Rc;
use std::{io, thread};

use clap::{CommandFactory, Parser};
use tokio::sync::{mpsc, watch};
use tokio::task::{LocalSet, spawn_local};

use crate::arguments::plain_options;
use crate::commands::txn::split_words;
use crate::commands::watch::{self as one, WatchArguments};
use crate::options::Options;
use crate::{Failure, exit, stderr};

/// The words after `watch`.
#[derive(Parser)]
#[command(no_binary_name = true, args_override_self = true)]
struct Line {
    #[command(flatten)]
    arguments: WatchArguments,
}

/// Runs `tenure watch --interactive`. As in etcdctl, the end of the input is an error.
pub(crate) async fn watch_lines(options: &Options) -> Result<(), Failure> {
    let options = Rc::new(options.clone());
    let mut lines = lines()?;
    let (progress, asked) = watch::channel(());
    let read = async {
        while let Some(line) = lines.recv().await {
            let words = split_words(&line)?;
            match words.first().and_then(|word| word.to_str()) {
                Some("watch") => begin(&options, words, asked.clone())?,
                Some("progress") => progress.send_replace(()),
                Some(_) => {
                    stderr::print_line(&format!("Invalid command {line} (only support watch)"));
                }
                None => stderr::print_line(&format!(
                    "Invalid command: {line} (watch and progress supported)"
                )),
            }
        }
        Err(Failure::new(exit::INVALID_INPUT, "error reading watch request line: EOF"))
    };
    LocalSet::new().run_until(read).await
}

/// Parses a `watch` line, and spawns a task that prints the events of the new watch.
fn begin(
    options: &Rc<Options>,
    words: Vec<OsString>,
    asked: watch::Receiver<()>,
) -> Result<(), Failure> {
    let Line { arguments } =
        Line::try_parse_from(plain_options(&Line::command(), words.into_iter().skip(1))).map_err(
            |error| Failure::new(exit::BAD_ARGUMENTS, error.render().to_string().trim_end()),
        )?;
    if !arguments.names_a_key() {
        stderr::print_line("Invalid command watch (command type or key is not provided)");
        return Ok(());
    }
    let options = Rc::clone(options);
    spawn_local(async move {
        if let Err(failure) = one::watch(&options, arguments, Some(asked)).await {
            stderr::print_line(&failure.to_string());
        }
    });
    Ok(())
}

/// Returns a channel with the lines of standard input. They are read on a separate thread, which
/// may stay blocked until the process exits.
fn lines() -> Result<mpsc::Receiver<String>, Failure> {
    let (sender, lines) = mpsc::channel(1);
    let read = move || {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.blocking_send(line).ok());
    };
    let started = thread::Builder::new().name("standard input".to_owned()).spawn(read);
    started.map_err(|error| Failure::new(exit::ERROR, format!("cannot start: {error}")))?;
    Ok(lines)
}
