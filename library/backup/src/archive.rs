//! An archive: a bucket and its keys. All requests go through here, and none takes forever.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::bucket::{self, Bucket};
use crate::encryption::Encryption;
use crate::error::ObjectError;
use crate::format::{Log, Manifest};
use crate::names::{BaseName, Directory, LogName, Name, Object};
use crate::point::SettingError;

/// A request may take this long, and a second more for so many bytes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(5);
/// A week of a busy cluster is 120 pages, but a bucket that refuses deletes keeps growing.
const LIST_TIMEOUT: Duration = Duration::from_hours(1);

/// The continuous backup of one cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Archive {
    bucket: Arc<dyn Bucket>,
    pub(crate) encryption: Arc<Encryption>,
}

impl Archive {
    /// The archive at `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. It sends no requests yet.
    ///
    /// For S3, the variables `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_CA_BUNDLE`, `AWS_ACCESS_KEY_ID`
    /// and `AWS_SECRET_ACCESS_KEY` are read. Without the last two, the credentials are those of the
    /// pod, the container or the machine.
    ///
    /// # Errors
    ///
    /// If the URL or one of these variables is not valid.
    pub fn open(url: &str, encryption: Encryption) -> Result<Archive, SettingError> {
        Ok(Archive::new(bucket::open(url)?, encryption))
    }

    /// The archive in any bucket.
    pub fn new(bucket: Arc<dyn Bucket>, encryption: Encryption) -> Archive {
        Archive { bucket, encryption: Arc::new(encryption) }
    }

    /// The names and sizes of the objects in one directory, or in all.
    pub(crate) async fn list(
        &self,
        directory: Option<Directory>,
    ) -> io::Result<Vec<(String, u64)>> {
        let directory = directory.map(|directory| directory.to_string());
        within(LIST_TIMEOUT, self.bucket.list(directory.as_deref())).await
    }

    pub(crate) async fn put(&self, name: &str, object: Bytes) -> io::Result<()> {
        let limit =
            REQUEST_TIMEOUT + Duration::from_secs(object.len() as u64 / MIN_BYTES_PER_SECOND);
        within(limit, self.bucket.put(name, object)).await
    }

    pub(crate) async fn delete(&self, name: Name) -> io::Result<()> {
        within(REQUEST_TIMEOUT, self.bucket.delete(&name.to_string())).await
    }

    /// The content of an object, and the id of its key.
    pub(crate) async fn get(&self, name: Name) -> Result<(Bytes, u64), ObjectError> {
        let name = name.to_string();
        self.encryption.open(&name, self.get_sealed(&name).await?)
    }

    /// An object as it is stored.
    pub(crate) async fn get_sealed(&self, name: &str) -> Result<Bytes, ObjectError> {
        within(DOWNLOAD_TIMEOUT, self.bucket.get(name)).await.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ObjectError::Missing,
            io::ErrorKind::FileTooLarge => ObjectError::Damaged,
            _ => error.into(),
        })
    }

    pub(crate) async fn get_log(
        &self,
        directory: Directory,
        log: LogName,
    ) -> Result<Log, ObjectError> {
        Log::decode(&log, self.get(Name(directory, Object::Log(log))).await?.0)
            .ok_or(ObjectError::Damaged)
    }

    pub(crate) async fn get_manifest(
        &self,
        directory: Directory,
        base: BaseName,
    ) -> Result<Manifest, ObjectError> {
        Manifest::decode(&base, self.get(Name(directory, Object::Base(base))).await?.0)
            .ok_or(ObjectError::Damaged)
    }
}

pub(crate) async fn within<T, E: From<io::Error>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let late =
        || io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:.0?}"));
    timeout(limit, request).await.unwrap_or_else(|_| Err(late().into()))
}
