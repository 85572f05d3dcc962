//! The log worker, which runs the jobs of the write-ahead log in order.
//!
//! [`LogWorker::begin`] runs a job up to its fsync, and [`LogWorker::finish`] does the fsync. The
//! server calls both on a dedicated thread. The simulator lets time pass between the two calls, and
//! may inject a power failure there.
//!
//! If the log has no space for its next segment, the job does not fail. It waits for space, and all
//! later jobs wait too, as they would for a slow disk. Only a compaction may overtake the waiting
//! job, because it may free the space. That is safe because a compaction affects only entries that
//! are durable and applied, which no waiting write can truncate.

use std::collections::VecDeque;

use tenure_disk::{Disk, ForkedDisk};
use tenure_raft::{Entry, EntryId};
use tenure_wal::{MAX_BATCH_BYTES, Position, Wal, WalError};

use crate::log::job::{LogDone, LogJob};
use crate::log::record::{from_record, position, to_record};

/// The maximum size of one append to the WAL, in bytes. A single entry may be larger.
///
/// A lagging follower's entries are read in chunks of about this size, and the data of each append
/// is read as a whole. Much larger appends would each be read many times.
const MAX_APPEND_BYTES: usize = 1 << 20;
/// An upper bound on the bytes that the WAL's format adds to each entry.
const RECORD_OVERHEAD_BYTES: usize = 64;
const _: () = assert!((MAX_APPEND_BYTES as u64) < MAX_BATCH_BYTES);

/// The worker that owns the write-ahead log, and runs [`LogJob`]s on it.
pub struct LogWorker<D: Disk> {
    wal: Wal<D>,
    /// The job, or its unwritten remainder, that waits for disk space.
    waiting: Option<LogJob>,
    /// The last entry to discard in a compaction that was postponed for lack of space. A later
    /// compaction supersedes it.
    pending_compaction: Option<EntryId>,
}

/// A job that [`LogWorker::begin`] has started. Pass it to [`LogWorker::finish`] to get its result.
#[derive(Clone, Debug)]
#[must_use]
pub struct StartedJob {
    done: LogDone,
    needs_sync: bool,
}

impl<D: ForkedDisk> LogWorker<D> {
    /// Returns a copy of the worker that uses `disk`, which must be a copy of the worker's disk
    /// with all its files.
    #[must_use]
    pub fn fork_onto(&self, disk: D) -> LogWorker<D> {
        let LogWorker { wal, waiting, pending_compaction } = self;
        LogWorker {
            wal: wal.fork_onto(disk),
            waiting: waiting.clone(),
            pending_compaction: *pending_compaction,
        }
    }
}

impl<D: Disk> LogWorker<D> {
    /// Creates the worker for an open log.
    pub fn new(wal: Wal<D>) -> LogWorker<D> {
        LogWorker { wal, waiting: None, pending_compaction: None }
    }

    /// Runs a job up to its fsync, which is left to [`finish`](Self::finish).
    ///
    /// Returns `None` if the disk has no space. The job then waits, and only a [`LogJob::Compact`]
    /// may be begun until [`retry`](Self::retry) succeeds.
    ///
    /// # Errors
    ///
    /// Every error is fatal: the member must stop.
    pub fn begin(&mut self, job: LogJob) -> Result<Option<StartedJob>, WalError> {
        let is_compaction = matches!(job, LogJob::Compact { .. });
        assert!(self.waiting.is_none() || is_compaction, "jobs of the log are done in order");
        self.try_pending_compaction()?;
        match self.try_begin(job)? {
            Ok(begun) => Ok(Some(begun)),
            Err(rest) => {
                self.waiting = Some(rest);
                Ok(None)
            }
        }
    }

    /// Removes and returns the next job in `jobs` that may begin now. While a job waits for space,
    /// only a compaction qualifies.
    pub fn pick(&self, jobs: &mut VecDeque<LogJob>) -> Option<LogJob> {
        if self.waiting.is_none() {
            return jobs.pop_front();
        }
        let compaction = jobs.iter().position(|job| matches!(job, LogJob::Compact { .. }));
        compaction.and_then(|place| jobs.remove(place))
    }

    /// Whether a job waits for space.
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Retries the job that waits for space, like [`begin`](Self::begin). Returns `None` if no job
    /// waits, or there is still no space.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation of the log fails, or has failed before. The error is fatal.
    pub fn retry(&mut self) -> Result<Option<StartedJob>, WalError> {
        match self.waiting.take() {
            Some(job) => self.begin(job),
            None => Ok(None),
        }
    }

    /// Tries to begin a job. If the disk has no space, the inner `Err` is the remainder of the job.
    fn try_begin(&mut self, job: LogJob) -> Result<Result<StartedJob, LogJob>, WalError> {
        let begun = |done, needs_sync| Ok(Ok(StartedJob { done, needs_sync }));
        match job {
            LogJob::Write { hard_state, entries, commit_index, token } => {
                self.wal.advance_commit_index(commit_index.0);
                let written = hard_state.map(|state| tenure_wal::HardState {
                    current_term: state.current_term.0,
                    voted_for: state.voted_for.map(|id| id.0),
                });
                // An empty write needs no fsync: all earlier writes are already durable.
                let needs_sync = written.is_some() || !entries.is_empty();
                if needs_sync && let Some(appended) = self.append(written, &entries)? {
                    // The hard state is written with the first chunk, so it is repeated only if no
                    // chunk was written.
                    let hard_state = if appended.is_nothing { hard_state } else { None };
                    let entries = entries[appended.entries..].to_vec();
                    return Ok(Err(LogJob::Write { hard_state, entries, commit_index, token }));
                }
                begun(LogDone::Written(token), needs_sync)
            }
            LogJob::StoreCommitIndex(index) => {
                self.wal.advance_commit_index(index.0);
                match self.wal.append_empty() {
                    Ok(()) => begun(LogDone::CommitIndexStored, true),
                    Err(WalError::NoSpace { .. }) => begun(LogDone::CommitIndexStored, false),
                    Err(error) => Err(error),
                }
            }
            LogJob::Read { to, first, last, max_bytes } => {
                let entries = self.read(first.0, last.0, max_bytes)?;
                begun(LogDone::Read { to, entries }, false)
            }
            LogJob::Compact { through } => {
                self.pending_compaction = Some(through);
                self.try_pending_compaction()?;
                begun(LogDone::Compacted, false)
            }
            LogJob::Reset { start } => match self.wal.reset(position(start)) {
                Ok(()) => {
                    self.pending_compaction = None;
                    begun(LogDone::Reset { start }, false)
                }
                Err(WalError::NoSpace { .. }) => Ok(Err(LogJob::Reset { start })),
                Err(error) => Err(error),
            },
            LogJob::GiveUpSpares => {
                self.wal.release_spares()?;
                begun(LogDone::GaveUpSpares, false)
            }
        }
    }

    fn try_pending_compaction(&mut self) -> Result<(), WalError> {
        if let Some(through) = self.pending_compaction {
            match self.wal.compact(position(through)) {
                Ok(()) => self.pending_compaction = None,
                Err(WalError::NoSpace { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Syncs the log if the begun job has written to it, and returns the job's result. Fails if the
    /// sync fails, which is fatal.
    pub fn finish(&mut self, begun: StartedJob) -> Result<LogDone, WalError> {
        if begun.needs_sync {
            self.wal.sync()?;
        }
        Ok(begun.done)
    }

    /// Runs a job to completion. Returns `None` if it has to wait for disk space.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation of the log fails, or has failed before. The error is fatal.
    pub fn run(&mut self, job: LogJob) -> Result<Option<LogDone>, WalError> {
        let begun = self.begin(job)?;
        begun.map(|begun| self.finish(begun)).transpose()
    }

    /// Prepares up to `max_bytes` more of the log's next segment. Call it when the worker is idle.
    /// Returns whether there is nothing more to prepare for now.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation of the log fails, or has failed before. The error is fatal.
    pub fn prepare(&mut self, max_bytes: u64) -> Result<bool, WalError> {
        self.wal.prepare(max_bytes)
    }

    /// Whether the last attempt to allocate the next segment failed for lack of space. The caller
    /// reports changes of this value with [`LogDone::Space`].
    pub fn lacks_space(&self) -> bool {
        self.is_waiting() || self.wal.lacks_space()
    }

    /// Makes [`prepare`](Self::prepare) try again after a lack of space.
    pub fn try_again(&mut self) {
        self.wal.try_again();
    }

    /// Closes the log cleanly.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation of the log fails, or has failed before. The error is fatal.
    pub fn close(self) -> Result<(), WalError> {
        self.wal.close()
    }

    /// The underlying write-ahead log, for inspection.
    pub fn wal(&self) -> &Wal<D> {
        &self.wal
    }

    /// Appends the hard state and the entries in chunks, because a batch may be too large for one
    /// append. Returns `None` if everything was appended, or the progress so far if the disk is
    /// full.
    ///
    /// The chunks need not be written atomically: any prefix of unacknowledged entries is a valid
    /// log.
    fn append(
        &mut self,
        mut hard_state: Option<tenure_wal::HardState>,
        entries: &[Entry],
    ) -> Result<Option<Appended>, WalError> {
        let mut appended = Appended { is_nothing: true, entries: 0 };
        loop {
            let rest = &entries[appended.entries..];
            let chunk = &rest[..fitting(rest)];
            let records: Vec<_> = chunk.iter().map(to_record).collect();
            match self.wal.append(hard_state, &records) {
                Ok(()) => hard_state = None,
                Err(WalError::NoSpace { .. }) => return Ok(Some(appended)),
                Err(error) => return Err(error),
            }
            appended = Appended { is_nothing: false, entries: appended.entries + chunk.len() };
            if appended.entries == entries.len() {
                return Ok(None);
            }
        }
    }

    fn read(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Entry>, WalError> {
        let Position { index: last_index, .. } = self.wal.last();
        // The requested entries may have been compacted or truncated since.
        if first < self.wal.first_index() || first > last_index {
            return Ok(Vec::new());
        }
        let records = self.wal.read(first, last.min(last_index), max_bytes)?;
        let entries = records.into_iter().map(from_record).collect::<Result<Vec<_>, _>>();
        Ok(entries.expect("what this log keeps was written by to_record"))
    }
}

/// The progress of a write that ran out of disk space.
struct Appended {
    is_nothing: bool,
    entries: usize,
}

/// Returns the number of leading entries that fit into one append: at least one, unless `entries`
/// is empty.
fn fitting(entries: &[Entry]) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.size_bytes() + RECORD_OVERHEAD_BYTES;
        bytes <= MAX_APPEND_BYTES
    };
    entries.iter().take_while(fits).count().max(1).min(entries.len())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tenure_disk::MemoryDisk;
    use tenure_raft::{ClusterTime, EntryId, HardState, Index, Payload, Term, WriteToken};

    use super::*;

    fn entry(index: u64, command: &Bytes) -> Entry {
        Entry {
            id: EntryId::new(Index(index), Term(1)),
            time: ClusterTime(0),
            payload: Payload::Command(command.clone()),
        }
    }

    #[test]
    fn oversized_write_is_split_into_chunks() {
        let disk = MemoryDisk::new();
        let open = || Wal::open(disk.clone(), tenure_wal::Options::default()).unwrap();
        let mut worker = LogWorker::new(open().0);
        let command = Bytes::from(vec![7; 15 << 20]);
        let entries: Vec<Entry> = (1..=5).map(|index| entry(index, &command)).collect();
        assert!(
            entries.iter().map(|entry| entry.size_bytes() as u64).sum::<u64>() > MAX_BATCH_BYTES
        );
        let hard_state = Some(HardState { current_term: Term(1), voted_for: None });
        let token = WriteToken { attempt: 1, last: entries[4].id };
        let done = worker
            .run(LogJob::Write { hard_state, entries, commit_index: Index(0), token })
            .unwrap();
        assert_eq!(done, Some(LogDone::Written(token)));
        drop(worker);
        let (_, recovered) = open();
        assert_eq!(recovered.hard_state.map(|state| state.current_term), Some(1));
        let places: Vec<(u64, usize)> =
            recovered.entries.iter().map(|record| (record.index, record.data.len())).collect();
        assert_eq!(places, (1..=5).map(|index| (index, 15 << 20)).collect::<Vec<_>>());
    }

    const SMALL: tenure_wal::Options = tenure_wal::Options {
        first_segment_bytes: 8192,
        segment_bytes: 8192,
        max_spares: 1,
        salt: 0,
    };

    fn write(attempt: u64, entries: Vec<Entry>) -> LogJob {
        let hard_state =
            (attempt == 1).then_some(HardState { current_term: Term(1), voted_for: None });
        let token = WriteToken { attempt, last: entries.last().expect("there is one").id };
        LogJob::Write { hard_state, entries, commit_index: Index(0), token }
    }

    #[test]
    fn a_write_without_space_waits_until_a_later_compaction_frees_some() {
        let disk = MemoryDisk::new();
        let mut worker = LogWorker::new(Wal::open(disk.clone(), SMALL).unwrap().0);
        let command = Bytes::from(vec![7; 1500]);
        for index in 1..=4 {
            assert!(worker.run(write(index, vec![entry(index, &command)])).unwrap().is_some());
        }
        disk.set_capacity_bytes(Some(2 * SMALL.segment_bytes));
        assert!(worker.prepare(u64::MAX).unwrap());
        assert!(worker.lacks_space());
        // Two segments hold two entries each. There is no space for the fifth entry.
        assert_eq!(
            worker.run(write(5, vec![entry(5, &command), entry(6, &command)])).unwrap(),
            None
        );
        assert!(worker.is_waiting());
        assert!(worker.retry().unwrap().is_none(), "nothing has changed");
        let through = EntryId::new(Index(4), Term(1));
        assert_eq!(worker.run(LogJob::Compact { through }).unwrap(), Some(LogDone::Compacted));
        let begun = worker.retry().unwrap().expect("there is space now");
        let LogDone::Written(token) = worker.finish(begun).unwrap() else {
            panic!("it was a write")
        };
        assert_eq!((token.attempt, worker.is_waiting()), (5, false));
        drop(worker);
        let (_, recovered) = Wal::open(disk, SMALL).unwrap();
        assert_eq!(recovered.entries.iter().map(|record| record.index).collect::<Vec<_>>(), [5, 6]);
    }

    #[test]
    fn retry_after_a_full_disk_does_not_rewrite_entries() {
        let disk = MemoryDisk::new();
        let options =
            tenure_wal::Options { first_segment_bytes: 3 << 20, segment_bytes: 3 << 20, ..SMALL };
        let mut worker = LogWorker::new(Wal::open(disk.clone(), options).unwrap().0);
        disk.set_capacity_bytes(Some(options.segment_bytes));
        let command = Bytes::from(vec![7; 900 << 10]);
        let entries: Vec<Entry> = (1..=6).map(|index| entry(index, &command)).collect();
        assert_eq!(worker.run(write(1, entries)).unwrap(), None);
        let written_bytes = worker.wal().appended_bytes();
        assert_eq!(worker.wal().last().index, 3, "what found space is there");
        disk.set_capacity_bytes(None);
        let begun = worker.retry().unwrap().expect("there is space now");
        assert!(matches!(worker.finish(begun), Ok(LogDone::Written(_))));
        assert_eq!(worker.wal().last().index, 6);
        assert!(worker.wal().appended_bytes() < 2 * written_bytes + (1 << 10));
    }

    #[test]
    fn a_chunk_for_a_follower_costs_about_its_own_size_to_read() {
        let disk = MemoryDisk::new();
        let mut worker =
            LogWorker::new(Wal::open(disk.clone(), tenure_wal::Options::default()).unwrap().0);
        let command = Bytes::from(vec![7; 100 << 10]);
        let entries: Vec<Entry> = (1..=200).map(|index| entry(index, &command)).collect();
        assert!(worker.run(write(1, entries)).unwrap().is_some());
        let before = disk.read_bytes();
        let to = tenure_raft::NodeId::new(2).unwrap();
        let read = LogJob::Read { to, first: Index(101), last: Index(200), max_bytes: 1 << 20 };
        let Some(LogDone::Read { entries, .. }) = worker.run(read).unwrap() else {
            panic!("it was a read")
        };
        assert_eq!(entries.len(), 10);
        let bytes = disk.read_bytes() - before;
        assert!(bytes <= 3 << 20, "{bytes} bytes are read for one megabyte");
    }

    #[test]
    fn batch_takes_at_least_one_entry_however_large() {
        let small = entry(1, &Bytes::from_static(b"x"));
        let large = entry(2, &Bytes::from(vec![7; MAX_APPEND_BYTES]));
        assert_eq!(fitting(&[]), 0);
        assert_eq!(fitting(&[large.clone(), small.clone()]), 1);
        assert_eq!(fitting(&[small.clone(), large]), 1);
        assert_eq!(fitting(&[small.clone(), small]), 2);
    }
}
