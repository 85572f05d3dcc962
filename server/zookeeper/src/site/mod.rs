//! The configuration files of a ZooKeeper server, and their translation for Tenure.

mod convert;
mod ensemble;
mod key_store;
mod properties;
mod running;
mod settings;
mod version;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

pub use self::convert::{Conversion, ConvertedFile, TLS13_SUITES, Target};
pub use self::ensemble::{Ensemble, Server};
pub use self::version::Version;

/// The reason why a file of ZooKeeper cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct SiteError {
    path: PathBuf,
    why: String,
}

fn error_at(path: &Path, why: &dyn ToString) -> SiteError {
    SiteError { path: path.to_owned(), why: why.to_string() }
}

/// The entries of a `zoo.cfg`, together with those of its dynamic file.
pub struct ZooCfg {
    path: PathBuf,
    entries: BTreeMap<String, String>,
}

impl ZooCfg {
    /// Reads a `zoo.cfg`, and the file that its `dynamicConfigFile` names.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or has a malformed Unicode escape.
    pub fn read(path: &Path) -> Result<ZooCfg, SiteError> {
        let mut entries = read_properties(path)?;
        if let Some(dynamic) = entries.remove("dynamicConfigFile") {
            // A copy of both files has the dynamic one beside zoo.cfg.
            let dynamic = Path::new(&dynamic);
            let beside = dynamic.file_name().map(|name| path.with_file_name(name));
            let beside = beside.filter(|beside| !dynamic.exists() && beside.exists());
            entries.retain(|key, _| !ensemble::is_membership(key));
            entries.extend(read_properties(beside.as_deref().unwrap_or(dynamic))?);
        }
        Ok(ZooCfg { path: path.to_owned(), entries })
    }

    /// The entries by key.
    pub fn entries(&self) -> &BTreeMap<String, String> {
        &self.entries
    }

    /// Returns the servers that the configuration lists.
    ///
    /// # Errors
    ///
    /// Fails if a line `server.ID` is malformed.
    pub fn ensemble(&self) -> Result<Ensemble, SiteError> {
        Ensemble::of(&self.entries).map_err(|why| error_at(&self.path, &why))
    }
}

/// Reads the file `myid` in a server's `dataDir`.
///
/// # Errors
///
/// Fails if the file cannot be read, or does not begin with a number.
pub fn read_myid(data_dir: &Path) -> Result<u64, SiteError> {
    let path = data_dir.join("myid");
    let text = fs::read_to_string(&path).map_err(|error| error_at(&path, &error))?;
    let id = text.lines().next().and_then(|line| line.trim().parse().ok());
    id.ok_or_else(|| error_at(&path, &"expected the number of a server"))
}

/// Returns the keys and values in a properties file of Java, in order.
///
/// # Errors
///
/// Fails if the file cannot be read, or has a malformed Unicode escape.
pub fn read_java_properties(path: &Path) -> Result<Vec<(String, String)>, SiteError> {
    let bytes = fs::read(path).map_err(|error| error_at(path, &error))?;
    properties::parse(&bytes).ok_or_else(|| error_at(path, &"a \\u escape is malformed"))
}

/// Reads a properties file. As in ZooKeeper, keys and values are trimmed.
fn read_properties(path: &Path) -> Result<BTreeMap<String, String>, SiteError> {
    let pairs = read_java_properties(path)?;
    let trim = |text: &str| text.trim_matches(|it| it <= ' ').to_owned();
    Ok(pairs.iter().map(|(key, value)| (trim(key), trim(value))).collect())
}
