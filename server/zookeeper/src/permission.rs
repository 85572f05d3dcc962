//! The text form of an ACL entry.

use std::fmt;
use std::str::FromStr;

use tenure_store::znodes::{AclEntry, perms};

const LETTERS: [(char, i32); 5] = [
    ('c', perms::CREATE),
    ('d', perms::DELETE),
    ('r', perms::READ),
    ('w', perms::WRITE),
    ('a', perms::ADMIN),
];

/// An ACL entry of any scheme. Its text form is that of zkCli: `SCHEME:ID:LETTERS`, such as
/// `world:anyone:cdrwa`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permission {
    pub(crate) perms: i32,
    pub(crate) scheme: String,
    pub(crate) id: String,
}

impl From<AclEntry<'_>> for Permission {
    fn from(AclEntry { perms, scheme, id }: AclEntry<'_>) -> Permission {
        let id = String::from_utf8_lossy(id).into_owned();
        Permission { perms, scheme: scheme.name().to_owned(), id }
    }
}

impl FromStr for Permission {
    type Err = &'static str;

    /// Parses `SCHEME:ID:LETTERS`. The id may contain colons.
    fn from_str(text: &str) -> Result<Permission, &'static str> {
        let parse = || {
            let (scheme, rest) = text.split_once(':')?;
            let (id, letters) = rest.rsplit_once(':')?;
            let add =
                |perms, letter| Some(perms | LETTERS.iter().find(|(known, _)| *known == letter)?.1);
            Some(Permission {
                perms: letters.chars().try_fold(0, add)?,
                scheme: scheme.to_owned(),
                id: id.to_owned(),
            })
        };
        parse().ok_or(
            "expected SCHEME:ID:PERMISSIONS, with the letters c (create), d (delete), r (read), \
             w (write) and a (admin)",
        )
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters: String = LETTERS
            .iter()
            .filter(|(_, bit)| self.perms & bit != 0)
            .map(|(letter, _)| letter)
            .collect();
        write!(f, "{}:{}:{letters}", self.scheme, self.id)
    }
}
