//! The HTTP client and the credentials, which follow the changes of their files.

use std::io;
use std::time::Duration;

use aws_credential_types::Credentials;
use tokio::time::Instant;

use super::client::{CaBundle, Client};
use super::config::{Config, FileReader, Files};
use super::credentials::{Cache, Fetcher};
use super::endpoint::Endpoints;
use super::source::Source;
use crate::bucket::within;
use crate::point::SettingError;

/// The minimum time between two reads of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a request waits for the files, before it goes on with the old settings.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(4);

/// The state that the requests to one bucket share.
pub(super) struct Session {
    pub(super) cache: Cache,
    /// The bucket's region: the configured one, until the store names another.
    pub(super) region: String,
    settings: Settings,
    settings_reader: FileReader,
    token_reader: FileReader,
    loaded_at: Instant,
    /// The error of the last reload, which is logged only once.
    reload_error: Option<SettingError>,
}

impl Session {
    pub(super) fn new(config: Config, region: String) -> Result<Session, SettingError> {
        let bundle = CaBundle::read(&config);
        let client = Client::new(&config.variables, bundle.as_ref())?;
        Ok(Session {
            cache: Cache::default(),
            region,
            settings: Settings { source: Source::select(&config)?, config, bundle, client },
            settings_reader: FileReader::default(),
            token_reader: FileReader::default(),
            loaded_at: Instant::now(),
            reload_error: None,
        })
    }

    pub(super) fn client(&self) -> Client {
        self.settings.client.clone()
    }

    /// Reloads the files that have changed, and returns the current credentials.
    pub(super) async fn refresh(&mut self, endpoints: &Endpoints) -> io::Result<Credentials> {
        if self.loaded_at.elapsed() >= RELOAD_INTERVAL {
            let error = self.reload().await.err();
            self.loaded_at = Instant::now();
            if error != self.reload_error
                && let Some(error) = &error
            {
                tracing::warn!(%error, "cannot reload the bucket's settings; using the old ones");
            }
            self.reload_error = error;
        }
        let Settings { client, source, .. } = &self.settings;
        let fetcher = Fetcher { client, endpoints, token_reader: &self.token_reader };
        self.cache.get(fetcher.fetch(source)).await
    }

    async fn reload(&mut self) -> Result<(), SettingError> {
        let mut settings = self.settings.clone();
        let read = self.settings_reader.run(move || {
            let result = settings.reload_profiles().and(settings.reload_bundle());
            (settings, result)
        });
        let (settings, result) = within(RELOAD_TIMEOUT, read).await.map_err(|error| {
            SettingError::new(format!("the profiles or the CA bundle cannot be read: {error}"))
        })?;
        if settings.source != self.settings.source {
            tracing::info!(source = settings.source.origin, "reloaded the bucket's credentials");
            self.cache = Cache::default();
        }
        if settings.bundle != self.settings.bundle {
            tracing::info!("reloaded the bucket's CA certificates");
        }
        self.settings = settings;
        result
    }
}

/// The part of a session that depends on files. Its methods block.
#[derive(Clone)]
struct Settings {
    config: Config,
    source: Source,
    bundle: Option<CaBundle>,
    client: Client,
}

impl Settings {
    fn reload_profiles(&mut self) -> Result<(), SettingError> {
        let files = Files::read(&self.config.variables)?;
        if files == self.config.files {
            return Ok(());
        }
        let config = Config::new(self.config.variables.clone(), files)?;
        let source = Source::select(&config)?;
        // A file that is being replaced may be empty, missing or unreadable for a moment.
        if source.is_fallback() && !self.source.is_fallback() {
            return Err(SettingError::new(format!(
                "{} is gone; restart to use the credentials of the container or the instance",
                self.source.origin
            )));
        }
        self.config = config;
        self.source = source;
        Ok(())
    }

    fn reload_bundle(&mut self) -> Result<(), SettingError> {
        let bundle = CaBundle::read(&self.config);
        if bundle != self.bundle {
            self.client = Client::new(&self.config.variables, bundle.as_ref())?;
            self.bundle = bundle;
        }
        Ok(())
    }
}
