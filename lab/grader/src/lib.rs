//! `tenure lab test` and its companions: runs the stages of `tenure-raft-tester` on the processes
//! of a program, and reports the results on the terminal, as JUnit XML and by the exit status.
//!
//! This crate has everything about a test that is not deterministic: processes, time limits and
//! files. It does not know the laboratory's page; the caller supplies a [`Render`] function.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod arguments;
mod process;
mod processes;
mod result;

mod grade;
mod junit;
mod stage;
mod starter;
mod terminal;

use std::io::{BufRead, Write};
use std::process::ExitCode;

use tenure_lab_models::raft::{Node, Switch};

pub use arguments::{Command, TestArguments};
pub use grade::Render;
pub use starter::Language;

/// The exit status if the tester could not do its work, as for invalid arguments.
const CANNOT_TEST: u8 = 2;

/// Runs `command`, and returns its exit status.
pub fn main(command: &Command, render: Render) -> ExitCode {
    let result = match command {
        Command::Test(arguments) => grade::run(arguments, render),
        Command::Starter { language, directory } => {
            starter::write(*language, directory).map(|()| ExitCode::SUCCESS)
        }
        Command::Node { mistakes, variants } => {
            serve_node(&[&mistakes[..], variants].concat()).map(|()| ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("Error: {error:#}");
        ExitCode::from(CANNOT_TEST)
    })
}

/// Runs one node of the paper's Raft on stdin and stdout.
fn serve_node(switches: &[Switch]) -> anyhow::Result<()> {
    let mut node = Node::new(switches);
    let mut stdout = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        let output = node.handle(&line?).map_err(anyhow::Error::msg)?;
        stdout.write_all((output.join("\n") + "\n").as_bytes())?;
    }
    Ok(())
}
