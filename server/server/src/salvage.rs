//! Saves the readable part of a stopped member's state as a snapshot.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tenure_kv::{Kv, Salvaged};
use tenure_migrate::Layout;
use tenure_replica::SavedKeys;
use tenure_runtime::unstable::inherit::{Stopped, read_stopped};
use tenure_runtime::{Options, StartError};

use crate::error::ServeError;
use crate::flag_names::FLAG_NAMES;

/// Writes a snapshot of a stopped member to the new file `output`. The snapshot has the state after
/// the member's whole log, without the values that cannot be read. `accept` sees these losses
/// before anything is written.
///
/// # Errors
///
/// Fails if `data_dir` is not a readable Tenure data directory, if `accept` fails, or if `output`
/// exists or cannot be written.
pub fn salvage<E: From<ServeError>>(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    output: &Path,
    accept: impl FnOnce(&Salvaged) -> Result<(), E>,
) -> Result<Salvaged, E> {
    let Stopped { state, last, .. } = read(data_dir, wal_dir)?;
    let salvaged = state.machine::<Kv>().salvaged();
    accept(&salvaged)?;
    write(&salvaged, state.saved_keys(), last.term.0, output)?;
    Ok(salvaged)
}

/// Replays the member's log.
fn read(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Stopped, ServeError> {
    let layout = Layout::new(data_dir, wal_dir);
    layout.check_access()?;
    if !layout.belongs_to_tenure() {
        let why = io::Error::other("it is not a data directory of Tenure");
        return Err(failed("read", data_dir, why));
    }
    let options = Options::new("salvage", data_dir, "")
        .log_dir(wal_dir.map(Path::to_owned))
        .option_names(&FLAG_NAMES);
    Ok(read_stopped(&options, Kv::default().salvaging().into())?)
}

fn write(salvaged: &Salvaged, keys: SavedKeys, term: u64, output: &Path) -> Result<(), ServeError> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(output);
    let mut out = BufWriter::new(file.map_err(|source| failed("create", output, source))?);
    let written = tenure_etcd::write_snapshot(&salvaged.state, keys, term, &mut out);
    if let Err(source) = written.and_then(|()| out.flush()).and_then(|()| out.get_ref().sync_all())
    {
        let _ = fs::remove_file(output);
        return Err(failed("write", output, source));
    }
    Ok(())
}

fn failed(op: &'static str, path: &Path, source: io::Error) -> ServeError {
    StartError::File { op, path: path.to_owned(), source }.into()
}
