//! The order of another system's replicas: a chain, as chain replication needs it (van Renesse and Schneider,
//! 2004).
//!
//! The first replica takes the writes, each passes them on to the next, and the last one answers. All have to agree on who is
//! in the chain, and in which order. Here each replica holds a place in the chain for as long as its session
//! lasts, so the chain follows from the keys of one revision.

use bytes::Bytes;

use crate::{Client, ClientError, Pair, Session};

/// A chain.
#[derive(Clone, Debug)]
pub struct Chain {
    prefix: Bytes,
}

/// A replica in a chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replica {
    /// What it has said of itself: its address, say.
    pub address: Bytes,
    /// The revision in which it joined.
    pub joined: i64,
}

/// The chain at one revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replicas {
    /// The revision of the read: larger for a later chain. A replica refuses what another one says on the strength of an
    /// older chain; that one then reads the chain again.
    pub epoch: i64,
    /// From the head, which has been there for longest, to the tail.
    pub replicas: Vec<Replica>,
}

impl Chain {
    /// The chain below this key.
    pub fn new(key: impl Into<Bytes>) -> Chain {
        Chain { prefix: [&key.into()[..], b"/"].concat().into() }
    }

    /// Adds a replica at the tail, until its session ends.
    pub async fn join(&self, session: &Session, address: impl Into<Bytes>) -> Result<(), ClientError> {
        let key = [&self.prefix[..], format!("{:x}", session.lease()).as_bytes()].concat();
        session.create(key, address).await.map(drop)
    }

    /// The chain as it is now.
    pub async fn read(&self, client: &Client) -> Result<Replicas, ClientError> {
        self.replicas(client).await.map(|(replicas, _)| replicas)
    }

    /// Waits until the chain is another than `known`, and returns it.
    pub async fn changed(&self, client: &Client, known: &Replicas) -> Result<Replicas, ClientError> {
        loop {
            let (replicas, now) = self.replicas(client).await?;
            if replicas.replicas != known.replicas {
                return Ok(replicas);
            }
            match client.watch_all(self.prefix.clone(), now + 1).next().await {
                Ok(_) => {}
                // What happened has been compacted: look again.
                Err(error) if error.is_compacted() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The revision of the read is the epoch: two reads of different chains never have the same one.
    async fn replicas(&self, client: &Client) -> Result<(Replicas, i64), ClientError> {
        let (pairs, epoch) = client.get_all(self.prefix.clone()).await?;
        let replica = |pair: Pair| Replica { address: pair.value, joined: pair.create_revision };
        Ok((Replicas { epoch, replicas: pairs.into_iter().map(replica).collect() }, epoch))
    }
}
