//! The program's entry point: the tokio runtime, and the exit code.

use std::process::ExitCode;

use tokio::runtime::Builder;
use tokio::task::LocalSet;

/// Runs `program` with the parsed arguments, or prints `usage` if they are invalid. `program`
/// returns `Ok(true)` if it found no violation; any other result gives a failure exit code.
pub(crate) fn run<A>(
    parsed: Result<A, String>,
    usage: &str,
    program: impl AsyncFnOnce(A) -> Result<bool, String>,
) -> ExitCode {
    let arguments = match parsed {
        Ok(arguments) => arguments,
        Err(what) => {
            eprintln!("{what}\n\n{usage}");
            return ExitCode::FAILURE;
        }
    };
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string());
    match runtime.and_then(|runtime| LocalSet::new().block_on(&runtime, program(arguments))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}
