//! Notifications to systemd for a service with `Type=notify`: datagrams to the socket that
//! `NOTIFY_SOCKET` names.
//!
//! Source: sd_notify(3).

use std::ffi::OsString;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, io, thread};

use tenure_server::{OnPhase, Phase};

const VARIABLE: &str = "NOTIFY_SOCKET";
/// The time between two extensions of the start timeout, which is 90 s by default.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
/// The time that each extension asks for. It leaves room for a thread that runs late.
const EXTENSION: Duration = Duration::from_mins(1);

/// Returns a callback that reports the member's phase to systemd, and extends the start timeout
/// until the member is ready or stops. Does nothing unless `NOTIFY_SOCKET` is set.
pub(crate) fn systemd() -> io::Result<OnPhase> {
    let Some(socket) = env::var_os(VARIABLE).filter(|name| !name.is_empty()) else {
        return Ok(Arc::new(drop));
    };
    let notify = move |state: &str| {
        if let Err(error) = send(&socket, state) {
            tracing::warn!("cannot notify systemd at {}: {error}", socket.display());
        }
    };
    let (started, has_started) = mpsc::channel();
    // Some steps of a start block the runtime for as long as they read the data directory.
    let extend = notify.clone();
    thread::Builder::new().name("start-timeout".to_owned()).spawn(move || {
        while has_started.recv_timeout(EXTENSION_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            extend(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
        }
    })?;
    Ok(Arc::new(move |phase| {
        if matches!(phase, Phase::Ready | Phase::Stopping) {
            // The thread has ended if this is not the first such phase.
            let _ = started.send(());
        }
        notify(&state(&phase));
    }))
}

fn state(phase: &Phase) -> String {
    match phase {
        Phase::CatchingUp { progress } => format!("STATUS={progress}"),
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
