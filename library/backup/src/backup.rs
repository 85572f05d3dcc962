//! The `ContinuousBackup` type: a bucket and its encryption keys. Every request to the bucket is
//! made in this module, with a timeout.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_runtime::unstable::Manifest;

use crate::bucket::{self, Activity, Bucket, within};
use crate::encryption::Encryption;
use crate::error::ObjectError;
use crate::format::Log;
use crate::names::{BaseName, Directory, LogName, Name, Object};
use crate::point::SettingError;

/// The rate at which the buffers of the kernel and of proxies are assumed to drain. They can take
/// in megabytes of an upload at once, whose further progress the sender cannot see.
const DRAIN_BYTES_PER_SECOND: u64 = 16 << 10;
const MAX_DRAIN_TIME: Duration = Duration::from_mins(4);
/// The timeout for listing all pages of a bucket's objects. It is generous: a week of a busy
/// cluster's objects takes 120 pages, and a bucket that rejects deletes keeps growing.
const LIST_TIMEOUT: Duration = Duration::from_hours(1);

/// A handle to the continuous backup of one cluster: its bucket and encryption keys. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct ContinuousBackup {
    bucket: Arc<dyn Bucket>,
    pub(crate) encryption: Arc<Encryption>,
}

impl ContinuousBackup {
    /// Opens the backup at `s3://BUCKET/PREFIX` or `file:///DIRECTORY`, without sending any
    /// request.
    ///
    /// For S3, the endpoint, the region, the credentials, the proxy and the CAs come from the same
    /// environment variables and files as for the AWS CLI.
    ///
    /// # Errors
    ///
    /// Fails if the URL or one of these settings is invalid.
    pub fn open(url: &str, encryption: Encryption) -> Result<ContinuousBackup, SettingError> {
        Ok(ContinuousBackup::new(bucket::open(url)?, encryption))
    }

    /// Creates a backup on any implementation of [`Bucket`].
    pub fn new(bucket: Arc<dyn Bucket>, encryption: Encryption) -> ContinuousBackup {
        ContinuousBackup { bucket, encryption: Arc::new(encryption) }
    }

    /// Lists the names and sizes of the objects in `directory`, or in the whole bucket if
    /// `directory` is `None`.
    pub(crate) async fn list(
        &self,
        directory: Option<Directory>,
    ) -> io::Result<Vec<(String, u64)>> {
        let directory = directory.map(|directory| directory.to_string());
        let activity = Activity::default();
        let request = self.bucket.list(directory.as_deref(), &activity);
        within(LIST_TIMEOUT, activity.watch(self.bucket.stall_timeout(), request)).await
    }

    pub(crate) async fn check_exists(&self) -> io::Result<()> {
        within(self.bucket.stall_timeout(), self.bucket.check_exists()).await
    }

    pub(crate) async fn put(&self, name: &str, object: Bytes) -> io::Result<()> {
        let drain_time = Duration::from_secs(object.len() as u64 / DRAIN_BYTES_PER_SECOND);
        let limit = self.bucket.stall_timeout() + drain_time.min(MAX_DRAIN_TIME);
        let activity = Activity::default();
        activity.watch(limit, self.bucket.put(name, object, &activity)).await
    }

    pub(crate) async fn delete(&self, name: Name) -> io::Result<()> {
        within(self.bucket.stall_timeout(), self.bucket.delete(&name.to_string())).await
    }

    /// Downloads, verifies and decrypts an object. Returns its content and the id of the key that
    /// encrypted it.
    pub(crate) async fn get(&self, name: Name) -> Result<(Bytes, u64), ObjectError> {
        let name = name.to_string();
        self.encryption.open(&name, self.get_sealed(&name).await?)
    }

    /// Downloads an object as it is stored, without verifying or decrypting it.
    pub(crate) async fn get_sealed(&self, name: &str) -> Result<Bytes, ObjectError> {
        let activity = Activity::default();
        let request = self.bucket.get(name, &activity);
        let result = activity.watch(self.bucket.stall_timeout(), request).await;
        result.map_err(|error| match error.kind() {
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
        Manifest::decode(&self.get(Name(directory, Object::Base(base))).await?.0)
            .filter(|manifest| manifest.snapshot.last_included.index.0 == base.index)
            .ok_or(ObjectError::Damaged)
    }
}
