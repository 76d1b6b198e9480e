//! Finds free ports on the loopback address for the brokers of a local cluster.

use std::io;
use std::net::{Ipv4Addr, TcpListener, ToSocketAddrs, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex};

use tidelog_types::sync::MutexExt;

use super::Error;

/// The range of ports to search. It lies below the ephemeral ports that the OS assigns to outgoing
/// connections (from 32768 on Linux, 49152 elsewhere). Otherwise the OS could assign a stopped
/// broker's port to such a connection. The broker could then not restart, and a client that dials
/// the broker could end up connected to itself.
const FROM: u16 = 10_000;
const TO: u16 = 32_000;

/// How many consecutive ports a process reserves at a time.
const BLOCK: u16 = 50;

/// Returns `count` ports that are currently free on 127.0.0.1. Neither this process nor another
/// that calls this function gets them again while this process runs.
///
/// # Errors
/// Fails if too few ports are free.
pub fn free_ports(count: usize) -> Result<Vec<u16>, Error> {
    static RESERVED: LazyLock<Mutex<Reserved>> = LazyLock::new(Mutex::default);
    let is_free = |port: &u16| listen_once((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let free: Vec<u16> = RESERVED.locked().by_ref().filter(is_free).take(count).collect();
    if free.len() < count {
        return Err(Error::NoPorts { wanted: count, from: FROM, to: TO });
    }
    Ok(free)
}

/// An iterator over the ports that this process has reserved. The process cannot hold the TCP ports,
/// because its brokers must bind them. Instead, it locks a block of ports by binding a UDP socket to
/// the block's first port, and other processes skip that block.
#[derive(Default)]
struct Reserved {
    sockets: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl Reserved {
    fn reserve_block(&mut self) -> Option<()> {
        let blocks = (FROM..TO).step_by(BLOCK.into());
        let count = blocks.len();
        let reserve = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        // Start at a random block, because a stopped cluster may need its old ports for a restart.
        let (first, socket) =
            blocks.cycle().skip(rand::random_range(0..count)).take(count).find_map(reserve)?;
        self.sockets.push(socket);
        self.unused = first..first + BLOCK;
        Some(())
    }
}

impl Iterator for Reserved {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        if self.unused.is_empty() {
            self.reserve_block()?;
        }
        self.unused.next()
    }
}

/// Briefly binds an address to check that it is free.
pub(super) fn listen_once(address: impl ToSocketAddrs) -> io::Result<()> {
    TcpListener::bind(address).map(drop)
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
    fn separate_reservations_share_no_port() {
        let mut reservations: [Reserved; 40] = std::array::from_fn(|_| Reserved::default());
        let mut ports =
            Vec::from_iter(reservations.iter_mut().flat_map(|reserved| reserved.take(60)));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 40 * 60);
    }

    #[test]
    fn taken_port_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(listen_once(listener.local_addr().unwrap()).is_err());
    }
}
