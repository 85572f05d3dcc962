//! A client's side of a Kerberos login, with which a rehearsal tries a member's keytab.

use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::Helper;
use crate::client::Client;

/// Logs `client` in to the service `principal`, as the first principal of `keytab`, or else with
/// the user's ticket cache.
pub(crate) async fn log_in(
    client: &mut Client,
    principal: &str,
    keytab: Option<&Path>,
) -> Result<(), String> {
    let helper = Helper::spawn(|command| {
        command.args(["--log-in", principal]);
        if let Some(path) = keytab {
            // The user's own tickets are neither used nor replaced.
            command.env("KRB5_CLIENT_KTNAME", path).env("KRB5CCNAME", "MEMORY:");
        }
    });
    let mut helper = helper.map_err(|error| error.to_string())?;
    let mut line = String::new();
    loop {
        let (word, text) = helper.exchange(&line).await.map_err(|error| error.to_string())?;
        match &*word {
            "continue" => {}
            "done" => return Ok(()),
            _ if keytab.is_none() => {
                return Err(format!("{text} (pass --keytab FILE, of a client or of a server)"));
            }
            _ => return Err(text),
        }
        let token = BASE64_STANDARD.decode(text).map_err(|error| error.to_string())?;
        let response = client.sasl(&token).await;
        let response = response.map_err(|error| format!("{error}; see the member's log"))?;
        line = BASE64_STANDARD.encode(response.unwrap_or_default()) + "\n";
    }
}
