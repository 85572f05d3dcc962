//! Name lookups that outlive their callers' timeouts.
//!
//! The system's resolver waits 5 s for a silent name server before it asks the next one, and does
//! so again for every lookup. A caller with a shorter timeout would never get a result. So a
//! lookup continues in the background, concurrent callers share it, and a recent result stands in
//! for a lookup that is slow. While the resolver is quick, every call gets a fresh result.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The time for which a caller waits for a lookup before it uses the previous result.
const SLOW_LOOKUP: Duration = Duration::from_millis(250);
/// The time for which a result may stand in for a slow lookup.
const MAX_RESULT_AGE: Duration = Duration::from_mins(1);
/// The maximum number of names with a running lookup or a recent result.
const MAX_NAMES: usize = 256;

/// Returns the addresses of a host name or IP address, in the system's order of preference.
///
/// # Errors
///
/// Fails if the name is unknown, or no name server responds.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static LOOKUPS: Lookups<String, Vec<SocketAddr>> = Lookups::new();
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let call = |host: String| Ok((host, 0).to_socket_addrs()?.collect());
    let mut addresses = LOOKUPS.get(host.to_owned(), call).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Looks up `hosts` concurrently, so that a slow resolver does not use up the timeout of a
/// connection attempt that follows. That attempt reports any error.
pub async fn prefetch(hosts: &[&str]) {
    let mut lookups = JoinSet::new();
    for &host in hosts {
        let host = host.to_owned();
        lookups.spawn(async move { drop(resolve(&host, 0).await) });
    }
    while lookups.join_next().await.is_some() {}
}

/// Returns the first name of an address.
#[cfg(feature = "tls")]
pub(crate) async fn name_of(address: IpAddr) -> io::Result<String> {
    static LOOKUPS: Lookups<IpAddr, String> = Lookups::new();
    LOOKUPS.get(address, |address| Ok(dns_lookup::lookup_addr(&address)?)).await
}

/// The running and the recent lookups of one kind.
struct Lookups<K, V>(Mutex<BTreeMap<K, watch::Receiver<Lookup<V>>>>);

/// The state of the lookups for one key.
struct Lookup<V> {
    is_running: bool,
    /// The latest result, and the time at which it arrived.
    result: Option<(Result<V, Arc<io::Error>>, Instant)>,
}

impl<V: Clone> Lookup<V> {
    fn recent(&self) -> Option<V> {
        let (result, at) = self.result.as_ref()?;
        if at.elapsed() < MAX_RESULT_AGE { result.clone().ok() } else { None }
    }
}

impl<K: Clone + Ord + Send + 'static, V: Clone + Send + Sync + 'static> Lookups<K, V> {
    const fn new() -> Self {
        Lookups(Mutex::new(BTreeMap::new()))
    }

    async fn get(
        &self,
        key: K,
        call: impl FnOnce(K) -> io::Result<V> + Send + 'static,
    ) -> io::Result<V> {
        let mut lookup = self.start(key, call)?;
        let is_slow = timeout(SLOW_LOOKUP, lookup.wait_for(|it| !it.is_running)).await.is_err();
        if is_slow && let Some(result) = lookup.borrow().recent() {
            return Ok(result);
        }
        let finished = lookup.wait_for(|it| !it.is_running).await.map_err(io::Error::other)?;
        let (result, _) = finished.result.clone().expect("a finished lookup has a result");
        result.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// Returns the running lookup for `key`, after starting one if necessary.
    fn start(
        &self,
        key: K,
        call: impl FnOnce(K) -> io::Result<V> + Send + 'static,
    ) -> io::Result<watch::Receiver<Lookup<V>>> {
        let mut lookups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = lookups.get(&key).filter(|it| it.borrow().is_running) {
            return Ok(running.clone());
        }
        let result = lookups.remove(&key).and_then(|it| it.borrow().result.clone());
        if lookups.len() >= MAX_NAMES {
            lookups.retain(|_, it| it.borrow().is_running);
        }
        if lookups.len() >= MAX_NAMES {
            return Err(io::Error::other("too many name lookups are in progress"));
        }
        let (finish, lookup) = watch::channel(Lookup { is_running: true, result });
        let query = key.clone();
        // A lookup cannot be cancelled, so on tokio's blocking pool it would delay the shutdown.
        std::thread::Builder::new().name("lookup".into()).spawn(move || {
            let result = Some((call(query).map_err(Arc::new), Instant::now()));
            finish.send_replace(Lookup { is_running: false, result });
        })?;
        lookups.insert(key, lookup.clone());
        Ok(lookup)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_slow_lookup_serves_later_callers_until_the_next_result() {
        let lookups = Lookups::<(), u8>::new();
        for (expected, result) in
            [(None, Ok(1)), (Some(1), Err(io::ErrorKind::NotFound)), (None, Ok(2))]
        {
            let (respond, response) = mpsc::channel();
            let slow = lookups.get((), move |()| response.recv().expect("a response"));
            let found = timeout(SLOW_LOOKUP * 2, slow).await.ok();
            assert_eq!(found.map(Result::unwrap), expected);
            let mut shared = lookups.start((), |()| unreachable!()).expect("it is running");
            respond.send(result.map_err(Into::into)).expect("it outlives its caller");
            shared.wait_for(|it| !it.is_running).await.expect("it finishes");
        }
    }
}
