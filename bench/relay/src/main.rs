//! A TCP relay that delays all traffic, to simulate a longer network path.
//!
//! ```text
//! relay ADDRESS TARGET DELAY_US
//! ```

#![forbid(unsafe_code)]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, target, delay_us] = &arguments[..] else {
        return Err("usage: relay ADDRESS TARGET DELAY_US".into());
    };
    run(address, target, Duration::from_micros(delay_us.parse()?))
}

/// Relays connections from `address` to `target` until the process is killed. `delay` applies to
/// each direction.
fn run(address: &str, target: &str, delay: Duration) -> Result<()> {
    for near in TcpListener::bind(address)?.incoming() {
        let near = near?;
        let Ok(far) = TcpStream::connect(target) else { continue };
        forward(near.try_clone()?, far.try_clone()?, delay)?;
        forward(far, near, delay)?;
    }
    Ok(())
}

/// Starts copying bytes from `from` to `to`, each after `delay`.
///
/// Uses threads, because tokio's timers are only accurate to a millisecond.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, queue) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1_024);
    thread::spawn(move || {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in queue {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
