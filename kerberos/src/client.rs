//! The client side of the SASL mechanism GSSAPI (RFC 4752 §3.1), without a security layer.

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext};
use libgssapi::oid::GSS_MECH_KRB5;

use crate::login::{Failure, NO_SECURITY_LAYER, parse_name};

/// Logs in to the service `principal` with the default credentials. `exchange` sends a token to the
/// server, and returns the server's.
pub(crate) fn log_in(
    principal: &str,
    mut exchange: impl FnMut(&[u8]) -> Result<Vec<u8>, Failure>,
) -> Result<(), Failure> {
    let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
    let mut context = ClientCtx::new(None, parse_name(principal)?, flags, Some(GSS_MECH_KRB5));
    let ticket = context.step(None, None)?;
    let proof = exchange(ticket.as_deref().unwrap_or_default())?;
    context.step(Some(&proof), None)?;
    let offer = exchange(&[])?;
    context.unwrap(&offer)?;
    exchange(&context.wrap(false, &[NO_SECURITY_LAYER, 0, 0, 0])?).map(drop)
}
