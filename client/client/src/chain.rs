//! Membership and order of another system's replicas, for chain replication (van Renesse and
//! Schneider, 2004).
//!
//! In chain replication the head accepts writes, each replica forwards them to its successor, and
//! the tail responds. All replicas must agree on the membership and order of the chain. In this
//! recipe each replica has a key for as long as its session lasts, so the keys at one revision
//! determine the chain.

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
    /// The value that the replica passed to [`Chain::join`], such as its address.
    pub address: Bytes,
    /// The revision at which the replica joined the chain.
    pub joined: i64,
}

/// The replicas of a chain at one revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replicas {
    /// The revision at which the chain was read; a later chain has a larger epoch. A replica should
    /// reject messages that carry an older epoch, and their sender should then read the chain
    /// again.
    pub epoch: i64,
    /// The replicas in order, from the head (the oldest replica) to the tail.
    pub replicas: Vec<Replica>,
}

impl Chain {
    /// Creates a handle to the chain that is stored under `key`.
    pub fn new(key: impl Into<Bytes>) -> Chain {
        Chain { prefix: [&key.into()[..], b"/"].concat().into() }
    }

    /// Adds a replica at the tail. The replica stays in the chain until `session` ends.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn join(
        &self,
        session: &Session,
        address: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        let key = [&self.prefix[..], format!("{:x}", session.lease()).as_bytes()].concat();
        session.create(key, address).await.map(drop)
    }

    /// Reads the current chain.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn read(&self, client: &Client) -> Result<Replicas, ClientError> {
        self.replicas(client).await.map(|(replicas, _)| replicas)
    }

    /// Waits until the list of replicas differs from `known`, and returns the new chain.
    ///
    /// # Errors
    ///
    /// Fails if no member responds in time, or the cluster rejects the read or the watch.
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

    /// Reads the current chain, and returns it with the revision of the read. That revision serves
    /// as the epoch, because two different chains are never read at the same revision.
    async fn replicas(&self, client: &Client) -> Result<(Replicas, i64), ClientError> {
        let (pairs, epoch) = client.get_all(self.prefix.clone()).await?;
        let replica =
            |pair: KeyValue| Replica { address: pair.value, joined: pair.create_revision };
        Ok((Replicas { epoch, replicas: pairs.into_iter().map(replica).collect() }, epoch))
    }
}
