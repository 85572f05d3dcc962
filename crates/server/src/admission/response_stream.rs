//! What is sent in pieces, as fast as its client reads them: each is made while the one before it is being sent.
//!
//! Until a client has read its answer, the rest of it keeps a part of the state as it was. That costs nothing while the state has
//! it, too. What the state has dropped since counts as memory of the client. A client that reads nothing for a while is given up.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::ApiError;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::admission::blocking_pool::{Heavy, Turn};
use crate::admission::memory_budget::Taken;

/// A client that reads nothing for this long is given up.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often an answer that is not read is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// Something that is made in pieces.
pub(crate) trait Source: Send + 'static {
    type Piece: Send + 'static;

    /// The next piece; none at the end.
    fn next_piece(&mut self) -> Option<Self::Piece>;

    /// The approximate size of the rest.
    fn left_bytes(&self) -> usize;
}

/// The pieces as they come. They end with an error if the client is given up.
pub(crate) type Paced<P> = mpsc::Receiver<Result<P, Status>>;

/// Makes the pieces for the client that is served. With a permit to send a large answer they are made by the threads for heavy
/// reads.
pub(crate) fn send<S: Source>(
    source: S,
    heavy: &Arc<Heavy>,
    turn: Option<Turn>,
    stall_timeout: Duration,
) -> Paced<S::Piece> {
    // One piece, and the reason for an early end.
    let (sender, pieces) = mpsc::channel(2);
    let taken = Taken::nothing_for_served();
    let kept = Kept { taken, bytes: 0, dropped_before: heavy.dropped_bytes() };
    let rest = Rest { source, turn, kept };
    tokio::spawn(deliver(rest, heavy.clone(), sender, stall_timeout));
    pieces
}

/// What is still to be sent.
struct Rest<S> {
    source: S,
    turn: Option<Turn>,
    kept: Kept,
}

/// The memory that is needed for this answer alone.
struct Kept {
    /// None if the member itself asks.
    taken: Option<Taken>,
    bytes: usize,
    /// How much the state had dropped when the answer began.
    dropped_before: u64,
}

impl Kept {
    fn measure(&mut self, heavy: &Heavy, left_bytes: usize) -> Result<(), ApiError> {
        let Some(taken) = &self.taken else { return Ok(()) };
        let dropped = usize::try_from(heavy.dropped_bytes() - self.dropped_before).unwrap_or(usize::MAX);
        let bytes = left_bytes.min(dropped);
        if bytes > self.bytes {
            taken.take(bytes - self.bytes)?;
        } else {
            taken.give_back(self.bytes - bytes);
        }
        self.bytes = bytes;
        Ok(())
    }
}

async fn deliver<S: Source>(
    mut rest: Rest<S>,
    heavy: Arc<Heavy>,
    sender: mpsc::Sender<Result<S::Piece, Status>>,
    stall_timeout: Duration,
) {
    let Ok(last_word) = sender.clone().reserve_owned().await else { return heavy.discard(rest) };
    loop {
        let room = match room(&sender, &mut rest, &heavy, stall_timeout).await {
            Ok(Some(room)) => room,
            Ok(None) => return heavy.discard(rest),
            Err(status) => {
                tracing::info!(
                    bytes = rest.source.left_bytes(),
                    why = status.message(),
                    "an answer is given up"
                );
                last_word.send(Err(status));
                return heavy.discard(rest);
            }
        };
        let piece;
        if rest.turn.is_some() {
            let made = heavy.run(move || {
                let piece = rest.source.next_piece();
                (rest, piece)
            });
            // The threads have ended, or one of them has panicked.
            let Ok(made) = made.await else { return };
            (rest, piece) = made;
        } else {
            piece = rest.source.next_piece();
        }
        // What it kept of an old state may take a while to be freed.
        let Some(piece) = piece else { return heavy.discard(rest) };
        room.send(Ok(piece));
    }
}

/// Waits until the client has taken the pieces before; none if it is gone.
async fn room<'a, S: Source>(
    sender: &'a mpsc::Sender<Result<S::Piece, Status>>,
    rest: &mut Rest<S>,
    heavy: &Heavy,
    stall_timeout: Duration,
) -> Result<Option<mpsc::Permit<'a, Result<S::Piece, Status>>>, Status> {
    let deadline = Instant::now() + stall_timeout;
    loop {
        rest.kept.measure(heavy, rest.source.left_bytes())?;
        let next = deadline.min(Instant::now() + MEASURE_INTERVAL);
        match timeout_at(next, sender.reserve()).await {
            Ok(room) => return Ok(room.ok()),
            Err(_) if next == deadline => {
                let why = format!("the answer was not read for {} s", stall_timeout.as_secs());
                return Err(Status::deadline_exceeded(why));
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::admission::memory_budget::tests::client;
    use crate::admission::memory_budget::{Client, Clients};

    const MIB: usize = 1 << 20;

    /// So many pieces of a mebibyte each.
    struct Mebibytes(usize);

    impl Source for Mebibytes {
        type Piece = usize;

        fn next_piece(&mut self) -> Option<usize> {
            self.0 = self.0.checked_sub(1)?;
            Some(self.0)
        }

        fn left_bytes(&self) -> usize {
            self.0 * MIB
        }
    }

    async fn until_taken(client: &Client, bytes: usize) {
        while client.taken() != bytes {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_state_has_dropped_counts_for_the_client_that_still_has_to_read_it() {
        let (heavy, clients) = (Heavy::start().expect("threads"), Arc::new(Clients::default()));
        let client = client(&clients, 1);
        let before = client.taken();
        let mut pieces = client.serve(|| send(Mebibytes(10), &heavy, None, STALL_TIMEOUT));
        assert_eq!(pieces.recv().await.expect("a piece").expect("no error"), 9);
        assert_eq!(client.taken(), before, "the state has it, too");
        heavy.on_dropped(5 * MIB as u64);
        until_taken(&client, before + 5 * MIB).await;
        heavy.on_dropped(5 * MIB as u64);
        until_taken(&client, before + 8 * MIB).await;
        for number in (3..=8).rev() {
            assert_eq!(pieces.recv().await.expect("a piece").expect("no error"), number);
        }
        until_taken(&client, before + 2 * MIB).await;
        drop(pieces);
        until_taken(&client, before).await;
    }

    #[tokio::test(start_paused = true)]
    async fn who_would_keep_too_much_of_an_old_state_is_given_up() {
        let (heavy, clients) = (Heavy::start().expect("threads"), Arc::new(Clients::default()));
        let client = client(&clients, 1);
        let mut pieces = client.serve(|| send(Mebibytes(1000), &heavy, None, STALL_TIMEOUT));
        assert!(pieces.recv().await.is_some_and(|piece| piece.is_ok()));
        heavy.on_dropped(900 * MIB as u64);
        let status = loop {
            if let Err(status) = pieces.recv().await.expect("a last word") {
                break status;
            }
        };
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(pieces.recv().await.is_none());
    }
}
