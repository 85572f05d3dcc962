//! The `Bucket` trait, which abstracts object storage, and its implementations.

mod activity;
mod directory;
#[cfg(test)]
pub(crate) mod memory;
#[cfg(feature = "s3")]
mod s3;

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use self::activity::Activity;
pub(crate) use self::activity::within;
use crate::point::SettingError;

/// The maximum size of an object. No larger object is uploaded, so a larger one is rejected as
/// damaged.
const MAX_OBJECT_BYTES: u64 = 128 << 20;

/// The future of a request to a bucket.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// An object store, such as an S3 bucket. Object names consist of letters, digits, hyphens and one
/// slash.
///
/// Few guarantees are required. A failed or dropped request may still take effect at any later
/// time. An object may be listed late, or while it is incomplete. The caller applies timeouts and
/// retries. A transfer may be slow, as long as it [records](Activity::record) its progress.
pub trait Bucket: Debug + Send + Sync + 'static {
    /// Stores an object. If a name is stored more than once, the content is always the same.
    fn put<'a>(&'a self, name: &'a str, object: Bytes, activity: &'a Activity) -> Pending<'a, ()>;

    /// Reads an object. Fails with [`NotFound`](io::ErrorKind::NotFound) if the object does not
    /// exist.
    fn get<'a>(&'a self, name: &'a str, activity: &'a Activity) -> Pending<'a, Bytes>;

    /// Lists the names and sizes in bytes of the objects, in any order. If `directory` is given,
    /// lists only the objects whose names begin with `directory` and a slash. Fails rather than
    /// return only the first pages of a listing.
    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        activity: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>>;

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()>;

    /// Fails if the store may be missing although [`list`](Self::list) succeeds, as with a file
    /// system that is not mounted. By default it succeeds.
    fn check_exists(&self) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The time without progress after which a request is dropped. The default is a minute, as in
    /// the AWS CLI. A large upload gets up to four minutes more, for the buffers on its way.
    fn stall_timeout(&self) -> Duration {
        Duration::from_mins(1)
    }
}

/// Opens the bucket at a URL, without sending any request.
pub(crate) fn open(url: &str) -> Result<Arc<dyn Bucket>, SettingError> {
    match url.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => {
            Ok(Arc::new(directory::Directory::new(path.into())))
        }
        #[cfg(feature = "s3")]
        Some(("s3", location)) => Ok(Arc::new(s3::S3::new(location)?)),
        #[cfg(not(feature = "s3"))]
        Some(("s3", _)) => {
            Err(SettingError::new("this program was built without the Cargo feature `s3`"))
        }
        _ => Err(SettingError::new("the URL must be s3://BUCKET/PREFIX or file:///DIRECTORY")),
    }
}

fn check_size(bytes: u64) -> io::Result<()> {
    if bytes <= MAX_OBJECT_BYTES { Ok(()) } else { Err(io::ErrorKind::FileTooLarge.into()) }
}
