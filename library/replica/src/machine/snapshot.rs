//! What a state machine writes its snapshots to, and reads them from.

use std::io::{self, Read, Write};

use super::schema::Shape;

/// Where [`StateMachine::save`](crate::StateMachine::save) writes to. A member's is buffered and
/// checksummed.
pub struct SnapshotWriter<'a> {
    out: &'a mut dyn Write,
    feature_level: u8,
    /// The state of that level, if this release has a higher one.
    pub(crate) older: Option<&'a Shape>,
}

impl<'a> SnapshotWriter<'a> {
    /// A writer for a test of your own, as in a cluster at this feature level.
    pub fn new(out: &'a mut dyn Write, feature_level: u8) -> Self {
        SnapshotWriter { out, feature_level, older: None }
    }

    /// The cluster's feature level at the last applied entry. Every release that implements it must
    /// be able to load the snapshot.
    pub fn feature_level(&self) -> u8 {
        self.feature_level
    }
}

impl Write for SnapshotWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Where [`StateMachine::load`](crate::StateMachine::load) reads from. A member's is buffered, and
/// yields only bytes whose checksum is right.
pub struct SnapshotReader<'a> {
    input: &'a mut dyn Read,
    feature_level: u8,
}

impl<'a> SnapshotReader<'a> {
    /// A reader for a test of your own, of a snapshot that was written at this feature level.
    pub fn new(input: &'a mut dyn Read, feature_level: u8) -> Self {
        SnapshotReader { input, feature_level }
    }

    /// The [feature level](SnapshotWriter::feature_level) at which the snapshot was written.
    pub fn feature_level(&self) -> u8 {
        self.feature_level
    }
}

impl Read for SnapshotReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.input.read(out)
    }
}
