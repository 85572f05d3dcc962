//! Buffered sequential reading of a segment, to avoid a system call for each record.

use std::io;

use tenure_disk::{DiskFile, read_exact_at};

/// The size of each read from the file, unless a record is larger or the file ends earlier.
const WINDOW_BYTES: u64 = 1 << 20;

/// A buffered reader that keeps a sliding window of a segment in memory.
pub(crate) struct SegmentReader<'a, F> {
    file: &'a F,
    len_bytes: u64,
    start: u64,
    window: Vec<u8>,
}

impl<'a, F: DiskFile> SegmentReader<'a, F> {
    pub(crate) fn new(file: &'a F, len_bytes: u64) -> Self {
        Self { file, len_bytes, start: 0, window: Vec::new() }
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// Returns the `count` bytes at `offset`, or `None` if they extend beyond the end of the file.
    pub(crate) fn bytes(&mut self, offset: u64, count: usize) -> io::Result<Option<&[u8]>> {
        let Some(end) = offset.checked_add(count as u64).filter(|end| *end <= self.len_bytes)
        else {
            return Ok(None);
        };
        if offset < self.start || end > self.start + self.window.len() as u64 {
            let size = WINDOW_BYTES.max(count as u64).min(self.len_bytes - offset);
            // If the read fails part-way, the window must not show data from its old offset.
            self.window.clear();
            self.window.resize(size as usize, 0);
            self.start = offset;
            read_exact_at(self.file, offset, &mut self.window)?;
        }
        let from = (offset - self.start) as usize;
        Ok(Some(&self.window[from..from + count]))
    }
}
