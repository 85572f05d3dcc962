//! The output of the commands `auth`, `user` and `role`.

use std::fmt::Write as _;
use std::iter;

use tenure_api::pb::authpb::Permission;
use tenure_api::pb::authpb::permission::Type;
use tenure_api::pb::etcdserverpb::{AuthRoleGetResponse, AuthStatusResponse, ResponseHeader};

use super::{Format, json};
use crate::operations::prefix_end;
use crate::options::Options;
use crate::stdout::one_line_text;
use crate::{Failure, exit};

/// The `range_end` of a range that has no upper bound.
const NO_END: &[u8] = b"\0";

/// A formatter for the responses of the Auth service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserPrinter {
    is_json: bool,
}

impl UserPrinter {
    pub(crate) fn new(options: &Options) -> Result<Self, Failure> {
        let name = match options.write_out {
            Format::Simple => return Ok(Self { is_json: false }),
            Format::Json => return Ok(Self { is_json: true }),
            Format::Fields => "fields",
            Format::Table => "table",
            Format::Protobuf => "protobuf",
        };
        Err(Failure::new(exit::BAD_FEATURE, format!("{name} not supported as output format")))
    }

    /// Formats the response to a successful change: its header as JSON, or else the message `text`.
    pub(crate) fn done(self, header: Option<&ResponseHeader>, text: &str) -> Vec<u8> {
        if self.is_json { json::line(&json::header(header)) } else { line(text) }
    }

    /// Formats the names of all users or all roles. `kind` is the name of the JSON field.
    pub(crate) fn names(
        self,
        header: Option<&ResponseHeader>,
        kind: &str,
        names: &[String],
    ) -> Vec<u8> {
        if self.is_json {
            return json::line(&json::names(header, kind, names));
        }
        names.iter().flat_map(|name| line(name)).collect()
    }

    /// Formats a user and the user's roles.
    pub(crate) fn user(
        self,
        header: Option<&ResponseHeader>,
        name: &str,
        roles: &[String],
    ) -> Vec<u8> {
        if self.is_json {
            return json::line(&json::names(header, "roles", roles));
        }
        let roles: Vec<&str> =
            iter::once("Roles:").chain(roles.iter().map(String::as_str)).collect();
        [line(&format!("User: {name}")), line(&roles.join(" "))].concat()
    }

    /// Formats a role and its permissions. The simple format lists the readable ranges first, and
    /// then the writable ranges.
    pub(crate) fn role(self, name: &str, response: &AuthRoleGetResponse) -> Vec<u8> {
        if self.is_json {
            return json::line(&json::role(response));
        }
        let mut text = format!("Role {}\n", one_line_text(name));
        for (title, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            writeln!(text, "{title}").expect("a String takes everything");
            let is_so = |permission: &&Permission| {
                [kind, Type::Readwrite].contains(&permission.perm_type())
            };
            for permission in response.perm.iter().filter(is_so) {
                let Permission { key, range_end, .. } = permission;
                let prefix =
                    one_line_text(if prefix_end(key) == range_end { &key[..] } else { b"" });
                let prefix =
                    if prefix.is_empty() { String::new() } else { format!(" (prefix {prefix})") };
                writeln!(text, "\t{}{prefix}", range(key, range_end))
                    .expect("a String takes everything");
            }
        }
        text.into_bytes()
    }

    pub(crate) fn status(self, response: &AuthStatusResponse) -> Vec<u8> {
        if self.is_json {
            return json::line(&json::auth_status(response));
        }
        let AuthStatusResponse { enabled, auth_revision, .. } = response;
        format!("Authentication Status: {enabled}\nAuthRevision: {auth_revision}\n").into_bytes()
    }
}

fn line(text: &str) -> Vec<u8> {
    (one_line_text(text) + "\n").into_bytes()
}

/// Formats a key or a range of keys as etcdctl does.
pub(crate) fn range(key: &[u8], range_end: &[u8]) -> String {
    let text = one_line_text;
    if range_end.is_empty() {
        return text(key);
    }
    if range_end == NO_END {
        return format!("[{}, <open ended>", text(key));
    }
    format!("[{}, {})", text(key), text(range_end))
}
