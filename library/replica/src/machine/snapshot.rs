//! The writer and the reader through which a state machine saves and loads its snapshots.

use std::fmt;
use std::io::{self, Read, Write};

use tenure_codec::Shape;

/// A function that writes a snapshot from a database's read transaction: see
/// [`Database::view`](crate::Database::view).
pub type View = Box<dyn FnOnce(&mut SnapshotWriter<'_>) -> io::Result<()> + Send>;

/// The writer that [`StateMachine::save`](crate::StateMachine::save) writes a snapshot to. In a
/// running member, the output is buffered and checksummed.
pub struct SnapshotWriter<'a> {
    out: &'a mut dyn Write,
    feature_level: u8,
    /// The structure of the state type at the cluster's feature level, if this release has a higher
    /// level. Fields that it lacks must be omitted from the snapshot.
    pub(crate) older: Option<&'a Shape>,
}

impl<'a> SnapshotWriter<'a> {
    /// Creates a writer for testing a state machine, as in a cluster at the given feature level.
    pub fn new(out: &'a mut dyn Write, feature_level: u8) -> Self {
        SnapshotWriter { out, feature_level, older: None }
    }

    /// The cluster's feature level at the last applied entry. Every release that supports this
    /// level must be able to load the snapshot.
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

/// The reader that [`StateMachine::load`](crate::StateMachine::load) reads a snapshot from. In a
/// running member, the input is buffered, and its checksums are verified before it is returned.
pub struct SnapshotReader<'a> {
    input: &'a mut dyn Read,
    feature_level: u8,
}

impl<'a> SnapshotReader<'a> {
    /// Creates a reader for testing a state machine, over a snapshot that was written at the given
    /// feature level.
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

impl fmt::Debug for SnapshotWriter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("SnapshotWriter");
        fields.field("feature_level", &self.feature_level).finish_non_exhaustive()
    }
}

impl fmt::Debug for SnapshotReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("SnapshotReader");
        fields.field("feature_level", &self.feature_level).finish_non_exhaustive()
    }
}
