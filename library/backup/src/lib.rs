//! Continuous backup of a replicated state machine, and restore to any moment.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![warn(missing_debug_implementations)]

mod backup;
mod bootstrap;
mod bucket;
mod catalog;
mod clock;
mod encryption;
mod error;
mod format;
#[cfg(all(test, feature = "encryption"))]
mod format_samples;
mod listing;
mod names;
mod point;
mod restore;
mod time_formats;
mod upload;

pub use backup::ContinuousBackup;
pub use bootstrap::BootstrapError;
pub use bucket::{Activity, Bucket, Pending};
pub use catalog::{Branch, Catalog, Gap, Range};
pub use encryption::Encryption;
pub use error::{Candidate, ContinuousBackupError, ObjectError};
pub use names::ReplayRecord;
pub use point::{Moment, Point, SettingError, Target, Timeline, Timestamp};
#[doc(hidden)]
pub use restore::{Observer, Plan};
pub use upload::Settings;
