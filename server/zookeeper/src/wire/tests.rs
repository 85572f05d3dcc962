//! Tests that decode frames as ZooKeeper's protocol defines them. `tests/zookeeper` compares the
//! behaviour of whole programs with a real ZooKeeper server.

use bytes::Bytes;
use tenure_kv::zookeeper::{Read, Request};
use tenure_store::znodes::{Acl, Code, Kind, Op, Write};

use super::request::Handshake;
use crate::decode_for_fuzzing as decode;

/// A request that creates the ephemeral, sequential znode `/q/n-`, with null data and the open ACL.
const CREATE: &[u8] = b"\0\0\0\x07\0\0\0\x01\0\0\0\x05/q/n-\xff\xff\xff\xff\
    \0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone\0\0\0\x03";
/// A multi request that checks `/a` at version 2, and deletes `/a` at any version.
const MULTI: &[u8] = b"\0\0\0\x08\0\0\0\x0e\
    \0\0\0\x0d\0\xff\xff\xff\xff\0\0\0\x02/a\0\0\0\x02\
    \0\0\0\x02\0\xff\xff\xff\xff\0\0\0\x02/a\xff\xff\xff\xff\
    \xff\xff\xff\xff\x01\xff\xff\xff\xff";

fn write(frame: &'static [u8]) -> Option<Write> {
    if let Request::Write(write) = decode(&frame.into())? { Some(write) } else { None }
}

#[test]
fn writes_are_decoded_with_all_their_fields() {
    let path = "/q/n-".into();
    let acl = Acl::default();
    let kind = Kind::Ephemeral(0);
    assert_eq!(
        write(CREATE),
        Some(Write::One(Op::Create { path, data: None, acl, kind, is_sequential: true }))
    );
    let ops = vec![
        Op::Check { path: "/a".into(), version: 2 },
        Op::Delete { path: "/a".into(), version: -1 },
    ];
    assert_eq!(write(MULTI), Some(Write::Multi(ops)));
}

#[test]
fn a_request_that_is_cut_short_gets_an_error_if_it_has_a_header() {
    for frame in [CREATE, MULTI] {
        for len in 0..frame.len() {
            match decode(&frame[..len].into()) {
                None => assert!(len < 8),
                Some(Request::Read(Read::Reply(Err(Code::MarshallingError)))) => assert!(len >= 8),
                Some(request) => panic!("{len} bytes are {request:?}"),
            }
        }
    }
}

#[test]
fn the_read_only_flag_of_a_handshake_is_optional() {
    let old = [
        &[0; 11][..],
        &[9],
        &6_000_i32.to_be_bytes(),
        &5_i64.to_be_bytes(),
        &[0, 0, 0, 16],
        &[7; 16],
    ]
    .concat();
    for flag in [&[][..], &[0]] {
        let handshake = Handshake::decode([&old, flag].concat().into()).expect("it is complete");
        assert_eq!((handshake.last_zxid, handshake.timeout_ms, handshake.session), (9, 6_000, 5));
        assert_eq!(
            (&handshake.password[..], handshake.accepts_read_only.is_some()),
            (&[7; 16][..], !flag.is_empty())
        );
    }
    assert!(Handshake::decode(Bytes::from(old).slice(..30)).is_none());
}

#[test]
fn a_long_list_is_charged_while_it_is_decoded() {
    const COUNT: usize = 10_000;
    let count = (COUNT as i32).to_be_bytes();
    let multi = [&MULTI[..8], &MULTI[8..27].repeat(COUNT), &MULTI[MULTI.len() - 9..]].concat();
    let create = [&CREATE[..21], &count, &CREATE[25..48].repeat(COUNT), &CREATE[48..]].concat();
    let set_watches =
        [&[0, 0, 0, 9, 0, 0, 0, 101][..], &[0; 8], &count, &vec![0; 4 * COUNT], &[0; 8]].concat();
    let is_decoded_within = |frame: &Bytes, budget_bytes: usize| {
        let left = std::cell::Cell::new(Some(budget_bytes));
        let reserve = |bytes| {
            left.set(left.get().and_then(|left| left.checked_sub(bytes)));
            left.get().is_some()
        };
        let mut auth = crate::auth::Auth::new(std::sync::Arc::default(), None, &[]);
        super::request::decode(frame, &mut auth, &reserve)
            .is_some_and(|it| !matches!(it.request, Request::Read(Read::Reply(_))))
    };
    for frame in [multi, create, set_watches].map(Bytes::from) {
        assert_eq!([1 << 20, 4 << 20].map(|bytes| is_decoded_within(&frame, bytes)), [false, true]);
    }
}
