//! `tenure backup restore --prefix`: decides whether keys, znodes or both are restored into the
//! running cluster, and connects to it.

use anyhow::Context;
use clap::{Args, ValueEnum};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_ctl::KeyRestore;
use tenure_ctl::options::Options;
use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_store::{RangeRequest, Snapshot};
use tenure_zookeeper::{Address, Client};

use super::znode_restore::{AcceptedLosses, ZnodeRestore};
use super::{print, znode_plan};
use crate::stderr;

/// The number of keys that are read from the restored state at a time.
const PAGE_KEYS: i64 = 256;

/// The flags of a restore into a running cluster.
#[derive(Debug, Args)]
pub(super) struct LiveRestore {
    /// Restore only the keys, or only the znodes [default: whichever had the prefix]
    #[arg(long, value_name = "KIND", requires = "prefix")]
    only: Option<Namespace>,
    // The addresses in the backup's `/zookeeper/config` are no default: they would lead to the
    // original cluster even if `--endpoints` names a copy.
    /// The cluster's ZooKeeper addresses, separated by commas: HOST:PORT, or tls://HOST:PORT with
    /// --cacert, --cert and --key
    #[arg(long, value_name = "ADDRESSES", env = "ZOOKEEPER_SERVERS")]
    zookeeper: Option<String>,
    /// Authenticate at the ZooKeeper port with the digest scheme
    #[arg(long, value_name = "USER:PASSWORD", env = "ZOOKEEPER_DIGEST", hide_env_values = true)]
    digest: Option<String>,
    #[command(flatten)]
    losses: AcceptedLosses,
    #[command(flatten)]
    how: KeyRestore,
    #[command(flatten)]
    connection: Options,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Namespace {
    Keys,
    Znodes,
}

impl LiveRestore {
    /// Restores the keys and znodes of `state` that have `prefix`. Fails if there are none.
    pub(super) async fn run(&self, state: &Snapshot, prefix: &[u8]) -> Result<(), String> {
        let tree = state.tree();
        let pairs = || -> Box<dyn Iterator<Item = _>> { Box::new(pairs(state, prefix)) };
        let keys = self.includes(Namespace::Keys, pairs().next().is_some());
        let znodes = self.includes(Namespace::Znodes, znode_plan::has_prefix(tree, prefix));
        if !keys && !znodes {
            return Err(self.nothing_found(prefix));
        }
        if self.how.prune && self.only.is_none() && keys != znodes {
            let kind = if keys { "znode" } else { "key" };
            stderr::print_line(&format!(
                "No {kind} had this prefix, so {kind}s are pruned only with --only {kind}s."
            ));
        }
        if !znodes {
            return self.how.run(&self.connection, prefix, &pairs).await;
        }
        let unchanged = |error: anyhow::Error| format!("{error:#}. Nothing was changed");
        let text = str::from_utf8(prefix).context("a prefix of znodes must be UTF-8");
        let text = text.map_err(unchanged)?;
        let mut client = self.connect().await.map_err(unchanged)?;
        let restore = async {
            let prepared = ZnodeRestore::prepare(&mut client, self.how, self.losses, tree, text);
            let znodes = prepared.await.map_err(unchanged)?;
            // The keys come between the check of the znodes and their writes, so that a wrong
            // address or login at either port fails before anything is written.
            if keys {
                print("# keys\n")?;
                let run = self.how.run(&self.connection, prefix, &pairs);
                let result = client.keep_alive(run).await;
                let result = result.unwrap_or_else(|error| Err(format!("--zookeeper: {error}")));
                result.map_err(|why| {
                    format!("{why}. The znodes were left as they are: see --only znodes")
                })?;
                print("# znodes\n")?;
            }
            znodes.run(&mut client).await.map_err(|error| format!("{error:#}"))
        };
        let result = restore.await;
        client.close().await;
        result
    }

    /// Whether the restore covers `namespace`. If nothing in it had the prefix, a prune would
    /// delete all that has the prefix now, so the namespace must be named.
    fn includes(&self, namespace: Namespace, had_prefix: bool) -> bool {
        self.only.map_or(had_prefix, |only| only == namespace && (had_prefix || self.how.prune))
    }

    fn nothing_found(&self, prefix: &[u8]) -> String {
        let kind = match self.only {
            None => "key or znode",
            Some(Namespace::Keys) => "key",
            Some(Namespace::Znodes) => "znode",
        };
        let advice = if self.how.prune {
            "To delete all that has it now, add --only keys or --only znodes"
        } else {
            "`tenure backup log` shows when each was created and deleted"
        };
        format!("no {kind} had the prefix \"{}\" at that moment. {advice}", prefix.escape_ascii())
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let addresses = self.zookeeper.as_ref().context(
            "znodes with this prefix are restored through the cluster's ZooKeeper port: \
             add --zookeeper HOST:PORT",
        )?;
        // Parsed only here, so that an unrelated ZOOKEEPER_SERVERS cannot fail other restores.
        let addresses: Result<Vec<Address>, _> = addresses.split(',').map(str::parse).collect();
        let addresses = addresses.map_err(anyhow::Error::msg).context("--zookeeper")?;
        let mut settings = TlsSettings::default();
        [settings.trusted_ca_file, settings.cert_file, settings.key_file] =
            self.connection.tls_files();
        let tls = Tls::for_urls(&settings, &TlsProtocol::lenient(), &[])?;
        let mut client = Client::connect(&addresses, &tls).await.context("--zookeeper")?;
        if let Some(credentials) = &self.digest {
            client.authenticate(credentials).await.context("--digest")?;
        }
        Ok(client)
    }
}

/// Iterates over the key-value pairs whose keys have `prefix`, in key order.
fn pairs(state: &Snapshot, prefix: &[u8]) -> impl Iterator<Item = Result<KeyValue, String>> {
    let mut next = Some(if prefix.is_empty() { vec![0] } else { prefix.to_vec() });
    let pages = std::iter::from_fn(move || {
        let request = RangeRequest {
            key: next.take()?.into(),
            range_end: "\0".into(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let page = state.range(&request).expect("the latest revision can be read").kvs;
        next = page.last().map(|last| [&last.key[..], b"\0"].concat());
        Some(page)
    });
    pages.flatten().take_while(|pair| pair.key.starts_with(prefix)).map(|pair| {
        let value = pair.value.read().map_err(|error| {
            format!("cannot read the value of {}: {error}", pair.key.escape_ascii())
        })?;
        Ok(KeyValue { key: pair.key, value, lease: pair.lease, ..KeyValue::default() })
    })
}
