//! Whether the result of an exactly-once write is that of its first attempt or of a retry.

/// The way in which an exactly-once write has got its final result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Execution {
    /// This attempt has executed the write.
    First,
    /// An earlier attempt has executed the write, and this one repeats its result.
    Replay,
}
