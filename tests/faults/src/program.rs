//! Shared by the programs of this crate: the command line, the runtime, the directory, the exit code.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use tokio::runtime::Builder;

/// Runs a program with its arguments. It returns whether there was no violation.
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
    match runtime.map_err(|error| error.to_string()).and_then(|it| it.block_on(program(arguments))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs in a new directory, which is removed afterwards.
pub(crate) async fn in_directory(
    data: &Path,
    name: &str,
    play: impl AsyncFnOnce(&Path) -> Result<bool, String>,
) -> Result<bool, String> {
    let directory = data.join(format!("tenure-{name}-{}", std::process::id()));
    let failed = |error| format!("{}: {error}", directory.display());
    fs::create_dir_all(&directory).map_err(failed)?;
    let result = play(&directory).await;
    let removed = fs::remove_dir_all(&directory).map_err(failed);
    result.and_then(|is_clean| removed.map(|()| is_clean))
}
