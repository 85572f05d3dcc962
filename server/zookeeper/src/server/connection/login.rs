//! Passes the tokens of a Kerberos login to the helper, before their requests are decoded.

use std::io;

use super::{Connection, Stage};
use crate::kerberos::Step;
use crate::wire::opcode;

/// The size of a SASL request without its token: length, xid, opcode, and the token's length.
const HEADER_BYTES: usize = 16;

impl Connection {
    /// Returns the token of the next request, if the request is complete and the helper has to
    /// process the token first.
    pub(super) fn kerberos_token(&self) -> Option<&[u8]> {
        self.server.options.kerberos.as_ref().filter(|_| self.stage == Stage::Open)?;
        let frame_bytes = u32::from_be_bytes(*self.input.first_chunk()?) as usize;
        let frame = self.input.get(..4 + frame_bytes)?;
        let is_sasl = *frame.get(8..12)? == opcode::SASL.to_be_bytes();
        frame.get(HEADER_BYTES..).filter(|_| is_sasl && self.auth.needs_kerberos_step())
    }

    /// Has the helper process the next request's token, if it has to. An error is transient.
    pub(super) async fn step_kerberos(&mut self) -> io::Result<()> {
        let server = self.server.clone();
        let Some((kerberos, token)) = server.options.kerberos.as_ref().zip(self.kerberos_token())
        else {
            return Ok(());
        };
        let result = kerberos.step(self.auth.kerberos_login(), token).await;
        let failure = match &result {
            Ok(Step::Refused(reason)) => Some(("refused a Kerberos login", reason.clone())),
            Err(error) => Some(("cannot verify a Kerberos login", error.to_string())),
            Ok(Step::Continue(..) | Step::Done(_)) => None,
        };
        if let Some((message, reason)) = failure
            && let Some(times) = server.lock().refusals.record_from(self.remote, message)
        {
            tracing::warn!(address = %self.remote, reason, times, "{message}");
        }
        self.auth.set_kerberos_step(result?);
        Ok(())
    }
}
