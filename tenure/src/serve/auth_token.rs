//! Parses `--auth-token`, in etcd's notation: the type of the authentication tokens, and for `jwt`
//! its keys and options.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use tenure_server::{JwtSettings, SignMethod};

/// The default lifetime of a JWT, as in etcd.
const DEFAULT_TTL: Duration = Duration::from_mins(5);

/// The parsed value of `--auth-token`.
#[derive(Clone, Debug)]
pub(super) struct AuthToken {
    /// The JWT settings, or `None` for simple tokens, which the members sign with their own secret.
    pub(super) jwt: Option<JwtSettings>,
    /// Whether tokens are issued. If the flag's value is empty they are not, and users are
    /// identified only by their certificates.
    pub(super) is_enabled: bool,
    /// The names of unrecognised options. As in etcd, they only cause a warning.
    pub(super) unknown: Vec<String>,
}

impl FromStr for AuthToken {
    type Err = String;

    fn from_str(text: &str) -> Result<AuthToken, String> {
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options: Vec<(&str, &str)> = Vec::new();
        for part in parts {
            let option = part.split_once('=').filter(|(_, value)| !value.contains('='));
            let option =
                option.ok_or_else(|| format!("{part:?} is not of the form option=value"))?;
            if options.iter().any(|(name, _)| *name == option.0) {
                return Err(format!("duplicate option {}", option.0));
            }
            options.push(option);
        }
        let mut take = |name: &str| {
            let position = options.iter().position(|(known, _)| *known == name)?;
            Some(options.remove(position).1).filter(|value| !value.is_empty())
        };
        let jwt = match kind {
            "" | "simple" => None,
            "jwt" => Some(JwtSettings {
                method: method(take("sign-method").unwrap_or_default())?,
                public_key: take("pub-key").map(PathBuf::from),
                private_key: take("priv-key").map(PathBuf::from),
                ttl: take("ttl").map_or(Ok(DEFAULT_TTL), ttl)?,
            }),
            _ => return Err("expected simple, or jwt with its options".to_owned()),
        };
        Ok(AuthToken {
            jwt,
            is_enabled: !kind.is_empty(),
            unknown: options.iter().map(|(name, _)| (*name).to_owned()).collect(),
        })
    }
}

fn method(name: &str) -> Result<SignMethod, String> {
    SignMethod::from_name(name).ok_or_else(|| {
        format!(
            "sign-method={name}: expected one of HS, RS, PS with 256, 384 or 512, \
            ES256, ES384, EdDSA"
        )
    })
}

/// Parses the option `ttl`, a duration in Go's notation. A negative value becomes zero, so tokens
/// expire immediately.
fn ttl(text: &str) -> Result<Duration, String> {
    let ns = tenure_ctl::duration::parse_ns(text)
        .ok_or_else(|| format!("ttl={text}: expected a duration such as 10m"))?;
    Ok(Duration::from_nanos(u64::try_from(ns).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(text: &str) -> JwtSettings {
        text.parse::<AuthToken>().unwrap_or_else(|why| panic!("{text}: {why}")).jwt.expect(text)
    }

    #[test]
    fn the_options_are_those_of_etcd() {
        for simple in ["", "simple", "simple,a=b"] {
            assert!(simple.parse::<AuthToken>().is_ok_and(|token| token.jwt.is_none()), "{simple}");
        }
        let settings = jwt("jwt,pub-key=a.pem,priv-key=b.pem,sign-method=RS256,ttl=10m");
        assert_eq!(settings.public_key, Some("a.pem".into()));
        assert_eq!(settings.private_key, Some("b.pem".into()));
        assert_eq!(settings.ttl, Duration::from_mins(10));
        let settings = jwt("jwt,sign-method=EdDSA,priv-key=,ttl=");
        assert_eq!((settings.private_key, settings.ttl), (None, DEFAULT_TTL));
        assert_eq!(jwt("jwt,sign-method=HS256,ttl=-5s").ttl, Duration::ZERO);
        let token: AuthToken = "jwt,sign-method=HS256,frob=1".parse().expect("only a warning");
        assert_eq!(token.unknown, ["frob"]);
    }

    #[test]
    fn what_etcd_refuses_is_refused() {
        for text in [
            "complicated",
            "simple,a",
            "jwt",
            "jwt,",
            "jwt,sign-method",
            "jwt,sign-method=none",
            "jwt,sign-method=rs256",
            "jwt,sign-method=RS256,ttl=5",
            "jwt,sign-method=RS256,priv-key=a=b",
            "jwt,sign-method=RS256,priv-key=a,priv-key=a",
        ] {
            assert!(text.parse::<AuthToken>().is_err(), "{text}");
        }
    }
}
