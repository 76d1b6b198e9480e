//! Finds free ports on the loopback address for the brokers of a local cluster.

use std::io;
use std::net::{Ipv4Addr, TcpListener, ToSocketAddrs};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use super::Error;

/// The range of ports to search. It lies below the ephemeral ports that the OS assigns to outgoing
/// connections (from 32768 on Linux, 49152 elsewhere). Otherwise the OS could assign a stopped
/// broker's port to such a connection. The broker could then not restart, and a client that dials
/// the broker could end up connected to itself.
const FROM: u16 = 10_000;
const TO: u16 = 32_000;

/// Returns `count` ports that are currently free on 127.0.0.1. A process never gets the same port
/// twice.
///
/// Another process could still take a port before it is used. To make that unlikely, the search
/// starts at a position derived from the process id and the time.
///
/// # Errors
/// Fails if too few ports are free.
pub fn free_ports(count: usize) -> Result<Vec<u16>, Error> {
    static CURSOR: OnceLock<AtomicU32> = OnceLock::new();
    let cursor = CURSOR.get_or_init(|| AtomicU32::new(starting_point()));
    let span = u32::from(TO - FROM);
    let candidates = (0..span).map(|_| {
        let at = cursor.fetch_add(1, Ordering::Relaxed) % span;
        FROM + at as u16
    });
    let is_free = |port: &u16| listen_once((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let free: Vec<u16> = candidates.filter(is_free).take(count).collect();
    if free.len() < count {
        return Err(Error::NoPorts { wanted: count, from: FROM, to: TO });
    }
    Ok(free)
}

/// Briefly binds an address to check that it is free.
pub(super) fn listen_once(address: impl ToSocketAddrs) -> io::Result<()> {
    TcpListener::bind(address).map(drop)
}

fn starting_point() -> u32 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    // Scramble the process id and the time, so that processes that start at the same moment search
    // different parts of the port range.
    std::process::id().wrapping_mul(7_919) ^ now.subsec_nanos().wrapping_mul(31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_free_and_distinct() {
        let mut ports = free_ports(30).unwrap();
        ports.extend(free_ports(30).unwrap());
        assert!(ports.iter().all(|port| (FROM..TO).contains(port)));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 60);
    }

    #[test]
    fn taken_port_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(listen_once(listener.local_addr().unwrap()).is_err());
    }
}
