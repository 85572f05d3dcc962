//! Keeps etcd and Tenure from starting on each other's data directories.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use tenure_replica::data_dir::names::{CHECKPOINT_DIR, IDENTITY_FILE, LOG_DIR, MEMBER_DIR};
use tenure_runtime::StartError;

use crate::error::ServeError;

/// etcd takes a directory without a `*.wal` file for an empty one: it replaces the log, and serves an empty store under
/// the same cluster id. With such a file that it cannot read, it exits.
const WAL_GUARD: &str = "tenure.wal";
const WAL_GUARD_TEXT: &str = "This directory holds the data of Tenure, which etcd cannot read. This file keeps etcd from \
    starting here and replacing it.\nTo move to etcd, save a snapshot and restore it into another directory.\n";
/// etcd also exits, before it writes anything, if it finds this directory beside `member`.
const PROXY_GUARD: &str = "proxy";

fn failed(op: &'static str, path: PathBuf) -> impl FnOnce(io::Error) -> ServeError {
    move |source| StartError::File { op, path, source }.into()
}

/// Refuses a directory of etcd, which has the same subdirectories with other file names.
pub(crate) fn refuse_etcds(data_dir: &Path) -> Result<(), ServeError> {
    let member = data_dir.join(MEMBER_DIR);
    // An etcd that was started here by mistake may have created an empty database before it exited.
    let is_ours = member.join(IDENTITY_FILE).exists();
    // An error in listing a directory is reported when it is opened next.
    let files = |name| fs::read_dir(member.join(name)).into_iter().flatten().flatten();
    let is_etcds = |path: &PathBuf| {
        let is_log =
            path.extension().is_some_and(|extension| extension == "wal") && !path.ends_with(WAL_GUARD);
        is_log || path.ends_with("snap/db") && !is_ours
    };
    match files(LOG_DIR).chain(files(CHECKPOINT_DIR)).map(|entry| entry.path()).find(is_etcds) {
        Some(path) => Err(ServeError::EtcdData { path }),
        None => Ok(()),
    }
}

/// Whether a directory has nothing in it, except what is left when an operator removes only `member`.
pub(crate) fn is_empty(data_dir: &Path) -> bool {
    data_dir
        .read_dir()
        .into_iter()
        .flatten()
        .all(|entry| entry.is_ok_and(|entry| entry.file_name() == PROXY_GUARD))
}

/// Makes etcd refuse the directory, whose log exists. Durable when it returns.
pub(crate) fn keep_etcd_out(data_dir: &Path) -> Result<(), ServeError> {
    let proxy = data_dir.join(PROXY_GUARD);
    if !proxy.exists() {
        let created = DirBuilder::new().mode(0o700).create(&proxy);
        created.and_then(|()| File::open(data_dir)?.sync_all()).map_err(failed("create", proxy))?;
    }
    let guard = data_dir.join(MEMBER_DIR).join(LOG_DIR).join(WAL_GUARD);
    if guard.exists() {
        return Ok(());
    }
    write_durably(&guard, WAL_GUARD_TEXT).map_err(failed("write", guard))
}

fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    File::open(path.parent().expect("a file is in a directory"))?.sync_all()
}
