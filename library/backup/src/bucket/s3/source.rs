//! The choice of a source of credentials, in the order of the AWS CLI. This module does no I/O, so
//! a setting that cannot work is refused at the start.

use std::path::PathBuf;

use aws_credential_types::Credentials;

use super::config::{Config, Setting};
use crate::point::SettingError;

/// The maximum number of roles that are assumed one after the other.
const MAX_CHAINED_ROLES: usize = 16;

/// A source of credentials, and the setting that has selected it.
#[derive(Clone, PartialEq)]
pub(super) struct Source {
    pub(super) origin: String,
    pub(super) provider: Provider,
}

#[derive(Clone, PartialEq)]
pub(super) enum Provider {
    Keys(Credentials),
    Process { program: PathBuf, arguments: Vec<String> },
    AssumedRole { role: Role, caller: Box<Source> },
    WebIdentity { role: Role, token_file: PathBuf },
    Sso(Sso),
    Container,
    Instance { endpoint: Option<String> },
}

#[derive(Clone, PartialEq)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) session_name: String,
    pub(super) external_id: Option<String>,
    pub(super) duration_s: Option<i32>,
}

/// A role in IAM Identity Center, for which `aws sso login` has stored a token.
#[derive(Clone, PartialEq)]
pub(super) struct Sso {
    pub(super) session: Option<String>,
    pub(super) start_url: String,
    pub(super) region: String,
    pub(super) account_id: String,
    pub(super) role_name: String,
}

/// The result of looking for one kind of source: `None` if it is not configured.
type Found = Result<Option<Source>, SettingError>;

impl Source {
    pub(super) fn select(config: &Config) -> Result<Source, SettingError> {
        let profile = Profile { config, name: &config.profile, depth: 0 };
        first(&[&|| environment(config), &|| profile.source(), &|| container(config)])?
            .map_or_else(|| instance(config), Ok)
    }

    /// Whether this source is selected only for lack of any other.
    pub(super) fn is_fallback(&self) -> bool {
        matches!(self.provider, Provider::Container | Provider::Instance { .. })
    }
}

fn first(candidates: &[&dyn Fn() -> Found]) -> Found {
    candidates.iter().find_map(|find| find().transpose()).transpose()
}

fn environment(config: &Config) -> Found {
    keys(|name| config.variables.get(name))
}

/// Looks for static keys. Their names in a profile differ from the variables only in case.
fn keys(get: impl Fn(&str) -> Option<Setting>) -> Found {
    let Some(id) = get("AWS_ACCESS_KEY_ID") else { return Ok(None) };
    let secret =
        get("AWS_SECRET_ACCESS_KEY").ok_or_else(|| id.error("needs AWS_SECRET_ACCESS_KEY"))?;
    if secret.value.contains(char::is_control) {
        return Err(secret.error("must be one line of printable text"));
    }
    let token = get("AWS_SECURITY_TOKEN").or_else(|| get("AWS_SESSION_TOKEN"));
    let token = token.map(Setting::word).transpose()?;
    let keys = Credentials::new(id.clone().word()?, secret.value, token, None, "keys");
    Ok(Some(Source { origin: id.origin, provider: Provider::Keys(keys) }))
}

fn container(config: &Config) -> Found {
    let variables = &config.variables;
    let origin = if let Some(path) = variables.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        if !path.value.starts_with('/') || path.value.parse::<http::Uri>().is_err() {
            return Err(path.error("must be a path such as /v2/credentials/ID"));
        }
        path.origin
    } else if let Some(url) = variables.get("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        url.url()?;
        url.origin
    } else {
        return Ok(None);
    };
    if let Some(token) = variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN")
        && !token.value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
    {
        return Err(token.error("must be one line of printable ASCII"));
    }
    Ok(Some(Source { origin, provider: Provider::Container }))
}

fn instance(config: &Config) -> Result<Source, SettingError> {
    let url = config.get("AWS_EC2_METADATA_SERVICE_ENDPOINT", "ec2_metadata_service_endpoint");
    let endpoint = url.as_ref().map(Setting::url).transpose()?.map(String::from);
    let origin = format!("AWS_ACCESS_KEY_ID, {}, or the EC2 instance", config.file_names());
    Ok(Source { origin, provider: Provider::Instance { endpoint } })
}

/// A profile, which the selected one reaches through `depth` references by `source_profile`.
struct Profile<'a> {
    config: &'a Config,
    name: &'a str,
    depth: usize,
}

impl Profile<'_> {
    fn source(&self) -> Found {
        first(&[
            // A profile with both a role and keys can be its own `source_profile`.
            &|| if self.depth > 0 { self.keys() } else { Ok(None) },
            &|| self.assumed_role(),
            &|| self.web_identity(),
            &|| self.sso(),
            &|| self.keys(),
            &|| self.process(),
            &|| self.refuse_interactive("login_session").map(|()| None),
        ])
    }

    fn get(&self, key: &str) -> Option<Setting> {
        self.config.key(self.name, key)
    }

    fn keys(&self) -> Found {
        keys(|name| self.get(&name.to_ascii_lowercase()))
    }

    fn refuse_interactive(&self, key: &str) -> Result<(), SettingError> {
        let Some(setting) = self.get(key) else { return Ok(()) };
        Err(setting.error(format!(
            "is not supported; select a profile with `credential_process = aws configure \
             export-credentials --profile {}`",
            self.name
        )))
    }

    fn assumed_role(&self) -> Found {
        let Some(arn) = self.get("role_arn") else { return Ok(None) };
        if self.get("web_identity_token_file").is_some() {
            return Ok(None);
        }
        self.refuse_interactive("mfa_serial")?;
        let caller = match (self.get("source_profile"), self.get("credential_source")) {
            (Some(name), None) => self.source_profile(&name)?,
            (None, Some(name)) => self.credential_source(&name)?,
            _ => return Err(arn.error("needs either source_profile or credential_source")),
        };
        let role = self.role(arn.value, self.get("role_session_name"))?;
        let provider = Provider::AssumedRole { role, caller: Box::new(caller) };
        Ok(Some(Source { origin: arn.origin, provider }))
    }

    fn source_profile(&self, name: &Setting) -> Result<Source, SettingError> {
        self.config.require_profile(name)?;
        if self.depth == MAX_CHAINED_ROLES {
            return Err(name.error("must not form a cycle"));
        }
        let profile = Profile { config: self.config, name: &name.value, depth: self.depth + 1 };
        profile.source()?.ok_or_else(|| name.error("must name a profile with credentials"))
    }

    fn credential_source(&self, name: &Setting) -> Result<Source, SettingError> {
        match name.value.to_ascii_lowercase().as_str() {
            "environment" => {
                environment(self.config)?.ok_or_else(|| name.error("needs AWS_ACCESS_KEY_ID"))
            }
            "ecscontainer" => container(self.config)?
                .ok_or_else(|| name.error("needs AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")),
            "ec2instancemetadata" => {
                Ok(Source { origin: name.origin.clone(), ..instance(self.config)? })
            }
            _ => Err(name.error("must be Environment, EcsContainer or Ec2InstanceMetadata")),
        }
    }

    fn role(&self, arn: String, session_name: Option<Setting>) -> Result<Role, SettingError> {
        let seconds = |it: Setting| it.value.parse().map_err(|_| it.error("must be a number"));
        Ok(Role {
            arn,
            session_name: session_name.map_or_else(|| "tenure".to_owned(), |name| name.value),
            external_id: self.get("external_id").map(|id| id.value),
            duration_s: self.get("duration_seconds").map(seconds).transpose()?,
        })
    }

    fn web_identity(&self) -> Found {
        let get = |variable, key| {
            if self.depth == 0 { self.config.get(variable, key) } else { self.get(key) }
        };
        let Some(file) = get("AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file") else {
            return Ok(None);
        };
        let arn = get("AWS_ROLE_ARN", "role_arn")
            .ok_or_else(|| file.error("needs AWS_ROLE_ARN or role_arn"))?;
        let provider = Provider::WebIdentity {
            role: self.role(arn.value, get("AWS_ROLE_SESSION_NAME", "role_session_name"))?,
            token_file: self.config.variables.expand(&file.value),
        };
        Ok(Some(Source { origin: file.origin, provider }))
    }

    fn sso(&self) -> Found {
        let Some(given) = self.get("sso_role_name").or_else(|| self.get("sso_account_id")) else {
            return Ok(None);
        };
        let session = self.get("sso_session").map(|session| session.value);
        let require = |key| {
            let shared = session.as_ref().and_then(|session| self.config.sso_key(session, key));
            shared.or_else(|| self.get(key)).ok_or_else(|| given.error(format!("needs {key}")))
        };
        let sso = Sso {
            start_url: require("sso_start_url")?.value,
            region: require("sso_region")?.region()?,
            account_id: require("sso_account_id")?.value,
            role_name: require("sso_role_name")?.value,
            session,
        };
        Ok(Some(Source { origin: given.origin, provider: Provider::Sso(sso) }))
    }

    fn process(&self) -> Found {
        let Some(command) = self.get("credential_process") else { return Ok(None) };
        let mut words = shlex::split(&command.value).unwrap_or_default().into_iter();
        let program =
            words.next().ok_or_else(|| command.error("must be a command with balanced quotes"))?;
        let provider = Provider::Process { program: program.into(), arguments: words.collect() };
        Ok(Some(Source { origin: command.origin, provider }))
    }
}
