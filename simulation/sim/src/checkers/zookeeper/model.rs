//! A minimal reference model of the znode tree. It executes the committed log, and keeps every
//! state.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use tenure_store::znodes::{
    Batch, Code, Connect, EventType, Kind, Op, QuotaMode, Refusal, Stat, Tree, Write, perms,
};

use super::quotas::{Contents, Quotas};

const QUOTA_PATH: &str = "/zookeeper/quota";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Znode {
    pub(super) stat: Stat,
    pub(super) data: Option<Bytes>,
    is_read_only: bool,
    sequence: i32,
}

/// The znodes of a tree, by path. The built-in znodes that clients do not touch are left out.
pub(super) type Znodes = BTreeMap<String, Rc<Znode>>;

/// The result of a write: the path and Stat that each operation returns, if any, or the position
/// and error code of the first operation that fails.
pub(super) type Results = Result<Vec<Option<(String, Stat)>>, (usize, Code)>;

/// The transaction of one zxid: its results, its changes and the resulting tree.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    /// The tree after the transaction.
    pub(super) znodes: Rc<Znodes>,
    pub(super) changes: Vec<(EventType, String)>,
    pub(super) results: Results,
}

#[derive(Clone, Copy, Debug)]
struct Session {
    connect: Connect,
    generation: i64,
    end_us: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    first_zxid: i64,
    transactions: Vec<Rc<Transaction>>,
    sessions: BTreeMap<i64, Session>,
    term: u64,
}

impl Default for Model {
    fn default() -> Model {
        let root = Znode {
            stat: Stat { cversion: -1, num_children: 1, ..Stat::default() },
            ..Znode::default()
        };
        let first = Transaction {
            znodes: Rc::new(
                [("/".to_owned(), Rc::new(root)), (QUOTA_PATH.to_owned(), Rc::default())].into(),
            ),
            changes: Vec::new(),
            results: Ok(Vec::new()),
        };
        Model {
            first_zxid: Tree::default().zxid(),
            transactions: vec![Rc::new(first)],
            sessions: BTreeMap::new(),
            term: 0,
        }
    }
}

pub(super) fn text(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

pub(super) fn parent_of(path: &str) -> &str {
    &path[..path.rfind('/').unwrap_or(0).max(1)]
}

fn contents(znodes: &Znodes) -> Contents<'_> {
    znodes.iter().map(|(path, it)| (&**path, it.data.as_deref().unwrap_or_default())).collect()
}

/// Returns the znode at `path` as a client reads it.
pub(super) fn read_znode(znodes: &Znodes, path: &str) -> Option<Znode> {
    let mut znode = Znode::clone(znodes.get(path)?);
    let contents = contents(znodes);
    if let Some(stats) = Quotas::of(&contents).stats(&contents, path) {
        znode.stat.data_length = stats.len() as i32;
        znode.data = Some(stats.into());
    }
    Some(znode)
}

/// The grace period, in microseconds, for which a session outlasts its timeout: a quarter of the
/// timeout, but at most one second.
pub(super) fn grace_us(timeout_ms: u32) -> u64 {
    1_000_000.min(u64::from(timeout_ms) * 250)
}

impl Session {
    fn renew(&mut self, now_us: u64) {
        self.end_us =
            now_us + u64::from(self.connect.timeout_ms) * 1000 + grace_us(self.connect.timeout_ms);
    }
}

impl Model {
    pub(super) fn zxid(&self) -> i64 {
        self.first_zxid + self.transactions.len() as i64 - 1
    }

    pub(super) fn at(&self, zxid: i64) -> Option<&Transaction> {
        self.transactions.get(usize::try_from(zxid - self.first_zxid).ok()?).map(Rc::as_ref)
    }

    /// Executes a no-op or configuration entry. The first such entry of a new term renews every
    /// session.
    pub(super) fn on_no_op(&mut self, term: u64, now_us: u64) {
        if self.transactions.len() > 1 && std::mem::replace(&mut self.term, term) != term {
            self.sessions.values_mut().for_each(|session| session.renew(now_us));
        }
    }

    /// Creates or resumes a session, and returns its id. Fails if the session to resume does not
    /// exist or has another password.
    pub(super) fn connect(&mut self, connect: Connect, now_us: u64) -> Result<i64, Refusal> {
        let id =
            if connect.session == 0 { 0x7e << 56 | (self.zxid() + 1) } else { connect.session };
        if connect.session != 0
            && self.sessions.get(&id).is_none_or(|it| it.connect.password != connect.password)
        {
            return Err(Refusal::Expired);
        }
        self.transact(id, 0, QuotaMode::Counted, &Write::Multi(Vec::new()));
        let mut session = Session { connect, generation: self.zxid(), end_us: 0 };
        session.renew(now_us);
        self.sessions.insert(id, session);
        Ok(id)
    }

    /// Executes a session's batch of writes, and returns their zxids. Nothing is executed if the
    /// session has ended or has moved to another connection.
    pub(super) fn batch(&mut self, batch: &Batch, now_us: u64) -> Vec<i64> {
        let mut zxids = Vec::new();
        let Some(session) =
            self.sessions.get_mut(&batch.session).filter(|it| it.generation == batch.generation)
        else {
            return zxids;
        };
        session.renew(now_us);
        for write in batch.writes.iter().filter(|write| **write != Write::Barrier) {
            zxids.push(self.zxid() + 1);
            if *write == Write::Close {
                self.end(batch.session);
                break;
            }
            self.transact(batch.session, batch.time_ms, batch.quota_mode, write);
        }
        zxids
    }

    pub(super) fn renew(&mut self, ids: &[i64], now_us: u64) {
        self.sessions
            .iter_mut()
            .filter(|(id, _)| ids.contains(id))
            .for_each(|(_, it)| it.renew(now_us));
    }

    /// Ends the sessions whose deadline has passed, and returns their ids.
    pub(super) fn expire(&mut self, now_us: u64) -> Vec<i64> {
        let mut over: Vec<_> = self
            .sessions
            .iter()
            .map(|(&id, it)| (it.end_us, id))
            .filter(|it| it.0 <= now_us)
            .collect();
        over.sort_unstable();
        over.into_iter().map(|(_, id)| id).inspect(|&id| self.end(id)).collect()
    }

    fn znodes(&self) -> &Rc<Znodes> {
        &self.transactions.last().expect("there is a first one").znodes
    }

    /// Ends a session, if it exists, and deletes its ephemeral znodes.
    pub(super) fn end(&mut self, session: i64) {
        if self.sessions.remove(&session).is_none() {
            return;
        }
        let owned = self.znodes().iter().filter(|(_, znode)| znode.stat.ephemeral_owner == session);
        let deletes: Vec<Op> =
            owned.map(|(path, _)| Op::Delete { path: path.clone().into(), version: -1 }).collect();
        self.transact(session, 0, QuotaMode::Counted, &Write::Multi(deletes));
    }

    fn transact(&mut self, session: i64, time_ms: i64, quota_mode: QuotaMode, write: &Write) {
        let mut draft = Draft {
            znodes: self.znodes().clone(),
            changes: Vec::new(),
            session,
            zxid: self.zxid() + 1,
            time_ms,
            quota_mode,
        };
        let results: Results = match draft.clone().over_quota(write) {
            Some(at) => Err((at, Code::QuotaExceeded)),
            None => write
                .ops()
                .iter()
                .enumerate()
                .map(|(at, op)| draft.execute(op).map_err(|code| (at, code)))
                .collect(),
        };
        let (znodes, changes) = if results.is_ok() {
            (draft.znodes, draft.changes)
        } else {
            (self.znodes().clone(), Vec::new())
        };
        self.transactions.push(Rc::new(Transaction { znodes, changes, results }));
    }
}

#[derive(Clone)]
struct Draft {
    znodes: Rc<Znodes>,
    changes: Vec<(EventType, String)>,
    session: i64,
    zxid: i64,
    time_ms: i64,
    quota_mode: QuotaMode,
}

fn require(holds: bool, code: Code) -> Result<(), Code> {
    holds.then_some(()).ok_or(code)
}

impl Draft {
    /// Returns the index of the operation that a quota rejects, by trying the write without limits.
    fn over_quota(mut self, write: &Write) -> Option<usize> {
        if self.quota_mode != QuotaMode::Enforced || self.znodes[QUOTA_PATH].stat.num_children == 0
        {
            return None;
        }
        let mut write = write.clone();
        // Outside a multi, the quota is checked before the version.
        if let Write::One(Op::SetData { version, .. }) = &mut write {
            *version = -1;
        }
        let before = self.znodes.clone();
        let steps = write.ops().iter().map(|op| self.execute(op).map(|_| self.znodes.clone()));
        let steps: Vec<_> = steps.collect::<Result<_, _>>().ok()?;
        let steps: Vec<_> = steps.iter().map(|znodes| contents(znodes)).collect();
        let before = contents(&before);
        Quotas::of(&before).rejected(&before, &steps)
    }

    fn get(&mut self, path: &str, writes: bool) -> Result<&mut Znode, Code> {
        let znode = Rc::make_mut(Rc::make_mut(&mut self.znodes).get_mut(path).ok_or(Code::NoNode)?);
        require(!writes || !znode.is_read_only, Code::NoAuth).map(|()| znode)
    }

    fn execute(&mut self, op: &Op) -> Result<Option<(String, Stat)>, Code> {
        let Draft { zxid, time_ms, session, .. } = *self;
        let has = |znode: &Znode, version: i32| {
            require([-1, znode.stat.version].contains(&version), Code::BadVersion)
        };
        match op {
            Op::Create { path, data, acl, kind, is_sequential } => {
                let mut path = text(path);
                let parent = self.get(parent_of(&path), true)?.clone();
                if *is_sequential {
                    path = format!("{path}{:010}", parent.sequence);
                }
                require(!self.znodes.contains_key(&path), Code::NodeExists)?;
                require(parent.stat.ephemeral_owner == 0, Code::NoChildrenForEphemerals)?;
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time_ms,
                    mtime: time_ms,
                    ephemeral_owner: if *kind == Kind::Persistent { 0 } else { session },
                    data_length: data.as_ref().map_or(0, Bytes::len) as i32,
                    ..Stat::default()
                };
                let is_read_only = acl.entries().all(|entry| entry.perms == perms::READ);
                Rc::make_mut(&mut self.znodes).insert(
                    path.clone(),
                    Rc::new(Znode { stat, data: data.clone(), is_read_only, sequence: 0 }),
                );
                self.on_child(EventType::Created, &path, 1).map(|()| Some((path, stat)))
            }
            Op::Delete { path, version } => {
                let path = text(path);
                self.get(parent_of(&path), true)?;
                let znode = self.get(&path, false)?;
                has(znode, *version).and(require(znode.stat.num_children == 0, Code::NotEmpty))?;
                Rc::make_mut(&mut self.znodes).remove(&path);
                self.on_child(EventType::Deleted, &path, -1).map(|()| None)
            }
            Op::SetData { path, data, version } => {
                let znode = self.get(&text(path), true)?;
                has(znode, *version)?;
                let data_length = data.as_ref().map_or(0, Bytes::len) as i32;
                let stat = Stat {
                    mzxid: zxid,
                    mtime: time_ms,
                    version: znode.stat.version + 1,
                    data_length,
                    ..znode.stat
                };
                (znode.stat, znode.data) = (stat, data.clone());
                self.changes.push((EventType::DataChanged, text(path)));
                Ok(Some((text(path), stat)))
            }
            Op::Check { path, version } => {
                has(self.get(&text(path), false)?, *version).map(|()| None)
            }
            Op::Fail(code) => Err(*code),
            Op::SetAcl { .. } => unreachable!("no client sets an ACL"),
        }
    }

    fn on_child(&mut self, event: EventType, path: &str, more: i32) -> Result<(), Code> {
        let zxid = self.zxid;
        let Znode { stat, sequence, .. } = self.get(parent_of(path), false)?;
        *stat = Stat {
            cversion: stat.cversion + 1,
            num_children: stat.num_children + more,
            pzxid: zxid,
            ..*stat
        };
        *sequence += more.max(0);
        self.changes.extend([
            (event, path.to_owned()),
            (EventType::ChildrenChanged, parent_of(path).to_owned()),
        ]);
        Ok(())
    }
}
