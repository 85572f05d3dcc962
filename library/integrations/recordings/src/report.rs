//! The content of a cluster, as a release reports it when it records an archive.

use serde::{Deserialize, Serialize};
use tenure_runtime::{Failure, IdempotencyKey, Member, SessionError, SessionId};

use crate::Fallible;
use crate::machines::{Deposit, Machine, Output};

/// The file `report.json`.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) feature_level: u8,
    /// The id, the name, the peer URLs and the election priority of each member.
    pub(crate) members: Vec<(u64, String, Vec<String>, u32)>,
    pub(crate) rows: Vec<String>,
    pub(crate) state_hash: Option<u64>,
    /// The results of requests that must not be executed again.
    pub(crate) retries: Vec<(Request, Reply)>,
}

/// A command that is executed at most once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    InSession { session: SessionId, sequence: u64, deposit: Deposit },
    WithKey { key: String, deposit: Deposit },
}

/// The result of a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Output(Output),
    Expired,
    KeyReused,
}

impl Report {
    /// Retries `requests` at `member`, and then reads its state.
    pub(crate) async fn of<M: Machine>(
        member: &Member<M>,
        requests: impl IntoIterator<Item = &Request>,
    ) -> Fallible<Report> {
        let mut retries = Vec::new();
        for request in requests {
            retries.push((request.clone(), request.send(member).await?));
        }
        let read = |it: &M| (it.rows().map_err(|error| error.to_string()), it.state_hash());
        let (rows, state_hash) = member.read(read).await?;
        let members = member.members().into_iter();
        let members =
            members.map(|it| (it.id.as_u64(), it.name, it.peer_urls, it.election_priority));
        Ok(Report {
            feature_level: member.feature_level(),
            members: members.collect(),
            rows: rows?,
            state_hash,
            retries,
        })
    }
}

impl Request {
    pub(crate) async fn send<M: Machine>(&self, member: &Member<M>) -> Fallible<Reply> {
        let result = match self.clone() {
            Request::InSession { session, sequence, deposit } => {
                member.propose_once(session, sequence, deposit).await
            }
            Request::WithKey { key, deposit } => {
                let key = IdempotencyKey::new(key).for_request(deposit.amount.to_string());
                member.propose_idempotent(key, deposit).await
            }
        };
        match result {
            Ok(output) => Ok(Reply::Output(output)),
            Err(SessionError::Expired) => Ok(Reply::Expired),
            Err(SessionError::Failed(error)) if error.failure() == Failure::KeyReused => {
                Ok(Reply::KeyReused)
            }
            Err(error) => Err(error.into()),
        }
    }
}
