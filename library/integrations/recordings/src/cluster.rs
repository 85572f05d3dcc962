//! Three members on real disks. Their connections are in memory, because the files contain the peer
//! URLs, whose ports may not be free when a test opens them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tenure_backup::{ContinuousBackup, Encryption};
use tenure_runtime::{Host, Member, Options, Transport, Url};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep};

use crate::Fallible;
use crate::machines::Machine;

pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];
/// The timeout of any wait. It is far longer than anything takes on a loaded machine.
pub(crate) const TIME_LIMIT: Duration = Duration::from_mins(2);

/// The directory and the network of a cluster.
pub(crate) struct Cluster {
    directory: PathBuf,
    listeners: Listeners,
}

/// The queues of inbound connections, by the members' addresses.
type Listeners = Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>;

impl Cluster {
    pub(crate) fn new(directory: &Path) -> Cluster {
        Cluster { directory: directory.to_owned(), listeners: Listeners::default() }
    }

    /// Returns the options and the state machine with which to start or restore a member.
    pub(crate) async fn prepare<M: Machine>(&self, name: &str) -> Fallible<(Options, M)> {
        let directory = self.directory.join(name);
        fs::create_dir_all(&directory)?;
        let (listener, inbound) = mpsc::unbounded_channel();
        self.listeners.lock().await.insert(format!("{name}:7000"), listener);
        let pipes = Pipes { listeners: self.listeners.clone(), inbound: Mutex::new(inbound) };
        let members = NAMES.map(|it| format!("{it}=http://{it}:7000")).join(",");
        // The sizes keep the archives small.
        let options = Options::new(name, directory.join("data"), &members)
            .host(Host::default().with_transport(pipes))
            .request_timeout(TIME_LIMIT)
            .log_segment_bytes(64 << 10)
            .disk_reserve_bytes(64 << 10);
        Ok((options, M::open_in(&directory)?))
    }

    /// Starts the members `names`, and waits until they serve at the machine's feature level.
    pub(crate) async fn start<M: Machine>(
        &self,
        names: &[&str],
        configure: fn(Options) -> Options,
    ) -> Fallible<Vec<Member<M>>> {
        let mut members = Vec::new();
        for name in names {
            let (options, machine) = self.prepare(name).await?;
            members.push(Member::start(configure(options), machine).await?);
        }
        for member in &members {
            member.read(|_| ()).await?;
            let has_level = async || Ok(member.feature_level() == M::FEATURE_LEVEL);
            eventually("the feature level rises", has_level).await?;
        }
        Ok(members)
    }

    pub(crate) fn continuous_backup(&self) -> Fallible<ContinuousBackup> {
        let url = format!("file://{}/bucket", self.directory.display());
        Ok(ContinuousBackup::open(&url, Encryption::none())?)
    }
}

pub(crate) async fn stop<M: Machine>(members: &[Member<M>]) -> Fallible<()> {
    for member in members {
        member.stop(None).await?;
    }
    Ok(())
}

pub(crate) async fn eventually(
    what: &str,
    mut condition: impl AsyncFnMut() -> Fallible<bool>,
) -> Fallible<()> {
    let deadline = Instant::now() + TIME_LIMIT;
    while !condition().await? {
        if Instant::now() > deadline {
            return Err(format!("not within {TIME_LIMIT:?}: {what}").into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// One member's end of the network.
struct Pipes {
    listeners: Listeners,
    inbound: Mutex<mpsc::UnboundedReceiver<DuplexStream>>,
}

impl Transport for Pipes {
    type Connection = DuplexStream;

    async fn dial(&self, url: &Url) -> io::Result<DuplexStream> {
        let (near, far) = duplex(1 << 16);
        match self.listeners.lock().await.get(url.address()).map(|it| it.send(far)) {
            Some(Ok(())) => Ok(near),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    async fn accept(&self) -> io::Result<DuplexStream> {
        self.inbound.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected.into())
    }
}
