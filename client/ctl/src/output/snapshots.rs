//! The output of `snapshot status`, which matches etcdutl's.

use super::{EndpointFormat, EndpointPrinter, fields, json, simple, table};
use crate::Failure;
use crate::options::Options;
use crate::output::reports::SnapshotStatus;

/// A formatter for the summary of a snapshot. It supports the same formats as `EndpointPrinter`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotPrinter(EndpointFormat);

const HEADER: [&str; 5] = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];

impl SnapshotPrinter {
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        Ok(Self(EndpointPrinter::new(options)?.format))
    }

    pub(crate) fn status(self, status: &SnapshotStatus) -> Vec<u8> {
        match self.0 {
            EndpointFormat::Simple => simple::rows(&[row(status)]),
            EndpointFormat::Json => json::line(&json::snapshot(status)),
            EndpointFormat::Fields => fields::snapshot(status),
            EndpointFormat::Table => table::render(&HEADER, &[row(status)]),
        }
    }
}

fn row(status: &SnapshotStatus) -> [String; 5] {
    let SnapshotStatus { hash, revision, keys, size_bytes, version } = status;
    let size = table::size(i64::try_from(*size_bytes).unwrap_or(i64::MAX));
    [format!("{hash:x}"), revision.to_string(), keys.to_string(), size, version.clone()]
}
