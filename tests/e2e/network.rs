//! Puts each broker in its own network namespace on a local bridge. To drop packets silently, the
//! sender is given a wrong MAC address for the receiver.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// The host number of the clients. Brokers use their ids.
pub(crate) const CLIENTS: u32 = 254;

/// An unused MAC address.
const NOBODY: &str = "02:74:6c:ff:ff:ff";

/// A host number that no machine has: packets that are routed through it are lost.
const DEAD_GATEWAY: u32 = 253;

/// A bridge and one network namespace per broker, deleted on drop.
#[derive(Debug)]
pub(crate) struct Network {
    name: String,
    /// The subnet number, derived from the process id so that parallel runs don't collide.
    number: u8,
    brokers: u32,
}

impl Network {
    /// Creates the network, or returns why this machine does not allow it.
    pub(crate) fn new(brokers: u32) -> Result<Self, String> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let (process, nth) = (std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let name = format!("tl{process}n{nth}");
        let network = Self { name, number: ((process + nth) % 250) as u8, brokers };
        network.make()?;
        Ok(network)
    }

    fn make(&self) -> Result<(), String> {
        let bridge = self.bridge();
        ip(&["link", "add", &bridge, "address", &self.hardware(CLIENTS), "type", "bridge"])?;
        ip(&["address", "add", &format!("{}/24", self.address(CLIENTS)), "dev", &bridge])?;
        ip(&["link", "set", &bridge, "up"])?;
        for id in 1..=self.brokers {
            let (space, cable) = (self.space(id), self.cable(id));
            ip(&["netns", "add", &space])?;
            let end = ["peer", "name", "eth0", "address", &self.hardware(id), "netns", &space];
            ip(&[&["link", "add", &cable, "type", "veth"], &end[..]].concat())?;
            ip(&["link", "set", &cable, "master", &bridge, "up"])?;
            let within = ["-n", &space];
            let address = format!("{}/24", self.address(id));
            ip(&[&within[..], &["address", "add", &address, "dev", "eth0"]].concat())?;
            ip(&[&within[..], &["link", "set", "eth0", "up"]].concat())?;
            ip(&[&within[..], &["link", "set", "lo", "up"]].concat())?;
        }
        self.heal();
        Ok(())
    }

    /// The address of a broker, or of clients.
    pub(crate) fn address(&self, host: u32) -> Ipv4Addr {
        // RFC 2544 reserves this range for network tests.
        Ipv4Addr::new(198, 18, self.number, host as u8)
    }

    /// The command prefix that runs a broker in its namespace.
    pub(crate) fn launcher(&self, id: u32) -> Vec<OsString> {
        ["ip", "netns", "exec", &self.space(id)].map(OsString::from).to_vec()
    }

    /// Drops all packets from `from` to `to`.
    pub(crate) fn cut(&self, from: u32, to: u32) {
        self.aim(from, to, NOBODY);
    }

    /// Silently drops what broker `from` sends to one port of `to`, as a firewall rule would.
    /// Connections that `to` opens still work.
    pub(crate) fn block_port(&self, from: u32, to: u32, port: u16) {
        let (space, to) = (self.space(from), self.address(to));
        let gateway = self.address(DEAD_GATEWAY);
        for command in [
            format!("neighbour replace {gateway} lladdr {NOBODY} nud permanent dev eth0"),
            format!("route replace default via {gateway} table 100"),
            format!("rule add to {to} ipproto tcp dport {port} table 100"),
        ] {
            ip(&["-n", &space].into_iter().chain(command.split(' ')).collect::<Vec<_>>()).unwrap();
        }
    }

    /// Undoes [`Network::block_port`] for a broker.
    pub(crate) fn unblock_ports(&self, from: u32) {
        ip(&["-n", &self.space(from), "route", "flush", "table", "100"]).unwrap();
    }

    /// Limits the rate of all packets to a broker, such as to `10mbit`.
    pub(crate) fn limit(&self, to: u32, rate: &str) {
        let bucket = ["tbf", "rate", rate, "burst", "16kb", "latency", "50ms"];
        let mut tc = Command::new("tc");
        let added = tc.args(["qdisc", "add", "dev", &self.cable(to), "root"]).args(bucket).output();
        assert!(added.as_ref().is_ok_and(|added| added.status.success()), "{added:?}");
    }

    /// The bytes that have passed [`Network::limit`], with their headers.
    pub(crate) fn bytes_sent_to(&self, to: u32) -> u64 {
        let shown =
            Command::new("tc").args(["-s", "-j", "qdisc", "show", "dev", &self.cable(to)]).output();
        let shown: serde_json::Value = serde_json::from_slice(&shown.unwrap().stdout).unwrap();
        shown[0]["bytes"].as_u64().unwrap()
    }

    /// Undoes all calls to [`Network::cut`].
    pub(crate) fn heal(&self) {
        for from in self.hosts() {
            for to in self.hosts().filter(|to| *to != from) {
                self.aim(from, to, &self.hardware(to));
            }
        }
    }

    /// The host numbers of all brokers and the clients.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = u32> {
        (1..=self.brokers).chain([CLIENTS])
    }

    /// Sets the MAC address that `from` uses for `to`.
    fn aim(&self, from: u32, to: u32, hardware: &str) {
        let (space, address) = (self.space(from), self.address(to).to_string());
        let (within, device) = match from {
            CLIENTS => (Vec::new(), self.bridge()),
            _ => (vec!["-n", &space], "eth0".to_owned()),
        };
        let entry = ["neighbour", "replace", &address, "lladdr", hardware, "nud", "permanent"];
        ip(&[&within[..], &entry, &["dev", &device]].concat()).unwrap();
    }

    fn bridge(&self) -> String {
        format!("{}b", self.name)
    }

    /// The bridge's end of a broker's cable.
    fn cable(&self, id: u32) -> String {
        format!("{}c{id}", self.name)
    }

    fn space(&self, id: u32) -> String {
        format!("{}-{id}", self.name)
    }

    fn hardware(&self, host: u32) -> String {
        format!("02:74:6c:{:02x}:00:{host:02x}", self.number)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Deletion fails for anything that was never created, so only print the results.
        let spaces = (1..=self.brokers).map(|id| ip(&["netns", "delete", &self.space(id)]));
        let gone: Vec<_> = spaces.chain([ip(&["link", "delete", &self.bridge()])]).collect();
        println!("network {}: {gone:?}", self.name);
    }
}

fn ip(words: &[&str]) -> Result<(), String> {
    let ended = Command::new("ip").args(words).output();
    let ended = ended.map_err(|err| format!("ip is not there: {err}"))?;
    let said = String::from_utf8_lossy(&ended.stderr);
    let told = || format!("ip {}: {}", words.join(" "), said.trim());
    if ended.status.success() { Ok(()) } else { Err(told()) }
}
