//! Decides which paths the four-letter words and the AdminServer may show. Neither has a login.

use std::borrow::Cow;
use std::sync::Arc;

use tenure_service::activity::escape_key;
use tenure_store::znodes::{Access, Tree, is_valid_path, perms};

use super::shared::Server;

/// The text in place of a path that is not public.
const PROTECTED: &str = "(protected)";

/// The port at which a report was requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Port {
    Clients,
    /// The AdminServer, which may need no certificate although the port for clients does.
    Admin,
}

/// The paths that the reader of a report could also find by listing znodes from the root.
pub(super) enum PublicPaths {
    All,
    /// The paths whose ancestors in this tree an anonymous client may list.
    Listable(Arc<Tree>, Access<'static>),
    Nothing,
}

impl PublicPaths {
    pub(super) fn new(server: &Server, port: Port) -> PublicPaths {
        let options = &server.options;
        let needs_login = !options.required_schemes.is_empty()
            || port == Port::Admin && options.needs_certificates();
        if options.expose_znodes || options.skip_acl && !needs_login {
            PublicPaths::All
        } else if needs_login {
            PublicPaths::Nothing
        } else {
            PublicPaths::Listable(server.lock().processor.tree().clone(), Access::default())
        }
    }

    /// Whether the names of the root's children are public.
    pub(super) fn has_top_level(&mut self) -> bool {
        self.contains(b"/")
    }

    /// Returns a path as text, or a placeholder. A client can watch an invalid path, such as one
    /// with a newline.
    pub(super) fn show<'a>(&mut self, path: &'a [u8]) -> Cow<'a, str> {
        if !self.contains(path) {
            return PROTECTED.into();
        }
        let valid = str::from_utf8(path).ok().filter(|_| is_valid_path(path));
        valid.map_or_else(|| escape_key(path), Into::into)
    }

    fn contains(&mut self, path: &[u8]) -> bool {
        match self {
            PublicPaths::All => true,
            PublicPaths::Listable(tree, access) => {
                let slashes = (0..path.len()).filter(|&at| path[at] == b'/');
                let mut ancestors = slashes.map_while(|at| tree.get(&path[..at]));
                ancestors.all(|node| access.permits(node, perms::READ))
            }
            PublicPaths::Nothing => false,
        }
    }
}
