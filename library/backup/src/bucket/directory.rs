//! A bucket that stores its objects in a directory, for example on a network file system.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::{Activity, Bucket, Pending, check_size};

/// The maximum number of concurrent file operations. A hung file system blocks every thread that
/// calls it, and must not exhaust tokio's blocking pool.
const MAX_THREADS: usize = 8;
/// The amount of a file that is written and synced between two reports of progress.
const WRITE_CHUNK_BYTES: usize = 1 << 20;
/// The amount of a file that is read between two reports of progress.
const READ_CHUNK_BYTES: u64 = 128 << 10;

#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Directory {
        Directory { root, threads: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Pending<'_, T> {
        let path = self.root.join(name);
        Box::pin(async move {
            let permit = self.threads.clone().acquire_owned().await.map_err(io::Error::other)?;
            let work = move || {
                let _permit = permit;
                work(&path).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
                })
            };
            tokio::task::spawn_blocking(work).await?
        })
    }
}

impl Bucket for Directory {
    fn put<'a>(&'a self, name: &'a str, object: Bytes, activity: &'a Activity) -> Pending<'a, ()> {
        let activity = activity.clone();
        self.run(name, move |path| {
            let directory = path.parent().expect("a name has a slash");
            let temporary = path.with_extension("tmp");
            if !directory.exists() {
                DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
                File::open(directory.join(".."))?.sync_all()?;
            }
            // Do not truncate: an earlier attempt that timed out may still be writing the same
            // bytes to this file, and may rename it to its final name.
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(&temporary)?;
            if let Err(error) = write_synced(&mut file, &object, &activity) {
                let _ = fs::remove_file(&temporary);
                return Err(error);
            }
            fs::rename(&temporary, path)?;
            File::open(directory)?.sync_all()
        })
    }

    fn check_exists(&self) -> Pending<'_, ()> {
        self.run("", |root| fs::read_dir(root).map(drop))
    }

    fn get<'a>(&'a self, name: &'a str, activity: &'a Activity) -> Pending<'a, Bytes> {
        let activity = activity.clone();
        self.run(name, move |path| {
            let file = File::open(path)?;
            let size = file.metadata()?.len();
            check_size(size)?;
            let mut object = Vec::with_capacity(size as usize);
            let mut file = file.take(size);
            while file.by_ref().take(READ_CHUNK_BYTES).read_to_end(&mut object)? > 0 {
                activity.record();
            }
            Ok(object.into())
        })
    }

    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        activity: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>> {
        let only = directory.map(str::to_owned);
        let activity = activity.clone();
        self.run("", move |root| {
            let mut directories = Vec::from_iter(only);
            let mut objects = Vec::new();
            if directories.is_empty() {
                for entry in unless_missing(fs::read_dir(root))?.into_iter().flatten() {
                    directories.extend(entry?.file_name().into_string().ok().filter(|name| {
                        name.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
                    }));
                }
            }
            for directory in directories {
                let files = list_files(&root.join(&directory), &activity)?.into_iter();
                objects.extend(
                    files.map(|(name, bytes)| (format!("{directory}/{}", name.display()), bytes)),
                );
            }
            Ok(objects)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.run(name, |path| unless_missing(fs::remove_file(path)).map(drop))
    }
}

fn write_synced(file: &mut File, object: &[u8], activity: &Activity) -> io::Result<()> {
    for chunk in object.chunks(WRITE_CHUNK_BYTES) {
        file.write_all(chunk)?;
        file.sync_all()?;
        activity.record();
    }
    Ok(())
}

/// Returns the names and sizes of the files in a directory.
///
/// A scan may miss a file that is created while it runs and still see a later file, which would
/// look like a gap in the backup. A second scan therefore adds the files that are no newer than the
/// newest file of the first scan.
fn list_files(directory: &Path, activity: &Activity) -> io::Result<BTreeMap<OsString, u64>> {
    let mut files = BTreeMap::new();
    let mut newest = None;
    for is_first_scan in [true, false] {
        for entry in unless_missing(fs::read_dir(directory))?.into_iter().flatten() {
            let entry = entry?;
            activity.record();
            if files.contains_key(&entry.file_name()) {
                continue;
            }
            let Some(metadata) = unless_missing(entry.metadata())? else { continue };
            let modified = metadata.modified().ok();
            if is_first_scan || modified <= newest {
                newest = newest.max(modified);
                files.insert(entry.file_name(), metadata.len());
            }
        }
    }
    Ok(files)
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
