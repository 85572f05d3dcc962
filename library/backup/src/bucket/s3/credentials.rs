//! Fetches credentials from their source, and renews them before they expire.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use aws_config::ecs::EcsCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::sso::SsoCredentialsProvider;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::time::Instant;

use super::client::{Client, MAX_MESSAGE_BYTES};
use super::config::{FileReader, is_word, read_file, with_causes};
use super::endpoint::Endpoints;
use super::source::{Provider, Role, Source, Sso};
use crate::bucket::{Pending, within};

/// The timeout of a fetch. It is below the bucket's, so that the error names the source.
const FETCH_TIMEOUT: Duration = Duration::from_secs(55);
/// The minimum time for which credentials that have not expired are used.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// The credentials that were last fetched.
#[derive(Default)]
pub(super) struct Cache(Option<Cached>);

struct Cached {
    credentials: Credentials,
    /// The time of the last fetch, even if it has failed.
    fetched_at: Instant,
    renew_after: Duration,
}

impl Cache {
    /// Returns the credentials. Awaits `fetch` whenever half of their remaining lifetime has
    /// passed, and keeps them until they expire if that fails.
    pub(super) async fn get(&mut self, fetch: Pending<'_, Credentials>) -> io::Result<Credentials> {
        if let Some(cached) = self.unexpired()
            && cached.fetched_at.elapsed() < cached.renew_after.max(MIN_RENEWAL_INTERVAL)
        {
            return Ok(cached.credentials.clone());
        }
        let credentials = match (fetch.await, self.unexpired()) {
            (Ok(credentials), _) => credentials,
            (Err(error), None) => return Err(error),
            (Err(error), Some(cached)) => {
                tracing::warn!(%error, "cannot renew the bucket's credentials; using the old ones");
                cached.credentials.clone()
            }
        };
        self.0 = Some(Cached {
            credentials: credentials.clone(),
            fetched_at: Instant::now(),
            renew_after: lifetime(&credentials) / 2,
        });
        Ok(credentials)
    }

    /// Makes a renewal due, because the store has refused a request. Credentials can be revoked
    /// before they expire.
    pub(super) fn on_refused(&mut self) {
        if let Some(cached) = &mut self.0 {
            cached.renew_after = Duration::ZERO;
        }
    }

    fn unexpired(&self) -> Option<&Cached> {
        self.0.as_ref().filter(|cached| !lifetime(&cached.credentials).is_zero())
    }
}

fn lifetime(credentials: &Credentials) -> Duration {
    let until = |expiry: SystemTime| expiry.duration_since(SystemTime::now()).unwrap_or_default();
    credentials.expiry().map_or(Duration::MAX, until)
}

/// The means to reach the services that issue credentials.
pub(super) struct Fetcher<'a> {
    pub(super) client: &'a Client,
    pub(super) endpoints: &'a Endpoints,
    pub(super) token_reader: &'a FileReader,
}

impl Fetcher<'_> {
    /// Fetches new credentials. An error names the setting that has selected `source`.
    pub(super) fn fetch<'a>(&'a self, source: &'a Source) -> Pending<'a, Credentials> {
        Box::pin(async move {
            let result = within(FETCH_TIMEOUT, Box::pin(self.ask(&source.provider))).await;
            result.and_then(validate).map_err(|error| {
                let why = with_causes(&error);
                io::Error::other(format!("no credentials from {}: {why}", source.origin))
            })
        })
    }

    async fn ask(&self, provider: &Provider) -> io::Result<Credentials> {
        let local = || {
            ProviderConfig::without_region()
                .with_behavior_version(Some(BehaviorVersion::latest()))
                .with_http_client(self.client.without_proxy().for_credentials())
        };
        match provider {
            Provider::Keys(keys) => Ok(keys.clone()),
            Provider::Process { program, arguments } => run_process(program, arguments).await,
            Provider::AssumedRole { role, caller } => self.assume_role(role, caller).await,
            Provider::WebIdentity { role, token_file } => self.web_identity(role, token_file).await,
            Provider::Sso(sso) => provide(self.sso(sso)).await,
            Provider::Container => {
                provide(EcsCredentialsProvider::builder().configure(&local()).build()).await
            }
            Provider::Instance { endpoint } => {
                let mut client = aws_config::imds::Client::builder().configure(&local());
                if let Some(endpoint) = endpoint {
                    client = client.endpoint(endpoint).map_err(io::Error::other)?;
                }
                let builder = ImdsCredentialsProvider::builder().configure(&local());
                provide(builder.imds_client(client.build()).build()).await
            }
        }
    }

    fn sts(&self) -> aws_sdk_sts::config::Builder {
        let shared = SdkConfig::builder()
            .behavior_version(BehaviorVersion::latest())
            .http_client(self.client.for_credentials())
            .region(Region::new(self.endpoints.region.clone()));
        let builder = aws_sdk_sts::config::Builder::from(&shared.build());
        let variant = self.endpoints.sts_variant;
        match &self.endpoints.sts {
            Some(url) => builder.endpoint_url(url.as_str()),
            None => builder.use_fips(variant.is_fips).use_dual_stack(variant.is_dual_stack),
        }
    }

    async fn assume_role(&self, role: &Role, caller: &Source) -> io::Result<Credentials> {
        let caller = self.fetch(caller).await?;
        let request =
            aws_sdk_sts::Client::from_conf(self.sts().credentials_provider(caller).build())
                .assume_role()
                .role_arn(&role.arn)
                .role_session_name(&role.session_name)
                .set_external_id(role.external_id.clone())
                .set_duration_seconds(role.duration_s);
        from_sts(request.send().await.map_err(io::Error::other)?.credentials)
    }

    async fn web_identity(&self, role: &Role, token_file: &Path) -> io::Result<Credentials> {
        let token_file = token_file.to_owned();
        let token = self.token_reader.run(move || read_file(&token_file)).await??;
        let request = aws_sdk_sts::Client::from_conf(self.sts().build())
            .assume_role_with_web_identity()
            .role_arn(&role.arn)
            .role_session_name(&role.session_name)
            .web_identity_token(token.trim());
        from_sts(request.send().await.map_err(io::Error::other)?.credentials)
    }

    fn sso(&self, sso: &Sso) -> SsoCredentialsProvider {
        let config =
            ProviderConfig::without_region().with_http_client(self.client.for_credentials());
        let mut builder = SsoCredentialsProvider::builder()
            .configure(&config)
            .start_url(&sso.start_url)
            .region(Region::new(sso.region.clone()))
            .account_id(&sso.account_id)
            .role_name(&sso.role_name);
        builder.set_session_name(sso.session.clone());
        builder.build()
    }
}

async fn provide(provider: impl ProvideCredentials) -> io::Result<Credentials> {
    provider.provide_credentials().await.map_err(io::Error::other)
}

/// Checks the parts of the credentials that are sent in HTTP headers.
fn validate(credentials: Credentials) -> io::Result<Credentials> {
    if is_word(credentials.access_key_id()) && credentials.session_token().is_none_or(is_word) {
        Ok(credentials)
    } else {
        Err(io::Error::other("the key id and the token must each be one word of printable ASCII"))
    }
}

fn from_sts(issued: Option<aws_sdk_sts::types::Credentials>) -> io::Result<Credentials> {
    let issued = issued.ok_or_else(|| io::Error::other("the response of STS is empty"))?;
    let expiry = SystemTime::try_from(issued.expiration).map_err(io::Error::other)?;
    let token = Some(issued.session_token);
    Ok(Credentials::new(issued.access_key_id, issued.secret_access_key, token, Some(expiry), "sts"))
}

/// Runs a `credential_process`. The provider of `aws-config` needs a shell, which the container
/// image lacks.
async fn run_process(program: &Path, arguments: &[String]) -> io::Result<Credentials> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (output, complaint) =
        tokio::try_join!(read_pipe(child.stdout.take()), read_pipe(child.stderr.take()))?;
    let status = child.wait().await?;
    if !status.success() {
        return Err(io::Error::other(format!("{status}: {complaint:.1000}")));
    }
    parse_output(&output).ok_or_else(|| {
        io::Error::other(
            "the output must be JSON with Version 1, AccessKeyId and SecretAccessKey, and any \
             Expiration must be a time in ISO 8601",
        )
    })
}

async fn read_pipe(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    pipe.expect("the output is piped").take(MAX_MESSAGE_BYTES).read_to_end(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn parse_output(output: &str) -> Option<Credentials> {
    let output: serde_json::Value = serde_json::from_str(output).ok()?;
    let field = |name: &str| output[name].as_str().filter(|text| !text.is_empty());
    let parse_time = |text| {
        OffsetDateTime::parse(text, &Rfc3339)
            .or_else(|_| OffsetDateTime::parse(text, &Iso8601::DEFAULT))
    };
    let credentials = Credentials::new(
        field("AccessKeyId")?,
        field("SecretAccessKey")?,
        field("SessionToken").map(str::to_owned),
        field("Expiration").map(parse_time).transpose().ok()?.map(SystemTime::from),
        "process",
    );
    (output["Version"] == 1).then_some(credentials)
}
