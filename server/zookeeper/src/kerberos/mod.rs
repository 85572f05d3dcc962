//! Kerberos logins (SASL GSSAPI). The optional program `tenure-kerberos` verifies them with the
//! system's library; `kerberos/src/main.rs` describes the lines that are exchanged with it.

mod client;
mod names;

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

pub(crate) use self::client::log_in;
pub use self::names::{NameRules, ShortNames};

const PROGRAM: &str = "tenure-kerberos";
/// The maximum size of a client's token. It is the largest that Active Directory issues.
const MAX_TOKEN_BYTES: usize = 64 << 10;
/// The maximum size of a line from the helper.
const MAX_LINE_BYTES: u64 = 2 * MAX_TOKEN_BYTES as u64;
/// The time after which a helper that does not respond is replaced.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The server's Kerberos identity, from the JAAS file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keytab {
    /// The path of the keytab.
    pub path: PathBuf,
    /// The server's principal, or `*` for any principal in the keytab.
    pub principal: String,
}

/// The error for a helper that cannot be started, or cannot use the keytab.
#[derive(Debug, thiserror::Error)]
#[error("cannot accept Kerberos logins: {0}")]
pub struct KerberosError(io::Error);

/// The result of a step of a login.
pub(crate) enum Step {
    /// The login with this id needs the client's response to this token.
    Continue(u64, Vec<u8>),
    /// The client has authenticated, and has this id in the scheme `sasl`.
    Done(String),
    /// The credentials are bad, for this reason.
    Refused(String),
}

/// The verifier of Kerberos logins. Its clones share one helper process.
#[derive(Clone)]
pub struct Kerberos(Arc<Shared>);

struct Shared {
    keytab: Keytab,
    names: ShortNames,
    /// The running helper. It is started again by the next login after it has failed.
    helper: Arc<Mutex<Option<Helper>>>,
    last_login: AtomicU64,
}

impl Kerberos {
    /// Creates a verifier, without starting its helper.
    pub fn new(keytab: Keytab, names: ShortNames) -> Kerberos {
        let helper = Arc::default();
        Kerberos(Arc::new(Shared { keytab, names, helper, last_login: AtomicU64::new(0) }))
    }

    /// The server's principal, or `*` for any principal in its keytab.
    pub(crate) fn principal(&self) -> &str {
        &self.0.keytab.principal
    }

    /// Starts the helper, so that a mistake is reported before any client logs in. The KDC is not
    /// needed, now or later.
    ///
    /// # Errors
    ///
    /// Fails if `tenure-kerberos` is neither beside this executable nor on the `PATH`, or if the
    /// keytab has no key of the principal.
    pub async fn start(&self) -> Result<(), KerberosError> {
        let helper = Helper::start(&self.0.keytab).await.map_err(KerberosError)?;
        *self.0.helper.lock().await = Some(helper);
        Ok(())
    }

    /// Processes the first token of a login, or the next one of `login`.
    ///
    /// An error says nothing about the credentials. The connection must then be closed without a
    /// response, since a client takes `AuthFailed` as final.
    pub(crate) async fn step(&self, login: Option<u64>, token: &[u8]) -> io::Result<Step> {
        let Shared { keytab, names, helper, last_login } = &*self.0;
        if token.len() > MAX_TOKEN_BYTES {
            return Ok(Step::Refused(format!("the token has more than {MAX_TOKEN_BYTES} bytes")));
        }
        let mut slot = helper.clone().lock_owned().await;
        let verb = if login.is_some() { "step" } else { "begin" };
        let login = login.unwrap_or_else(|| last_login.fetch_add(1, Relaxed));
        let request = format!("{verb} {login} {}\n", BASE64_STANDARD.encode(token));
        let keytab = keytab.clone();
        // The helper has the state of all unfinished logins, so a connection that is closed must
        // not cancel the exchange. If it fails, the helper is dropped, and so killed.
        let exchange = tokio::spawn(async move {
            let mut helper = match slot.take() {
                Some(helper) => helper,
                None => Helper::start(&keytab).await?,
            };
            let response = helper.exchange(&request).await?;
            io::Result::Ok((response, slot.insert(helper).default_realm.clone()))
        });
        let ((word, text), default_realm) = exchange.await??;
        let decoded = || BASE64_STANDARD.decode(&text).map_err(io::Error::other);
        match &*word {
            "continue" => Ok(Step::Continue(login, decoded()?)),
            "done" => Ok(String::from_utf8(decoded()?)
                .ok()
                .and_then(|principal| names.id_of(&principal, &default_realm))
                .map_or_else(|| Step::Refused("the principal has no valid id".into()), Step::Done)),
            "refused" => Ok(Step::Refused(text)),
            _ => Err(io::Error::other(text)),
        }
    }
}

struct Helper {
    _process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    default_realm: String,
}

impl Helper {
    /// Starts a helper that verifies logins.
    async fn start(keytab: &Keytab) -> io::Result<Helper> {
        let mut helper = Helper::spawn(|command| {
            command
                .arg(&keytab.principal)
                .env("KRB5_KTNAME", format!("FILE:{}", keytab.path.display()));
        })?;
        let (word, text) = helper.exchange("").await?;
        if word != "ready" {
            return Err(io::Error::other(format!("{}: {text}", keytab.path.display())));
        }
        helper.default_realm = text;
        Ok(helper)
    }

    fn spawn(configure: impl FnOnce(&mut Command)) -> io::Result<Helper> {
        let beside = std::env::current_exe().map(|path| path.with_file_name(PROGRAM));
        let program = beside.ok().filter(|path| path.exists()).unwrap_or_else(|| PROGRAM.into());
        let mut command = Command::new(program);
        configure(&mut command);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                let advice = "install it beside `tenure`, or on the PATH";
                io::Error::other(format!("cannot run {PROGRAM}: {error}; {advice}"))
            })?;
        let input = process.stdin.take().expect("it is piped");
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        Ok(Helper { _process: process, input, output, default_realm: String::new() })
    }

    /// Sends `request`, and returns the first word and the rest of the next line.
    async fn exchange(&mut self, request: &str) -> io::Result<(String, String)> {
        let mut line = String::new();
        let exchange = async {
            self.input.write_all(request.as_bytes()).await?;
            (&mut self.output).take(MAX_LINE_BYTES).read_line(&mut line).await
        };
        let result = timeout(TIMEOUT, exchange).await;
        let complete = line.strip_suffix('\n').filter(|_| matches!(result, Ok(Ok(_))));
        let (word, text) = complete
            .and_then(|line| line.split_once(' '))
            .ok_or_else(|| io::Error::other(format!("{PROGRAM} has ended or does not respond")))?;
        Ok((word.to_owned(), text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancelled_login_leaves_the_helper_to_the_others() {
        let script = "while read verb login token; do sleep 0.1; echo refused $login; done";
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let (input, output) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        let (output, default_realm) = (BufReader::new(output), String::new());
        let keytab = Keytab { path: "missing".into(), principal: "*".into() };
        let kerberos = Kerberos::new(keytab, ShortNames::default());
        let helper = Helper { _process: process, input, output, default_realm };
        *kerberos.0.helper.lock().await = Some(helper);

        let _ = timeout(Duration::from_millis(10), kerberos.step(Some(1), b"a")).await;
        let next = kerberos.step(Some(2), b"b").await.unwrap();
        assert!(matches!(next, Step::Refused(login) if login == "2"));
    }
}
