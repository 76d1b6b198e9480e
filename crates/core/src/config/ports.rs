//! Finds free ports on the loopback address for the brokers of a local cluster.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, TcpListener, ToSocketAddrs, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex};

use tidelog_types::sync::MutexExt;

/// The range of ports to search. It lies below the ephemeral ports that the OS assigns to outgoing
/// connections (from 32768 on Linux, 49152 elsewhere). Otherwise the OS could assign a stopped
/// broker's port to such a connection. The broker could then not restart, and a client that dials
/// the broker could end up connected to itself.
const FROM: u16 = 10_000;
const TO: u16 = 32_000;

/// How many consecutive ports a process reserves at a time.
const BLOCK: u16 = 50;

/// The most blocks that a process reserves. Then it uses its own again, oldest first.
const BLOCKS_MAX: usize = 200;

/// Returns `count` ports that are currently free on 127.0.0.1. No other process that calls this
/// function gets them while this one runs. This process gets a port again only after 10,000 others, or
/// after all its own if other processes have reserved the rest.
///
/// # Errors
/// Fails if too few ports are free.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    static RESERVED: LazyLock<Mutex<Reserved>> = LazyLock::new(Mutex::default);
    let is_free = |port: &u16| listen_once((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let free: Vec<u16> =
        RESERVED.locked().by_ref().take((TO - FROM).into()).filter(is_free).take(count).collect();
    if free.len() < count {
        let message =
            format!("cannot find {count} free ports on 127.0.0.1 between {FROM} and {TO}");
        return Err(io::Error::other(message));
    }
    Ok(free)
}

/// An iterator over the ports that this process has reserved. The process cannot hold the TCP ports,
/// because its brokers must bind them. Instead, it locks a block of ports by binding a UDP socket to
/// the block's first port, and other processes skip that block.
#[derive(Default)]
struct Reserved {
    blocks: VecDeque<(u16, UdpSocket)>,
    unused: Range<u16>,
}

impl Reserved {
    fn next_block(&mut self) -> Option<()> {
        let new = if self.blocks.len() < BLOCKS_MAX { reserve_block() } else { None };
        let (first, socket) = new.or_else(|| self.blocks.pop_front())?;
        self.blocks.push_back((first, socket));
        self.unused = first..first + BLOCK;
        Some(())
    }
}

fn reserve_block() -> Option<(u16, UdpSocket)> {
    let blocks = (FROM..TO).step_by(BLOCK.into());
    let count = blocks.len();
    let reserve = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
    // Start at a random block, because a stopped cluster may need its old ports for a restart.
    let start = getrandom::u32().ok()? as usize % count;
    blocks.cycle().skip(start).take(count).find_map(reserve)
}

impl Iterator for Reserved {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        if self.unused.is_empty() {
            self.next_block()?;
        }
        self.unused.next()
    }
}

/// Briefly binds an address to check that it is free.
///
/// # Errors
/// If it is not.
pub fn listen_once(address: impl ToSocketAddrs) -> io::Result<()> {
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
    fn a_process_never_runs_out_of_ports() {
        let mut reserved = Reserved::default();
        assert_eq!(reserved.by_ref().take(100_000).count(), 100_000);
        assert!(reserved.blocks.len() <= BLOCKS_MAX);
    }

    #[test]
    fn taken_port_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(listen_once(listener.local_addr().unwrap()).is_err());
    }
}
