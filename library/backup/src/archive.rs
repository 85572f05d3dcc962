//! The `Archive` type: a bucket and its encryption keys. Every request to the bucket is made in
//! this module, with a timeout.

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

/// The timeout of a delete, and the fixed part of the timeout of an upload.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest tolerated upload rate. An upload's timeout grows by one second per this many bytes.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(5);
/// The timeout for listing all pages of a bucket's objects. It is generous: a week of a busy
/// cluster's objects takes 120 pages, and a bucket that rejects deletes keeps growing.
const LIST_TIMEOUT: Duration = Duration::from_hours(1);

/// A handle to the continuous backup of one cluster: its bucket and encryption keys. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct Archive {
    bucket: Arc<dyn Bucket>,
    pub(crate) encryption: Arc<Encryption>,
}

impl Archive {
    /// Opens the archive at `s3://BUCKET/PREFIX` or `file:///DIRECTORY`, without sending any
    /// request.
    ///
    /// For S3, reads the environment variables `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_CA_BUNDLE`,
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. If the last two are not set, the
    /// credentials of the pod, the container or the machine are used.
    ///
    /// # Errors
    ///
    /// Fails if the URL or one of these variables is invalid.
    pub fn open(url: &str, encryption: Encryption) -> Result<Archive, SettingError> {
        Ok(Archive::new(bucket::open(url)?, encryption))
    }

    /// Creates an archive on any implementation of [`Bucket`].
    pub fn new(bucket: Arc<dyn Bucket>, encryption: Encryption) -> Archive {
        Archive { bucket, encryption: Arc::new(encryption) }
    }

    /// Lists the names and sizes of the objects in `directory`, or in the whole bucket if
    /// `directory` is `None`.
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

    /// Downloads, verifies and decrypts an object. Returns its content and the id of the key that
    /// encrypted it.
    pub(crate) async fn get(&self, name: Name) -> Result<(Bytes, u64), ObjectError> {
        let name = name.to_string();
        self.encryption.open(&name, self.get_sealed(&name).await?)
    }

    /// Downloads an object as it is stored, without verifying or decrypting it.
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

/// Awaits `request`, or fails with `TimedOut` after `limit`.
pub(crate) async fn within<T, E: From<io::Error>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let late =
        || io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:.0?}"));
    timeout(limit, request).await.unwrap_or_else(|_| Err(late().into()))
}
