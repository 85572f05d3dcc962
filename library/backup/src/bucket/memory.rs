//! A bucket in memory, for tests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;

use super::{Activity, Bucket, Pending};

#[derive(Default, Debug)]
pub(crate) struct Memory {
    objects: Mutex<BTreeMap<String, Bytes>>,
    pub(crate) is_down: AtomicBool,
    /// Whether objects are transferred at ten bytes per second.
    pub(crate) is_slow: AtomicBool,
    pub(crate) panics: AtomicBool,
    pub(crate) denies_listings: AtomicBool,
    /// Whether listings lack the objects that hold log entries.
    pub(crate) hides_log: AtomicBool,
}

impl Memory {
    pub(crate) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().unwrap()
    }

    async fn transfer(&self, object: &[u8], activity: &Activity) {
        for _ in object.chunks(10).take_while(|_| self.is_slow.load(Ordering::Relaxed)) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            activity.record();
        }
    }

    fn respond<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut BTreeMap<String, Bytes>) -> Option<T>,
    ) -> Pending<'static, T> {
        assert!(!self.panics.load(Ordering::Relaxed), "the test has asked for a panic");
        let result = if self.is_down.load(Ordering::Relaxed) {
            Err(std::io::ErrorKind::ConnectionRefused)
        } else {
            request(&mut self.objects()).ok_or(std::io::ErrorKind::NotFound)
        };
        Box::pin(std::future::ready(result.map_err(Into::into)))
    }
}

impl Bucket for Memory {
    fn put<'a>(&'a self, name: &'a str, object: Bytes, activity: &'a Activity) -> Pending<'a, ()> {
        Box::pin(async move {
            self.transfer(&object, activity).await;
            self.respond(|all| Some(all.insert(name.to_owned(), object))).await.map(drop)
        })
    }

    fn get<'a>(&'a self, name: &'a str, activity: &'a Activity) -> Pending<'a, Bytes> {
        Box::pin(async move {
            let object = self.respond(|all| all.get(name).cloned()).await?;
            self.transfer(&object, activity).await;
            Ok(object)
        })
    }

    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        _: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>> {
        if self.denies_listings.load(Ordering::Relaxed) {
            return Box::pin(std::future::ready(Err(std::io::ErrorKind::PermissionDenied.into())));
        }
        let hides_log = self.hides_log.load(Ordering::Relaxed);
        self.respond(|all| {
            let is_hidden = |name: &str| hides_log && name.contains("/log-");
            let listed = all.iter().filter(|(name, _)| {
                name.starts_with(directory.unwrap_or_default()) && !is_hidden(name)
            });
            Some(listed.map(|(name, object)| (name.clone(), object.len() as u64)).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.respond(|all| all.remove(name).map(drop))
    }
}
