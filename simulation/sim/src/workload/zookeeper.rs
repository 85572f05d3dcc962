//! ZooKeeper clients. They pipeline requests, set watches and restore them after reconnecting, move
//! between members with requests in flight, and sometimes fall silent until their session expires.
//! Idle clients only send pings.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_kv::zookeeper::{Output, Read, Request, SetWatches, WatchKinds};
use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::znodes::{
    Acl, AclEntry, Code, Connect, EventType, Kind, Op, Password, Refusal, Write, perms,
};

const PATHS: [&str; 6] = ["/a", "/a", "/b", "/a/x", "/a/y", "/b/x"];
/// The path prefix of sequential znodes. They are ephemeral, so that the tree stays small.
const QUEUE: &str = "/b/n-";
/// The path of the znode that is created with an ACL that permits only reading.
const READ_ONLY: &str = "/a/y";
/// The number of requests in flight at which a client stops sending more.
const MAX_IN_FLIGHT: usize = 12;

/// A message from a ZooKeeper client to a member.
#[derive(Clone, Debug)]
pub enum Frame {
    /// The handshake, which creates or resumes a session.
    Connect(Connect),
    /// A request within the session.
    Request(Request),
    /// The client closes the connection.
    Close,
}

/// An action that a script makes a ZooKeeper client perform, through an `Intervention`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZooKeeperAction {
    /// Creates or resumes the client's session, with this timeout in milliseconds. The client sends
    /// pings from then on.
    Connect(u32),
    /// Creates a znode.
    Create {
        /// The znode's path.
        path: String,
        /// Whether the znode is deleted when the session ends.
        is_ephemeral: bool,
    },
    /// Sets the data of a znode. The fields are the path and the data.
    Set(String, String),
    /// Deletes a znode.
    Delete(String),
    /// Reads a znode.
    Get(String),
    /// Checks whether a znode exists, and sets a watch on it.
    Watch(String),
    /// Sends a sync.
    Sync,
    /// Stops sending anything, even pings, like a frozen process.
    Freeze,
}

/// The connection that a client uses.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) id: u64,
    is_open: bool,
    heard_us: u64,
    in_flight: usize,
}

/// The traffic that a ZooKeeper client generates on its own, apart from scripted requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Behavior {
    /// Sends random requests.
    Busy,
    /// Only sends pings, and stays with its member as long as that member responds, like the holder
    /// of a lock. Only such a client stays connected to a member that is cut off from the cluster,
    /// since a write would block the connection.
    Idle,
    /// Only sends pings, and never reconnects. All other requests are scripted with an
    /// `Intervention`.
    Scripted,
}

/// The state of one simulated ZooKeeper client.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeperClient {
    pub(crate) link: Option<Link>,
    pub(crate) behavior: Behavior,
    pub(crate) silent_until_us: u64,
    pub(crate) timeout_ms: u32,
    session: Option<(i64, Password)>,
    last_zxid: i64,
    /// The paths of the client's one-shot watches, in the three lists of `setWatches`: data, exist,
    /// child.
    watches: [BTreeSet<Bytes>; 3],
    random: Random,
    /// The random stream for requests about quotas; `None` if the client sends none.
    pub(crate) quota_random: Option<Random>,
    /// Whether the client sometimes sets empty data, which needs no space.
    pub(crate) empties_znodes: bool,
    /// Whether the client accepts a read-only session from a member without a leader.
    pub(crate) accepts_read_only: bool,
}

impl ZooKeeperClient {
    pub(crate) fn new(timeout_ms: u32, behavior: Behavior, random: Random) -> ZooKeeperClient {
        let (link, session, watches) = Default::default();
        ZooKeeperClient {
            link,
            behavior,
            silent_until_us: 0,
            timeout_ms,
            session,
            last_zxid: 0,
            watches,
            random,
            quota_random: None,
            empties_znodes: false,
            accepts_read_only: false,
        }
    }

    /// Returns the delay before the client's next action, in microseconds.
    pub(crate) fn next_in_us(&mut self) -> u64 {
        let third_us = u64::from(self.timeout_ms) * 1000 / 3;
        match self.behavior {
            Behavior::Scripted | Behavior::Idle => third_us,
            Behavior::Busy => self.random.exponential(third_us / 2).min(third_us),
        }
    }

    pub(crate) fn choose(&mut self, members: &[usize]) -> usize {
        self.random.pick(members)
    }

    /// Opens a connection, and returns its handshake.
    pub(crate) fn connect(&mut self, id: u64, now_us: u64) -> Frame {
        self.link = Some(Link { id, is_open: false, heard_us: now_us, in_flight: 0 });
        // The owner of an ephemeral znode must give up its session to get a read-only one.
        if self.accepts_read_only && self.random.chance(CERTAIN_PPM / 4) {
            (self.session, self.watches) = Default::default();
        }
        let (session, password) =
            self.session.unwrap_or((0, u128::from(self.random.next_u64()).to_le_bytes()));
        Frame::Connect(Connect {
            connection: id,
            last_zxid: self.last_zxid,
            timeout_ms: self.timeout_ms,
            session,
            password,
        })
    }

    /// Returns the frames that the client sends now, and whether it abandons its connection
    /// afterwards.
    pub(crate) fn act(&mut self, now_us: u64) -> (Vec<Frame>, bool) {
        let timeout_us = u64::from(self.timeout_ms) * 1000;
        let Some(link) = &self.link else { return (Vec::new(), false) };
        // A handshake may wait for a slow log.
        let has_timed_out =
            now_us - link.heard_us > timeout_us * if link.is_open { 2 } else { 6 } / 3;
        if has_timed_out && self.behavior != Behavior::Scripted {
            return (vec![Frame::Close], true);
        }
        if link.is_open && self.behavior != Behavior::Busy {
            return (vec![Frame::Request(Request::Read(Read::Ping))], false);
        }
        if !link.is_open || link.in_flight >= MAX_IN_FLIGHT {
            return (Vec::new(), false);
        }
        let count = self.random.pick(&[1, 1, 2, 6]);
        let mut frames: Vec<Frame> = (0..count).map(|_| Frame::Request(self.request())).collect();
        if let Some(random) = &mut self.quota_random {
            frames.extend(quota_requests(random).into_iter().map(Frame::Request));
        }
        let fate = self.random.below(60);
        match fate {
            0 => frames.push(Frame::Request(Request::Write(Write::Close))),
            1 => self.silent_until_us = now_us + self.random.below(2 * timeout_us),
            _ => {}
        }
        self.link.iter_mut().for_each(|link| link.in_flight += frames.len());
        // Sometimes the client abandons the connection without closing it, so the member does not
        // notice.
        (frames, fate >= 55)
    }

    fn request(&mut self) -> Request {
        let path = Bytes::from(self.random.pick(&PATHS));
        let watch = self.random.chance(CERTAIN_PPM * 2 / 3);
        Request::Read(match self.random.below(20) {
            0..8 => return Request::Write(Write::One(self.op())),
            8..10 => {
                return Request::Write(Write::Multi(
                    (0..self.random.between(1, 3)).map(|_| self.op()).collect(),
                ));
            }
            10..12 => Read::Exists { path, watch },
            12..15 => Read::GetData { path, watch },
            15..17 => Read::GetChildren { path, watch },
            17 => Read::Sync,
            18 if watch => Read::Ping,
            18 => Read::AddWatch { path, kind: WatchKinds::PERSISTENT },
            _ if watch => Read::Ping,
            _ => Read::AddWatch { path, kind: WatchKinds::RECURSIVE },
        })
    }

    fn op(&mut self) -> Op {
        let path = Bytes::from(self.random.pick(&PATHS));
        let version = self.random.pick(&[-1, -1, -1, 0, 1]);
        let data = Some(Bytes::from(self.random.below(1000).to_string()));
        let entry = AclEntry {
            perms: if path == READ_ONLY { perms::READ } else { perms::ALL },
            ..AclEntry::OPEN
        };
        let acl = Acl::new([entry]);
        match self.random.below(12) {
            0..3 => Op::Create { path, data, acl, kind: Kind::Persistent, is_sequential: false },
            3 => Op::Create { path, data, acl, kind: Kind::Ephemeral(0), is_sequential: false },
            4 => Op::Create {
                path: QUEUE.into(),
                data,
                acl,
                kind: Kind::Ephemeral(0),
                is_sequential: true,
            },
            5..8 => Op::Delete { path, version },
            8 if self.empties_znodes => Op::SetData {
                path,
                data: self.random.pick(&[None, Some("")]).map(Bytes::from),
                version,
            },
            8..11 => Op::SetData { path, data, version },
            _ => Op::Check { path, version },
        }
    }

    /// Handles a handshake result, a watch event or a response from the member. Returns the
    /// `setWatches` request to send, if a new connection has watches to restore.
    pub(crate) fn receive(&mut self, now_us: u64, output: &Output<Request>) -> Option<Frame> {
        let link = self.link.as_mut()?;
        link.heard_us = now_us;
        let [data, exist, child] = &mut self.watches;
        match output {
            Output::Connected(Ok(session)) => {
                (link.is_open, self.session) =
                    (true, session.password.map(|password| (session.id, password)));
                let [data, exist, child] = self.watches.clone().map(Vec::from_iter);
                let watches = SetWatches {
                    zxid: self.last_zxid,
                    data,
                    exist,
                    child,
                    ..SetWatches::default()
                };
                let has_any = self.watches.iter().any(|paths| !paths.is_empty());
                return has_any
                    .then(|| Frame::Request(Request::Read(Read::SetWatches(Box::new(watches)))));
            }
            Output::Connected(Err(Refusal::Expired)) => {
                (self.session, self.watches) = Default::default();
            }
            Output::Connected(Err(_)) => {}
            Output::Event { event, path, .. } => {
                if *event != EventType::ChildrenChanged {
                    data.remove(path);
                    exist.remove(path);
                }
                if [EventType::ChildrenChanged, EventType::Deleted].contains(event) {
                    child.remove(path);
                }
            }
            Output::Response { tag, zxid, result } => {
                (self.last_zxid, link.in_flight) = (*zxid, link.in_flight.saturating_sub(1));
                let (list, path) = match (tag, result) {
                    (
                        Request::Read(
                            Read::Exists { path, watch: true }
                            | Read::GetData { path, watch: true },
                        ),
                        Ok(_),
                    ) => (data, path),
                    (Request::Read(Read::Exists { path, watch: true }), Err(Code::NoNode)) => {
                        (exist, path)
                    }
                    (Request::Read(Read::GetChildren { path, watch: true }), Ok(_)) => {
                        (child, path)
                    }
                    _ => return None,
                };
                list.insert(path.clone());
            }
        }
        None
    }
}

/// Draws requests that set, change, read or remove a quota. Quotas may be nested.
fn quota_requests(random: &mut Random) -> Vec<Request> {
    let parent = format!("/zookeeper/quota{}", random.pick(&["/a", "/a", "/b", "/b", "/a/x"]));
    let limits = Bytes::from(format!("{parent}/zookeeper_limits"));
    let stats = Bytes::from(format!("{parent}/zookeeper_stats"));
    let data = Some(Bytes::from(format!(
        "count=1,bytes=-1=;byteHardLimit={};countHardLimit={}",
        random.pick(&[-1, 2, 5, 8]),
        random.pick(&[-1, 1, 2, 3]),
    )));
    let create = |path| Op::Create {
        path,
        data: data.clone(),
        acl: Acl::default(),
        kind: Kind::Persistent,
        is_sequential: false,
    };
    let ops = match random.below(12) {
        0..2 => vec![create(parent.into()), create(limits), create(stats)],
        2 => vec![Op::SetData { path: limits, data, version: -1 }],
        3 => vec![Op::Delete { path: limits, version: -1 }],
        4..8 => return vec![Request::Read(Read::GetData { path: stats, watch: true })],
        _ => Vec::new(),
    };
    ops.into_iter().map(|op| Request::Write(Write::One(op))).collect()
}

impl ZooKeeperAction {
    /// Converts the action into a request; `None` for `Connect` and `Freeze`.
    pub(crate) fn request(self) -> Option<Request> {
        let write = |op| Request::Write(Write::One(op));
        Some(match self {
            ZooKeeperAction::Connect(_) | ZooKeeperAction::Freeze => return None,
            ZooKeeperAction::Create { path, is_ephemeral } => {
                let kind = if is_ephemeral { Kind::Ephemeral(0) } else { Kind::Persistent };
                write(Op::Create {
                    path: path.into(),
                    data: None,
                    acl: Acl::default(),
                    kind,
                    is_sequential: false,
                })
            }
            ZooKeeperAction::Set(path, data) => {
                write(Op::SetData { path: path.into(), data: Some(data.into()), version: -1 })
            }
            ZooKeeperAction::Delete(path) => write(Op::Delete { path: path.into(), version: -1 }),
            ZooKeeperAction::Get(path) => {
                Request::Read(Read::GetData { path: path.into(), watch: false })
            }
            ZooKeeperAction::Watch(path) => {
                Request::Read(Read::Exists { path: path.into(), watch: true })
            }
            ZooKeeperAction::Sync => Request::Read(Read::Sync),
        })
    }
}
