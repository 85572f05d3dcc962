//! The operator's description of the cluster.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use tenure_net::Url;
use tenure_server::{Config, ServeError};

use crate::error::SupervisorError;

/// Maximum number of declared members. Every member polls all others.
pub(crate) const MAX_MEMBERS: usize = 64;

/// The members that a cluster should have, and the latest recovery that the operator has requested.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Declaration {
    /// The members. The first one bootstraps and restores the cluster. An empty list means that the
    /// cluster is being shut down, and does not change the membership.
    pub members: Vec<DeclaredMember>,
    /// The latest requested recovery. It may stay in the declaration after it is complete.
    pub recovery: Option<Recovery>,
}

/// A member in a [`Declaration`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredMember {
    /// The member's `--name`.
    pub name: String,
    /// The member's `--initial-advertise-peer-urls`: one `http` or `https` URL.
    pub peer_url: String,
    /// The number of votes that the member gets when it is added; one by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub votes: Option<NonZeroU32>,
    /// The member's election priority. With `None`, the priority can be set by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
}

/// A request to replace the cluster with one that is recovered from a survivor or a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    /// The number of the request. It is stored with the recovered data, and only a higher number
    /// starts another recovery.
    pub number: u64,
    /// The origin of the recovered data.
    pub from: RecoverySource,
    /// The arguments of the restore command.
    #[serde(default)]
    pub args: Vec<String>,
    /// The name of the member whose log a recovery from the survivors continues. It is needed only
    /// if no survivor has all writes of the others.
    pub survivor: Option<String>,
}

/// The origin of the data of a [`Recovery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecoverySource {
    /// The member with the most up-to-date log, as with `--force-new-cluster`.
    Survivors,
    /// The continuous backup, as with `tenure backup restore`.
    Backup,
    /// A snapshot file, as with `tenure snapshot restore`.
    Snapshot,
}

impl DeclaredMember {
    /// Creates a member with one vote, and without a declared priority.
    pub fn new(name: String, peer_url: String) -> DeclaredMember {
        DeclaredMember { name, peer_url, votes: None, priority: None }
    }

    /// Returns the name and the peer URL of the process with these settings.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or does not work in a declared cluster.
    pub fn from_config(config: &Config) -> Result<DeclaredMember, SupervisorError> {
        config.check().map_err(ServeError::from)?;
        let refuse = |why| Err(SupervisorError::Setting(why));
        if config.initial_cluster.is_some() || config.join_existing {
            return refuse("replaces --initial-cluster and --initial-cluster-state: remove them");
        }
        if config.force_new_cluster {
            return refuse("does not work with --force-new-cluster: declare a recovery instead");
        }
        if config.wal_dir.is_some() {
            return refuse("needs all data in --data-dir: remove --wal-dir");
        }
        match config.initial_advertise_peer_urls.as_deref() {
            Some([url]) if url.socket().is_none() => {
                Ok(DeclaredMember::new(config.name.clone(), url.to_string()))
            }
            _ => refuse("needs exactly one http or https URL in --initial-advertise-peer-urls"),
        }
    }

    /// Whether `other` is the same process. Its scheme and its port may change in an upgrade.
    pub(crate) fn is(&self, other: &DeclaredMember) -> bool {
        self.name == other.name && host_of(&self.peer_url) == host_of(&other.peer_url)
    }
}

impl Declaration {
    /// Parses a declaration in JSON.
    ///
    /// # Errors
    ///
    /// Returns a message for the operator if the syntax or a field is invalid.
    pub fn from_json(json: &[u8]) -> Result<Declaration, String> {
        serde_json::from_slice(json).map_err(|error| error.to_string())
    }

    /// Checks that every member has its own name and host, and a valid URL.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.members.len() > MAX_MEMBERS {
            return Err(format!("it has more than {MAX_MEMBERS} members"));
        }
        for (position, member) in self.members.iter().enumerate() {
            let DeclaredMember { name, peer_url, .. } = member;
            if name.is_empty() || name.contains(['=', ',']) {
                return Err(format!("{name:?} is not a valid member name"));
            }
            let Some(host) = host_of(peer_url) else {
                return Err(format!("{peer_url:?} is not an http or https URL with a port"));
            };
            let collides = |other: &DeclaredMember| {
                other.name == *name || host_of(&other.peer_url).as_ref() == Some(&host)
            };
            if self.members[..position].iter().any(collides) {
                return Err(format!("{name} at {peer_url} has the name or host of another member"));
            }
        }
        Ok(())
    }

    pub(crate) fn find(&self, name: &str) -> Option<&DeclaredMember> {
        self.members.iter().find(|member| member.name == name)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Whether `other` declares the same members. Their URLs may differ, because a StatefulSet's
    /// pods derive them from their own flags.
    pub(crate) fn has_same_members(&self, other: &Declaration) -> bool {
        let is_in_other = |member: &DeclaredMember| {
            other.find(&member.name).is_some_and(|it| it.priority == member.priority)
        };
        self.members.len() == other.members.len() && self.members.iter().all(is_in_other)
    }
}

/// Returns the host of a TCP URL, or `None` for any other text.
pub(crate) fn host_of(url: &str) -> Option<String> {
    let url: Url = url.parse().ok()?;
    url.socket().is_none().then(|| url.host().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(second_name: &str, second_url: &str, rest: &str) -> Result<(), String> {
        let json = format!(
            r#"{{"members": [{{"name": "a", "peer_url": "http://a:1"}},
                {{"name": "{second_name}", "peer_url": "{second_url}"}}] {rest}}}"#
        );
        Declaration::from_json(json.as_bytes())?.check()
    }

    #[test]
    fn mistakes_in_a_declaration_are_named() {
        assert_eq!(check("b", "https://[::1]:1", ""), Ok(()));
        for (name, url, rest, error) in [
            ("a", "http://b:1", "", "name or host of another member"),
            ("b", "http://a:2", "", "name or host of another member"),
            ("b=", "http://b:1", "", "not a valid member name"),
            ("b", "b", "", "not an http or https URL"),
            ("b", "unix://b:1", "", "not an http or https URL"),
            ("b", "http://b:1", r#", "recover": {}"#, "unknown field `recover`"),
            ("b", "http://b:1", r#", "recovery": {"number": 1, "from": "s3"}"#, "unknown variant"),
        ] {
            let found = check(name, url, rest).expect_err(error);
            assert!(found.contains(error), "{found}");
        }
    }
}
