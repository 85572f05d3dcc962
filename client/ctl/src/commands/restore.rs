//! The arguments of `snapshot restore`. The command is implemented outside this crate, because it
//! writes a data directory.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// Arguments of `snapshot restore`, which are compatible with etcdutl.
#[derive(Clone, Debug, Args)]
pub struct RestoreArguments {
    /// The snapshot, of etcd or of Tenure
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The flags that describe the member to create.
    #[command(flatten)]
    pub member: MemberArguments,
    /// Accept a file without a checksum, which was copied from a data directory
    #[arg(long)]
    pub skip_hash_check: bool,
    /// With --keep-revisions: raise the revision by exactly this much
    #[arg(long, value_name = "COUNT", default_value_t = 0, requires = "mark_compacted")]
    pub bump_revision: u64,
    /// With --keep-revisions: mark everything up to the new revision as compacted, so that watches
    /// restart
    #[arg(long)]
    pub mark_compacted: bool,
}

/// The flags that describe the member whose data directory a restore creates.
#[derive(Clone, Debug, Args)]
pub struct MemberArguments {
    /// The directory to create [default for `snapshot restore`: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<OsString>,
    /// The directory for the log, if the member is started with this flag [default:
    /// DATA-DIR/member/wal]
    #[arg(long, value_name = "DIR")]
    pub wal_dir: Option<OsString>,
    /// Name of the member
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub name: OsString,
    /// All members of the new cluster: name=url,name=url [default: this member alone]
    #[arg(long, value_name = "MEMBERS")]
    pub initial_cluster: Option<OsString>,
    /// Distinguishes clusters with the same members [default: etcd-cluster]
    #[arg(long, value_name = "TOKEN")]
    pub initial_cluster_token: Option<OsString>,
    /// The peer URLs that the member advertises [default: http://localhost:2380]
    #[arg(long, value_name = "URLS")]
    pub initial_advertise_peer_urls: Option<OsString>,
    /// Continue at the restored revision, with its history, as etcd does. Only safe if no client
    /// has seen a later revision
    #[arg(long)]
    pub keep_revisions: bool,
    /// Let clients renew the restored leases, as etcd does. Only safe if no lock was acquired after
    /// the restored state
    #[arg(long)]
    pub keep_leases: bool,
}
