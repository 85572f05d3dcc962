//! The order of another system's replicas, as chain replication needs it (van Renesse and
//! Schneider, 2004).
//!
//! The head accepts writes, each replica forwards them to its successor, and the tail responds. All
//! replicas must agree on the membership and order of the chain. Here each replica holds its
//! position for as long as its session lasts, so the keys at one revision determine the chain.

use bytes::Bytes;

use crate::{Client, ClientError, KeyValue, Session};

/// The ordered list of replicas for chain replication.
#[derive(Clone, Debug)]
pub struct Chain {
    prefix: Bytes,
}

/// A replica in a chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replica {
    /// The value that it registered, such as its address.
    pub address: Bytes,
    /// The revision at which it joined.
    pub joined: i64,
}

/// The chain at one revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replicas {
    /// The revision of the read: larger for a later chain. A replica rejects messages that carry an
    /// older epoch; their sender then reads the chain again.
    pub epoch: i64,
    /// From the head, which is the oldest replica, to the tail.
    pub replicas: Vec<Replica>,
}

impl Chain {
    /// The chain under this key.
    pub fn new(key: impl Into<Bytes>) -> Chain {
        Chain { prefix: [&key.into()[..], b"/"].concat().into() }
    }

    /// Adds a replica at the tail, until its session ends.
    pub async fn join(
        &self,
        session: &Session,
        address: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        let key = [&self.prefix[..], format!("{:x}", session.lease()).as_bytes()].concat();
        session.create(key, address).await.map(drop)
    }

    /// The current chain.
    pub async fn read(&self, client: &Client) -> Result<Replicas, ClientError> {
        self.replicas(client).await.map(|(replicas, _)| replicas)
    }

    /// Waits until the chain differs from `known`, and returns it.
    pub async fn changed(
        &self,
        client: &Client,
        known: &Replicas,
    ) -> Result<Replicas, ClientError> {
        loop {
            let (replicas, now) = self.replicas(client).await?;
            if replicas.replicas != known.replicas {
                return Ok(replicas);
            }
            match client.watch_all(self.prefix.clone(), now + 1).next().await {
                Ok(_) => {}
                // The events have been compacted: read the current state again.
                Err(error) if error.is_compacted() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The revision of the read is the epoch: two reads of different chains never have the same
    /// one.
    async fn replicas(&self, client: &Client) -> Result<(Replicas, i64), ClientError> {
        let (pairs, epoch) = client.get_all(self.prefix.clone()).await?;
        let replica =
            |pair: KeyValue| Replica { address: pair.value, joined: pair.create_revision };
        Ok((Replicas { epoch, replicas: pairs.into_iter().map(replica).collect() }, epoch))
    }
}
