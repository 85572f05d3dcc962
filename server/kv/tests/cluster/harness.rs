//! A test cluster: members in one process, on simulated disks, with a network that immediately
//! delivers every message that the test does not drop.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

use tenure_disk::{Disk, MemoryDisk, keep_space, lacks_space};
use tenure_kv::{Kv, KvReplica, Proposal, Replica, Written};
use tenure_raft::{Configuration, Index, NodeId, RoleKind, Time};
use tenure_replica::{
    CheckpointWorker, IdentityError, Job, LogDone, LogJob, LogWorker, MemberChange, MemberInfo,
    MemberRecord, Options, PeerMessage, RequestId, Start, State, prepare_log, recover, start,
};
use tenure_store::{Command, DeleteRangeRequest, PutRequest, RangeRequest};
use tenure_wal::WalError;

pub(crate) type Reply = tenure_replica::Reply<Written>;

/// The three directories of a member, each on its own simulated disk.
#[derive(Clone, Default)]
pub(crate) struct Disks {
    pub(crate) member: MemoryDisk,
    pub(crate) log: MemoryDisk,
    pub(crate) snap: MemoryDisk,
}

impl Disks {
    pub(crate) fn all(&self) -> [&MemoryDisk; 3] {
        [&self.member, &self.log, &self.snap]
    }

    pub(crate) fn fork(&self) -> Disks {
        Disks { member: self.member.fork(), log: self.log.fork(), snap: self.snap.fork() }
    }
}

/// A running member: its replica, its log and checkpoint workers, and its disks.
pub(crate) struct Member {
    pub(crate) replica: Replica,
    log: LogWorker<MemoryDisk>,
    log_jobs: VecDeque<LogJob>,
    /// Whether the log was out of disk space at the last report to the replica.
    lacks_space: bool,
    checkpoints: CheckpointWorker<MemoryDisk>,
    pub(crate) disks: Disks,
    pub(crate) replies: BTreeMap<RequestId, Reply>,
    /// The error that stopped the member, if any.
    failed: Option<String>,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// The initial peer URLs of member `number`.
pub(crate) fn url(number: u64) -> Vec<String> {
    vec![format!("http://{number}")]
}

/// The initial configuration of a cluster with members 1 to `size`.
fn first_configuration(size: u64) -> Configuration {
    let info = |number| MemberInfo { peer_urls: url(number), ..MemberInfo::default() };
    let context = (1..=size).map(|number| (id(number), info(number).encode())).collect();
    Configuration { context, ..Configuration::from_voters((1..=size).map(id)) }
}

fn log_options() -> tenure_wal::Options {
    tenure_wal::Options { segment_bytes: 16 << 10, ..tenure_wal::Options::default() }
}

fn how(record: MemberRecord, options: &Options) -> Start {
    let seed = record.identity.member_id.as_u64() * 1000 + record.identity.boot;
    Start { record, options: options.clone(), log_options: log_options(), seed }
}

impl Member {
    /// Starts member `number` from its disks, as a server does. Members 1 to `size` form the
    /// initial configuration; a member with a higher number joins the existing cluster.
    pub(crate) fn open(
        number: u64,
        size: u64,
        options: &Options,
        machine: Kv,
        disks: Disks,
        now: Time,
    ) -> Result<Member, Box<dyn Error>> {
        let found = MemberRecord::load(&disks.member)?;
        prepare_log(found.is_some(), disks.log.clone(), log_options())?;
        // A joining member learns from the log which members exist.
        let founders =
            if number <= size { first_configuration(size) } else { Configuration::default() };
        let mut record =
            found.unwrap_or_else(|| MemberRecord::new(1, id(number), number, founders));
        record.count_start(number << 32 | record.identity.boot);
        record.save(&disks.member)?;
        keep_space(&disks.member)?;
        let started =
            start(how(record, options), machine, disks.log.clone(), disks.snap.clone(), now)?;
        let replica = started.replica;
        let log = started.log;
        let checkpoints = started.checkpoints;
        let log_jobs = VecDeque::new();
        let replies = BTreeMap::new();
        Ok(Member {
            replica,
            log,
            log_jobs,
            lacks_space: false,
            checkpoints,
            disks,
            replies,
            failed: None,
        })
    }

    /// Executes one of the replica's jobs, and returns the message to send, if any. A disk failure
    /// stops the member, as it stops a server.
    fn work(&mut self, now: Time, job: Job<Kv>) -> Option<(NodeId, PeerMessage)> {
        match job {
            Job::Send { to, message } => return Some((to, message)),
            Job::Log(job) => self.log_jobs.push_back(job),
            Job::Checkpoint(job) => match self.checkpoints.run(job) {
                Ok(done) => self.replica.on_checkpoint_done(now, done),
                Err(error) => self.failed = Some(error.to_string()),
            },
            Job::Reply { request, reply, .. } => {
                assert!(self.replies.insert(request, reply).is_none(), "one reply a request");
            }
            Job::Apply(job) => self.replica.on_apply_done(now, job.run()),
            Job::SaveRecord(record) => match record.update(&self.disks.member) {
                Err(IdentityError::Io { source, .. }) if !lacks_space(&source) => {
                    self.failed = Some(source.to_string());
                }
                _ => self.replica.on_record_saved(),
            },
            Job::Event(_) | Job::Discard(_) | Job::Notice(_) => {}
        }
        None
    }

    /// Executes the pending log jobs, as the server's WAL thread does. Returns whether there was
    /// any work.
    fn work_at_log(&mut self, now: Time) -> bool {
        let mut worked = false;
        loop {
            match self.next_log_done() {
                Ok(Some(done)) => self.replica.on_log_done(now, done),
                Ok(None) => return worked,
                Err(error) => self.failed = Some(error.to_string()),
            }
            worked = true;
            if self.failed.is_some() {
                return worked;
            }
        }
    }

    fn next_log_done(&mut self) -> Result<Option<LogDone>, WalError> {
        let begun = match self.log.pick(&mut self.log_jobs) {
            Some(job) => self.log.begin(job)?,
            None => self.log.retry()?,
        };
        if let Some(begun) = begun {
            return self.log.finish(begun).map(Some);
        }
        let is_lacking = self.log.lacks_space();
        let is_news = std::mem::replace(&mut self.lacks_space, is_lacking) != is_lacking;
        Ok(is_news.then_some(LogDone::Space { is_lacking }))
    }
}

/// The network's behaviour: given a sender, a receiver and a message, returns how many copies of
/// the message to deliver.
type Network = Box<dyn FnMut(u64, u64, &PeerMessage) -> usize>;

pub(crate) struct Cluster {
    /// The running members.
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) network: Network,
    pub(crate) cut_off: Option<u64>,
    pub(crate) now: Time,
    size: u64,
    options: Options,
    /// The initial state machine, of which each member gets a clone when it starts.
    machine: Kv,
    messages: VecDeque<(u64, u64, PeerMessage)>,
}

impl Cluster {
    pub(crate) fn new(options: Options) -> Cluster {
        Cluster::with_size(3, options)
    }

    pub(crate) fn with_size(size: u64, options: Options) -> Cluster {
        Cluster::with_machine(size, options, machine())
    }

    pub(crate) fn with_machine(size: u64, options: Options, machine: Kv) -> Cluster {
        let mut cluster = Cluster {
            machine,
            members: BTreeMap::new(),
            network: Box::new(|_, _, _| 1),
            cut_off: None,
            now: Time(0),
            size,
            options,
            messages: VecDeque::new(),
        };
        for number in 1..=size {
            cluster.boot(number, Disks::default()).unwrap();
        }
        cluster
    }

    /// Sets the number of members in the initial configuration, for a test that starts the members
    /// itself with `boot`.
    pub(crate) fn resize(&mut self, size: u64) {
        self.size = size;
    }

    pub(crate) fn boot(&mut self, number: u64, disks: Disks) -> Result<(), Box<dyn Error>> {
        let member =
            Member::open(number, self.size, &self.options, self.machine.clone(), disks, self.now)?;
        self.members.insert(number, member);
        Ok(())
    }

    /// Makes the stopped member that owns `disks` the only member of its cluster, as
    /// `--force-new-cluster` does.
    pub(crate) fn force_new_cluster(&self, disks: &Disks) -> Result<(), Box<dyn Error>> {
        let how = how(MemberRecord::load(&disks.member)?.ok_or("it has never run")?, &self.options);
        let mut state = State::new(machine(), Index(0));
        recover(&how, &mut state, disks.log.clone(), disks.snap.clone())?
            .force_new_cluster(&how, state)?;
        Ok(())
    }

    pub(crate) fn restart(&mut self, number: u64) {
        let disks = self.members.remove(&number).unwrap().disks;
        self.boot(number, disks).unwrap();
    }

    /// Advances time by one millisecond, and then executes jobs and delivers messages until none
    /// are left.
    pub(crate) fn tick(&mut self) {
        self.now = self.now.after(1_000);
        let now = self.now;
        for member in self.members.values_mut() {
            member.replica.on_time(now);
            member.log.try_again();
            if let Err(error) = member.log.prepare(1 << 10) {
                member.failed = Some(error.to_string());
            }
        }
        while self.work() {}
    }

    fn work(&mut self) -> bool {
        let now = self.now;
        let mut worked = false;
        for (&number, member) in &mut self.members {
            while member.failed.is_none()
                && let Some(job) = member.replica.poll_job()
            {
                worked = true;
                let message = member.work(now, job);
                self.messages.extend(message.map(|(to, message)| (number, to.as_u64(), message)));
            }
            worked |= member.work_at_log(now);
            tenure_raft::invariants::check(member.replica.node());
        }
        self.members.retain(|number, member| {
            // The test runner shows this output only if the test fails.
            member.failed.iter().for_each(|why| eprintln!("member {number} stops: {why}"));
            member.failed.is_none()
        });
        for (from, to, message) in std::mem::take(&mut self.messages) {
            worked = true;
            let is_cut = [from, to].iter().any(|&end| Some(end) == self.cut_off);
            let copies = if is_cut { 0 } else { (self.network)(from, to, &message) };
            for _ in 0..copies {
                self.deliver(from, to, message.clone());
            }
        }
        worked
    }

    /// Partitions a follower, and runs for an election timeout so that the leader considers the
    /// follower unreachable.
    pub(crate) fn cut_off_for_long(&mut self, number: u64) {
        self.cut_off = Some(number);
        for _ in 0..=self.options.raft.election_timeout_us / 1_000 {
            self.tick();
        }
    }

    pub(crate) fn deliver(&mut self, from: u64, to: u64, message: PeerMessage) {
        if let Some(member) = self.members.get_mut(&to) {
            member.replica.on_peer(self.now, id(from), message);
        }
    }

    pub(crate) fn run_until(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) {
        for _ in 0..20_000 {
            if condition(self) {
                return;
            }
            self.tick();
        }
        panic!("not within 20 seconds: {what}");
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |member: &Member| member.replica.node().role() == RoleKind::Leader;
        let leaders = self
            .members
            .iter()
            .filter(|(number, member)| leads(member) && Some(**number) != self.cut_off);
        leaders.map(|(&number, _)| number).next()
    }

    /// Runs until all reachable members know the leader, and returns the leader's number.
    pub(crate) fn await_leader(&mut self) -> u64 {
        self.run_until("a leader", |cluster| {
            let connected =
                cluster.members.iter().filter(|(number, _)| Some(**number) != cluster.cut_off);
            let known = connected.map(|(_, member)| member.replica.node().leader_id());
            cluster
                .leader()
                .is_some_and(|leader| known.into_iter().all(|known| known == Some(id(leader))))
        });
        self.leader().unwrap()
    }

    pub(crate) fn put(&mut self, at: u64, key: &str, value: &str) -> RequestId {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        self.write(at, &Command::put(request))
    }

    pub(crate) fn delete(&mut self, at: u64, key: &str) -> RequestId {
        let request =
            DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
        self.write(at, &Command::delete_range(request))
    }

    /// Proposes, at member `at`, a compaction of the whole history.
    pub(crate) fn compact(&mut self, at: u64) -> RequestId {
        let revision = self.members[&at].replica.store().revision();
        self.write(at, &Command::compact(revision))
    }

    pub(crate) fn write(&mut self, at: u64, command: &Command) -> RequestId {
        let now = self.now;
        self.members.get_mut(&at).unwrap().replica.propose(now, &Proposal(command.clone()))
    }

    pub(crate) fn change_members(
        &mut self,
        at: u64,
        change: MemberChange,
        force: bool,
    ) -> RequestId {
        let now = self.now;
        self.members.get_mut(&at).unwrap().replica.change_members(now, change, force, None)
    }

    /// Returns the information about member `of` in the applied configuration of member `at`.
    pub(crate) fn info(&self, at: u64, of: u64) -> MemberInfo {
        MemberInfo::from_configuration(self.members[&at].replica.applied_configuration(), id(of))
    }

    pub(crate) fn await_reply(&mut self, at: u64, request: RequestId) -> Reply {
        self.run_until("a reply", |cluster| cluster.members[&at].replies.contains_key(&request));
        self.members.get_mut(&at).unwrap().replies.remove(&request).unwrap()
    }

    /// Reads `key` linearizably at member `at`, and returns its value and version.
    pub(crate) fn get_versioned(&mut self, at: u64, key: &str) -> Option<(String, i64)> {
        let now = self.now;
        let request = self.members.get_mut(&at).unwrap().replica.read(now);
        assert!(matches!(self.await_reply(at, request), Reply::Read(Ok(()))));
        let state = self.members[&at].replica.store().snapshot();
        let range = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let response = state.range(&range).unwrap();
        response.kvs.first().map(|pair| {
            (String::from_utf8(pair.value.read().unwrap().to_vec()).unwrap(), pair.version)
        })
    }

    pub(crate) fn get(&mut self, at: u64, key: &str) -> Option<String> {
        self.get_versioned(at, key).map(|(value, _)| value)
    }

    /// The number of checkpoint segments on the disk of member `number`.
    pub(crate) fn segment_count(&self, number: u64) -> usize {
        let names = self.members[&number].disks.snap.list().unwrap();
        names.iter().filter(|name| name.ends_with(".segment")).count()
    }

    pub(crate) fn assert_equal_states(&mut self) {
        self.run_until("all have applied the same", |cluster| {
            let applied: Vec<u64> = cluster
                .members
                .values()
                .map(|member| member.replica.store().applied_index())
                .collect();
            applied.iter().all(|&index| index == applied[0])
        });
        let hashes: Vec<_> =
            self.members.values().map(|member| member.replica.store().state_hash()).collect();
        assert!(
            hashes.iter().all(|&hash| hash == hashes[0]),
            "equal states at an equal index: {hashes:?}"
        );
    }
}

/// Creates a state machine without value compression, so that tests can fill a disk with repetitive
/// values.
pub(crate) fn machine() -> Kv {
    Kv::default().with_values(tenure_kv::ValueOptions { compress: false, ..Default::default() })
}
