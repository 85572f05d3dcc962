//! A bucket in memory, for tests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;

use super::{Bucket, Pending};

#[derive(Default, Debug)]
pub(crate) struct Memory {
    objects: Mutex<BTreeMap<String, Bytes>>,
    pub(crate) is_down: AtomicBool,
    pub(crate) panics: AtomicBool,
    pub(crate) denies_listings: AtomicBool,
}

impl Memory {
    pub(crate) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().unwrap()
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
    fn put<'a>(&'a self, name: &'a str, object: Bytes) -> Pending<'a, ()> {
        self.respond(|all| {
            all.insert(name.to_owned(), object);
            Some(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Pending<'a, Bytes> {
        self.respond(|all| all.get(name).cloned())
    }

    fn list<'a>(&'a self, directory: Option<&'a str>) -> Pending<'a, Vec<(String, u64)>> {
        if self.denies_listings.load(Ordering::Relaxed) {
            return Box::pin(std::future::ready(Err(std::io::ErrorKind::PermissionDenied.into())));
        }
        self.respond(|all| {
            let listed =
                all.iter().filter(|(name, _)| name.starts_with(directory.unwrap_or_default()));
            Some(listed.map(|(name, object)| (name.clone(), object.len() as u64)).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.respond(|all| all.remove(name).map(drop))
    }
}
