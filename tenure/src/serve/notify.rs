//! Notifications to systemd for a service with `Type=notify`: datagrams to the socket that
//! `NOTIFY_SOCKET` names.
//!
//! Source: sd_notify(3).

use std::env;
use std::ffi::OsString;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

use tenure_server::{OnPhase, Phase};

const VARIABLE: &str = "NOTIFY_SOCKET";
/// The extra start-up time, in microseconds, that a member requests from systemd with each progress
/// report while it catches up. It exceeds the interval between reports.
const EXTENSION_US: u64 = 60_000_000;

/// Returns a callback that reports the member's phase to systemd. It does nothing unless
/// `NOTIFY_SOCKET` is set.
pub(crate) fn systemd() -> OnPhase {
    let socket = env::var_os(VARIABLE).filter(|name| !name.is_empty());
    Arc::new(move |phase| {
        if let Some(name) = &socket
            && let Err(error) = send(name, &state(&phase))
        {
            tracing::warn!("cannot notify systemd at {}: {error}", name.display());
        }
    })
}

fn state(phase: &Phase) -> String {
    match phase {
        Phase::CatchingUp { progress } => {
            format!("STATUS={progress}\nEXTEND_TIMEOUT_USEC={EXTENSION_US}")
        }
        Phase::Ready => "READY=1\nSTATUS=serving".to_owned(),
        Phase::Stopping => "STOPPING=1\nSTATUS=stopping".to_owned(),
    }
}

fn send(name: &OsString, state: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    // A receiver that does not read must not block the member.
    socket.set_nonblocking(true)?;
    match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => send_abstract(&socket, name, state)?,
        None => socket.send_to(state.as_bytes(), name)?,
    };
    Ok(())
}

/// Sends `state` to a Unix socket in the abstract namespace, which only Linux has.
#[cfg(target_os = "linux")]
fn send_abstract(socket: &UnixDatagram, name: &[u8], state: &str) -> io::Result<usize> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;
    socket.send_to_addr(state.as_bytes(), &SocketAddr::from_abstract_name(name)?)
}

#[cfg(not(target_os = "linux"))]
fn send_abstract(_: &UnixDatagram, _: &[u8], _: &str) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
