//! A simulated bucket that can have the faults of real object stores.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tenure_backup::{Activity, Bucket, ContinuousBackup, Encryption, Pending};
use tenure_random::Random;
use tokio::time::{Instant, sleep};

/// The backup encryption key that the simulated operator has saved, and uses for restores.
pub(crate) const SAVED_KEY: &str = "0123456789abcdef0123456789abcdef";
/// A second backup encryption key, which only one misconfigured member has.
pub(crate) const OTHER_KEY: &str = "fedcba9876543210fedcba9876543210";

/// The time after which a server abandons a hung request. It is short, like the other intervals of
/// a simulated backup.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The transfer rate of a bucket that is `Slow`.
const SLOW_BYTES_PER_SECOND: usize = 200;

/// The current fault mode of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Health {
    Good,
    /// Requests fail or hang, and have no effect.
    Down,
    /// Requests are slow, and may fail with or without taking effect. Uploads may take effect long
    /// after they have failed, and may appear late in listings.
    Flaky,
    /// Like `Flaky`, and in addition an upload may store a truncated object.
    Tearing,
    /// Uploads and downloads make steady progress, but can take longer than `STALL_TIMEOUT`.
    Slow,
    /// One kind of request is denied, as by an access policy or an object lock.
    Denying(Request),
}

/// A kind of request to a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    Put,
    Get,
    List,
    Delete,
}

#[derive(Clone, Debug)]
struct Stored {
    object: Bytes,
    exists_from: Instant,
    listed_from: Instant,
    uploader: usize,
    is_torn: bool,
}

#[derive(Debug)]
struct State {
    objects: BTreeMap<String, Stored>,
    /// The objects that [`FaultyBucket::delete_some`] has deleted.
    lost: BTreeMap<String, Stored>,
    health: Health,
    random: Random,
    /// The time of each server's last upload.
    uploads: BTreeMap<usize, Instant>,
}

/// A handle to a simulated bucket. Clones share the objects and the fault mode.
#[derive(Clone, Debug)]
pub(crate) struct FaultyBucket {
    state: Arc<Mutex<State>>,
    /// The index of the server that uses this handle.
    user: usize,
}

impl FaultyBucket {
    pub(crate) fn new(random: Random) -> FaultyBucket {
        let state = State {
            objects: BTreeMap::new(),
            lost: BTreeMap::new(),
            health: Health::Good,
            random,
            uploads: BTreeMap::new(),
        };
        FaultyBucket { state: Arc::new(Mutex::new(state)), user: 0 }
    }

    pub(crate) fn used_by(self, user: usize) -> FaultyBucket {
        FaultyBucket { user, ..self }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the run")
    }

    fn random(&self) -> Random {
        self.state().random.split()
    }

    pub(crate) fn archive(&self, keys: &[&str]) -> ContinuousBackup {
        let keys = Encryption::from_key_file(keys.join("\n").as_bytes()).expect("valid keys");
        ContinuousBackup::new(Arc::new(self.clone()), keys)
    }

    pub(crate) fn set_health(&self, health: Health) {
        tracing::info!("bucket: {health:?}");
        self.state().health = health;
    }

    /// Returns a fault-free copy of the objects that exist now, for a checker.
    pub(crate) fn frozen(&self) -> FaultyBucket {
        let copy = FaultyBucket::new(self.random());
        let now = Instant::now();
        let objects = self
            .state()
            .objects
            .clone()
            .into_iter()
            .filter(|(_, stored)| stored.exists_from <= now);
        copy.state().objects =
            objects.map(|(name, stored)| (name, Stored { listed_from: now, ..stored })).collect();
        copy
    }

    /// Like [`FaultyBucket::frozen`], but with the objects that the bucket has lost.
    pub(crate) fn frozen_with_lost(&self) -> FaultyBucket {
        let copy = self.frozen();
        let listed_from = Instant::now();
        for (name, stored) in self.state().lost.clone() {
            let stored = Stored { exists_from: listed_from, listed_from, ..stored };
            copy.state().objects.entry(name).or_insert(stored);
        }
        copy
    }

    fn names(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    /// The index of the server that uploaded the first object, in name order, at or after `prefix`.
    pub(crate) fn first_uploader(&self, prefix: &str) -> Option<usize> {
        self.state().objects.range(prefix.to_owned()..).next().map(|(_, stored)| stored.uploader)
    }

    /// The time since a server's last upload, or `None` if it has uploaded nothing.
    pub(crate) fn since_upload_by(&self, server: usize) -> Option<Duration> {
        self.state().uploads.get(&server).map(Instant::elapsed)
    }

    /// Deletes each object with a probability of `percent` percent.
    pub(crate) fn delete_some(&self, percent: u64) {
        tracing::info!("bucket: loses {percent} % of its objects");
        let mut random = self.random();
        let State { objects, lost, .. } = &mut *self.state();
        lost.extend(objects.extract_if(.., |_, _| random.percent(percent)));
    }

    /// Damages a random object: deletes it, truncates it, flips one bit, or replaces its content
    /// with that of another object.
    pub(crate) fn damage(&self) {
        let mut random = self.random();
        let names = self.names();
        let Some(count) = Some(names.len() as u64).filter(|&count| count > 0) else { return };
        let name = &names[random.below(count) as usize];
        let other = &names[random.below(count) as usize];
        let objects = &mut self.state().objects;
        let mut object = objects[name].object.to_vec();
        let at = random.below(object.len().max(1) as u64) as usize;
        match random.below(4) {
            0 => return drop(objects.remove(name)),
            1 => object.truncate(at),
            2 => object.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1),
            _ => object = objects[other].object.to_vec(),
        }
        objects.entry(name.clone()).and_modify(|stored| stored.object = object.into());
    }

    /// Delays the transfer of an object for as long as the bucket is `Slow`.
    async fn transfer(&self, object: &[u8], activity: &Activity) {
        for _ in object.chunks(SLOW_BYTES_PER_SECOND / 10) {
            if self.state().health != Health::Slow {
                return;
            }
            sleep(Duration::from_millis(100)).await;
            activity.record();
        }
    }

    /// Applies the current fault mode to a request: delays it, fails it, or lets it hang. On
    /// success, returns whether the bucket is `Flaky` or `Tearing`.
    async fn arrive(&self, request: Request) -> io::Result<bool> {
        let mut random = self.random();
        let health = self.state().health;
        match health {
            Health::Denying(denied) if denied == request => {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            Health::Good | Health::Slow | Health::Denying(_) => return Ok(false),
            Health::Down if random.percent(30) => std::future::pending().await,
            Health::Down => return Err(io::ErrorKind::ConnectionRefused.into()),
            Health::Flaky | Health::Tearing => {
                sleep(Duration::from_millis(random.pick(&[1, 20, 20, 700]))).await;
            }
        }
        if random.percent(10) { Err(io::Error::other("503 Slow Down")) } else { Ok(true) }
    }
}

impl Bucket for FaultyBucket {
    fn put<'a>(
        &'a self,
        name: &'a str,
        mut object: Bytes,
        activity: &'a Activity,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            self.transfer(&object, activity).await;
            let is_flaky = self.arrive(Request::Put).await?;
            let mut random = self.random();
            let is_lost = is_flaky && random.percent(15);
            let mut delay = |is_late: bool| {
                Duration::from_millis(if is_late && random.percent(40) {
                    random.below(15_000)
                } else {
                    0
                })
            };
            let exists_from = Instant::now() + delay(is_lost);
            let listed_from = exists_from + delay(is_flaky) / 4;
            let mut state = self.state();
            // An upload may also be acknowledged although only a part of it was stored.
            let is_torn = state.health == Health::Tearing && (is_lost || random.percent(10));
            if is_torn {
                object.truncate(object.len() / 2);
            }
            tracing::info!("bucket: stores {name}");
            state.uploads.insert(self.user, Instant::now());
            // A repeated upload never replaces an intact copy of the object that takes effect
            // earlier.
            if state
                .objects
                .get(name)
                .is_none_or(|old| old.is_torn || old.exists_from > exists_from)
            {
                let stored =
                    Stored { object, exists_from, listed_from, uploader: self.user, is_torn };
                state.objects.insert(name.to_owned(), stored);
            }
            if is_lost { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
        })
    }

    fn get<'a>(&'a self, name: &'a str, activity: &'a Activity) -> Pending<'a, Bytes> {
        Box::pin(async move {
            self.arrive(Request::Get).await?;
            let stored = self
                .state()
                .objects
                .get(name)
                .cloned()
                .filter(|stored| stored.exists_from <= Instant::now());
            let object = stored.ok_or(io::ErrorKind::NotFound)?.object;
            self.transfer(&object, activity).await;
            Ok(object)
        })
    }

    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        _: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            self.arrive(Request::List).await?;
            let state = self.state();
            let now = Instant::now();
            let listed = state.objects.iter().filter(|(name, stored)| {
                stored.listed_from <= now && name.starts_with(directory.unwrap_or(""))
            });
            Ok(listed
                .rev()
                .map(|(name, stored)| (name.clone(), stored.object.len() as u64))
                .collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            self.arrive(Request::Delete).await?;
            self.state().objects.remove(name);
            Ok(())
        })
    }

    fn stall_timeout(&self) -> Duration {
        STALL_TIMEOUT
    }
}
