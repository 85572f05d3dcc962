//! The HTTP client and the credentials, which follow the changes of their files.

use std::io;
use std::time::Duration;

use aws_credential_types::Credentials;
use tokio::time::Instant;

use super::client::{CaBundle, Client};
use super::config::{Config, Files};
use super::credentials::{Cache, Fetcher};
use super::endpoint::Endpoints;
use super::source::Source;
use crate::point::SettingError;

/// The minimum time between two reads of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The state that the requests to one bucket share.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) cache: Cache,
    /// The bucket's region: the configured one, until the store names another.
    pub(super) region: String,
    config: Config,
    source: Source,
    bundle: Option<CaBundle>,
    loaded_at: Instant,
    /// The error of the last reload, which is logged only once.
    reload_error: Option<SettingError>,
}

impl Session {
    pub(super) fn new(config: Config, region: String) -> Result<Session, SettingError> {
        let bundle = CaBundle::read(&config);
        Ok(Session {
            client: Client::new(&config.variables, bundle.as_ref())?,
            cache: Cache::default(),
            region,
            source: Source::select(&config)?,
            config,
            bundle,
            loaded_at: Instant::now(),
            reload_error: None,
        })
    }

    /// Reloads the files that have changed, and returns the current credentials.
    pub(super) async fn refresh(&mut self, endpoints: &Endpoints) -> io::Result<Credentials> {
        if self.loaded_at.elapsed() >= RELOAD_INTERVAL {
            self.loaded_at = Instant::now();
            let error = self.reload_profiles().and(self.reload_bundle()).err();
            if error != self.reload_error
                && let Some(error) = &error
            {
                tracing::warn!(%error, "cannot reload the bucket's settings; using the old ones");
            }
            self.reload_error = error;
        }
        let fetcher = Fetcher { client: &self.client, endpoints };
        self.cache.get(fetcher.fetch(&self.source)).await
    }

    fn reload_profiles(&mut self) -> Result<(), SettingError> {
        let files = Files::read(&self.config.variables)?;
        if files == self.config.files {
            return Ok(());
        }
        let config = Config::new(self.config.variables.clone(), files)?;
        let source = Source::select(&config)?;
        self.config = config;
        if source != self.source {
            tracing::info!(source = source.origin, "reloaded the bucket's credentials");
            self.source = source;
            self.cache = Cache::default();
        }
        Ok(())
    }

    fn reload_bundle(&mut self) -> Result<(), SettingError> {
        let bundle = CaBundle::read(&self.config);
        if bundle != self.bundle {
            self.client = Client::new(&self.config.variables, bundle.as_ref())?;
            self.bundle = bundle;
            tracing::info!("reloaded the bucket's CA certificates");
        }
        Ok(())
    }
}
