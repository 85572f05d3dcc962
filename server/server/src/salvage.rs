//! Saves the readable part of a stopped member's state as a snapshot.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tenure_kv::{Kv, Salvaged};
use tenure_migrate::Layout;
use tenure_runtime::unstable::inherit::{Stopped, read_stopped};
use tenure_runtime::{Options, StartError};

use crate::error::ServeError;
use crate::flag_names::FLAG_NAMES;

/// Writes a snapshot of a stopped member to the new file `output`. The snapshot has the state after
/// the member's whole log, without the values that cannot be read.
///
/// # Errors
///
/// Fails if `data_dir` is not a readable Tenure data directory, or if `output` exists or cannot be
/// written.
pub fn salvage(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    output: &Path,
) -> Result<Salvaged, ServeError> {
    let failed = |op, path: &Path, source| StartError::File { op, path: path.to_owned(), source };
    let layout = Layout::new(data_dir, wal_dir);
    layout.check_access()?;
    if !layout.belongs_to_tenure() {
        return Err(failed(
            "read",
            data_dir,
            io::Error::other("it is not a data directory of Tenure"),
        )
        .into());
    }
    let options = Options::new("salvage", data_dir, "")
        .log_dir(wal_dir.map(Path::to_owned))
        .option_names(&FLAG_NAMES);
    let Stopped { state, last, .. } = read_stopped(&options, Kv::default().salvaging().into())?;
    let salvaged = state.machine::<Kv>().salvaged();
    let file = File::options().write(true).create_new(true).mode(0o600).open(output);
    let mut out = BufWriter::new(file.map_err(|source| failed("create", output, source))?);
    let written = tenure_etcd::write_snapshot(&salvaged.state, last.term.0, &mut out);
    if let Err(source) = written.and_then(|()| out.flush()).and_then(|()| out.get_ref().sync_all())
    {
        let _ = fs::remove_file(output);
        return Err(failed("write", output, source).into());
    }
    Ok(salvaged)
}
