//! Decodes the handshake and its reply, the first frames of a connection.

use tenure_raft::{EntryId, NodeId};
use tenure_replica::identity::{
    Hello, History, HistoryId, Incarnation, InitialState, Pin, Witness,
};

use crate::decode::{entry_id, index, node_id, term};
use crate::{DecodeError, Handshake, HandshakeReply, Lane, MAX_ITEMS, Request, Versions, pb};

pub(super) fn parse_handshake(handshake: pb::Handshake) -> Result<Handshake, DecodeError> {
    Ok(Handshake {
        versions: Versions { oldest: handshake.oldest_version, newest: handshake.newest_version },
        lane: match handshake.lane() {
            pb::Lane::Urgent => Lane::Urgent,
            pb::Lane::Bulk => Lane::Bulk,
            pb::Lane::Unspecified => return Err(DecodeError::Missing("the lane")),
        },
        hello: parse_hello(handshake.hello.ok_or(DecodeError::Missing("the hello"))?)?,
        peer_urls: handshake.peer_urls,
        is_request: handshake.is_request,
    })
}

pub(super) fn parse_handshake_reply(
    reply: pb::HandshakeReply,
) -> Result<HandshakeReply, DecodeError> {
    let versions = Versions { oldest: reply.oldest_version, newest: reply.newest_version };
    Ok(HandshakeReply {
        versions,
        hello: reply.hello.map(parse_hello).transpose()?,
        refusal: reply.refusal,
    })
}

pub(super) fn parse_request(request: pb::Request) -> Result<Request, DecodeError> {
    [Request::Inquire, Request::Claim, Request::Reverse]
        .into_iter()
        .find(|&kind| kind as u32 == request.kind)
        .ok_or(DecodeError::Missing("the kind of request"))
}

pub(super) fn parse_response(
    response: pb::Response,
) -> Result<Result<Witness, String>, DecodeError> {
    if response.voters.len() > MAX_ITEMS {
        return Err(DecodeError::TooMany("voters"));
    }
    let witness = Witness {
        term: term(response.term)?,
        last: entry_id(response.last)?,
        voters: response.voters.into_iter().map(node_id).collect::<Result<_, _>>()?,
    };
    Ok(response.refusal.map_or(Ok(witness), Err))
}

fn parse_hello(hello: pb::Hello) -> Result<Hello, DecodeError> {
    let incarnation = |pb::Incarnation { number, id }| Incarnation { number, id };
    let pin = |pin: pb::Pin| -> Result<Pin, DecodeError> {
        let acknowledged = EntryId::new(index(pin.index)?, term(pin.term)?);
        Ok(Pin {
            directory_id: pin.directory_id,
            incarnation: pin.incarnation.map(incarnation),
            acknowledged,
            committed: entry_id(pin.committed)?,
        })
    };
    Ok(Hello {
        cluster_id: hello.cluster_id,
        from: node_id(hello.from)?,
        directory_id: hello.directory_id,
        incarnation: incarnation(hello.incarnation.ok_or(DecodeError::Missing("the incarnation"))?),
        state_machine: hello.state_machine,
        history: parse_history(hello.history)?,
        to: node_id(hello.to)?,
        pin: hello.pin.map(pin).transpose()?,
        is_read_replica: hello.is_read_replica,
        is_removed: hello.is_removed,
    })
}

pub(super) fn parse_history(history: Option<pb::History>) -> Result<History, DecodeError> {
    let parse = |history: pb::History| {
        let kind = history.initial_state.try_into().ok()?;
        let replaced = history.replaced.into_iter().take(History::MAX_REPLACED);
        Some(History {
            id: HistoryId::new(history.id),
            initial_state: InitialState::from_parts(kind, history.initial_hash)?,
            forced_by: NodeId::new(history.forced_by),
            replaced: replaced.map(HistoryId::new).collect::<Option<_>>()?,
            recovery: history.recovery,
        })
    };
    history.and_then(parse).ok_or(DecodeError::Missing("the history"))
}
