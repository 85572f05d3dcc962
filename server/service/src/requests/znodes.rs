//! Keeps the requests of etcd's clients from bypassing the protection of znodes.
//!
//! While authentication is disabled, every caller counts as root. That must not extend to znodes,
//! whose ACLs apply regardless.

use tenure_store::znodes::{Migration, Tree, TreeCommand};
use tenure_store::{Access, Caller, ROOT, Snapshot};

use crate::error::Error;
use crate::service::{Service, ZnodeProtection};

impl Service {
    /// Checks that the caller may access all znodes of `state`, whatever their ACLs.
    ///
    /// # Errors
    ///
    /// Fails unless the caller is root, or authentication is disabled and no znode is protected.
    pub fn permit_znodes(&self, state: &Snapshot) -> Result<(), Error> {
        self.permit(state, Access::Root)?;
        let is_protected = match self.shared.znode_protection {
            ZnodeProtection::Nothing => false,
            ZnodeProtection::Acls => state.tree().has_protected_nodes(),
            ZnodeProtection::All => state.tree().own_node_count() > 0,
        };
        // While authentication is disabled, only a certificate can name a user.
        let is_root = state.users().is_enabled()
            || matches!(self.caller(), Some(Caller::User { name, .. }) if name == ROOT);
        if is_protected && !is_root { Err(Error::ProtectedZnodes) } else { Ok(()) }
    }

    /// Returns the current tree, whatever its ACLs.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::read`] and [`Self::permit_znodes`].
    pub async fn all_znodes(&self) -> Result<Tree, Error> {
        let state = self.read().await?.state;
        self.permit_znodes(&state)?;
        Ok(state.tree().clone())
    }

    /// Freezes the tree for good, so that ZooKeeper can take it over, and returns it.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::all_znodes`] and [`Self::execute`]. The tree may then be frozen.
    pub async fn hand_znodes_back(&self) -> Result<Tree, Error> {
        self.all_znodes().await?;
        self.execute(TreeCommand::HandBack, 0).await?;
        let tree = self.all_znodes().await?;
        let is_frozen = tree.migration() == Migration::HandedBack;
        is_frozen.then_some(tree).ok_or_else(|| Error::Internal("an import has begun".to_owned()))
    }

    /// Checks a change by which the caller could become root or a member, and so get all znodes.
    /// If authentication is enabled, the change is authorized when it is applied.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::permit_znodes`] and [`Self::state`].
    pub async fn permit_promotion(&self) -> Result<(), Error> {
        if self.is_auth_enabled() {
            return Ok(());
        }
        self.permit_znodes(&self.state().await?.0)
    }
}
