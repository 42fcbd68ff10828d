//! One network namespace per node, joined by a bridge. Links between nodes can be cut in one or both
//! directions. Test clients sit on the bridge and can reach every node despite cuts.
//!
//! Needs root, `ip` and `nft`.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::reservation::Reservation;
use crate::{prerequisite, suite};

/// Addresses of one network; the last is the bridge's.
const ADDRESSES: u32 = 16;
/// The start of 198.18.0.0/15, which RFC 2544 reserves for network tests.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
/// Three hexadecimal digits, which keeps interface names within their 15 bytes.
const NETWORKS: u32 = 1 << 12;
/// The nftables chain that drops the packets of cut links.
const TABLE: &str = "table inet cut { chain input { type filter hook input priority 0; policy accept; }; }\n";

/// The namespaces and their bridge. They are removed on drop.
pub struct Network {
    /// The prefix of all interface and namespace names: `kw`, the process id and the number of the subnet.
    name: String,
    subnet: Reservation,
    nodes: usize,
}

impl Network {
    /// Creates a network for at most eight nodes, or records a skip if this machine cannot.
    pub fn new(nodes: usize) -> Option<Self> {
        assert!(nodes <= 8, "more nodes than addresses");
        if !suite::is_root() {
            prerequisite::skip("network", "not root");
            return None;
        }
        let subnet = Reservation::new("network", 0..NETWORKS);
        // After the reservation: a killed test may have left a bridge with the same addresses.
        sweep();
        let network = Self { name: format!("kw{}x{:x}", std::process::id(), subnet.number), subnet, nodes };
        prerequisite::require("network", network.build()).map(|()| network)
    }

    fn build(&self) -> Result<(), String> {
        let bridge = self.bridge();
        run("ip", &["link", "add", &bridge, "type", "bridge"], "")?;
        run("ip", &["address", "add", &format!("{}/28", self.subnet_address(ADDRESSES - 2)), "dev", &bridge], "")?;
        run("ip", &["link", "set", &bridge, "up"], "")?;
        for node in 0..self.nodes {
            let (namespace, outer) = (self.namespace(node), format!("{}v{node}", self.name));
            run("ip", &["netns", "add", &namespace], "")?;
            run("ip", &["link", "add", &outer, "type", "veth", "peer", "name", "eth0", "netns", &namespace], "")?;
            run("ip", &["link", "set", &outer, "master", &bridge, "up"], "")?;
            let address = format!("{}/28", self.address(node));
            self.inside(node, &["ip", "address", "add", &address, "dev", "eth0"], "")?;
            self.inside(node, &["ip", "link", "set", "eth0", "up"], "")?;
            self.inside(node, &["ip", "link", "set", "lo", "up"], "")?;
            self.inside(node, &["nft", "-f", "-"], TABLE)?;
        }
        Ok(())
    }

    /// A node's address.
    pub fn address(&self, node: usize) -> Ipv4Addr {
        assert!(node < self.nodes, "there is no node {node}");
        self.subnet_address(1 + node as u32)
    }

    /// Returns a command that runs `program` in a node's namespace. The spawned process is the program itself.
    pub fn command(&self, node: usize, program: &std::path::Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(node)]).arg(program);
        command
    }

    /// Drops all packets from `sender` to `receiver`. The other direction is unaffected.
    pub fn drop_incoming(&self, receiver: usize, sender: usize) {
        let rule = format!("add rule inet cut input ip saddr {} counter drop\n", self.address(sender));
        self.inside(receiver, &["nft", "-f", "-"], &rule).unwrap();
    }

    /// Drops the packets from `sender` to `receiver` once `bytes` more have passed.
    pub fn drop_incoming_after(&self, receiver: usize, sender: usize, bytes: u64) {
        let from = self.address(sender);
        let rule = format!("add rule inet cut input ip saddr {from} quota over {bytes} bytes counter drop\n");
        self.inside(receiver, &["nft", "-f", "-"], &rule).unwrap();
    }

    /// Cuts both ways between two nodes.
    pub fn cut(&self, one: usize, other: usize) {
        self.drop_incoming(one, other);
        self.drop_incoming(other, one);
    }

    /// Cuts a node off from all others.
    pub fn isolate(&self, node: usize) {
        (0..self.nodes).filter(|other| *other != node).for_each(|other| self.cut(node, other));
    }

    /// Permanently detaches a node from the bridge, like a machine that has lost power.
    pub fn unplug(&self, node: usize) {
        run("ip", &["link", "set", &format!("{}v{node}", self.name), "nomaster"], "").unwrap();
    }

    /// Restores all cut links and returns the number of packets dropped. Zero means that the cuts were never exercised.
    pub fn heal(&self) -> u64 {
        let mut dropped = 0;
        for node in 0..self.nodes {
            dropped += self.dropped(node);
            self.inside(node, &["nft", "-f", "-"], "flush chain inet cut input\n").unwrap();
        }
        dropped
    }

    fn dropped(&self, node: usize) -> u64 {
        let text = self.inside(node, &["nft", "-j", "list", "chain", "inet", "cut", "input"], "").unwrap();
        let listed: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("nft: {error}: {text}"));
        let parts = listed["nftables"].as_array().into_iter().flatten();
        let expressions = parts.flat_map(|part| part["rule"]["expr"].as_array().into_iter().flatten());
        expressions.filter_map(|expression| expression["counter"]["packets"].as_u64()).sum()
    }

    fn inside(&self, node: usize, command: &[&str], input: &str) -> Result<String, String> {
        run("ip", &[&["netns", "exec", &self.namespace(node)], command].concat(), input)
    }

    fn subnet_address(&self, number: u32) -> Ipv4Addr {
        Ipv4Addr::from(FIRST_ADDRESS.to_bits() + self.subnet.number * ADDRESSES + number)
    }

    fn bridge(&self) -> String {
        format!("{}b", self.name)
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}n{node}", self.name)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Ignore errors: the network may be only partly built.
        for node in 0..self.nodes {
            // The kernel removes the interfaces of a namespace only later, and the next network may have the same name.
            run("ip", &["link", "del", &format!("{}v{node}", self.name)], "").ok();
            run("ip", &["netns", "del", &self.namespace(node)], "").ok();
        }
        run("ip", &["link", "del", &self.bridge()], "").ok();
    }
}

/// Removes namespaces and bridges left by killed tests.
fn sweep() {
    let owner_is_gone = |name: &str| {
        let process = name.strip_prefix("kw").and_then(|rest| rest.split_once('x')).map(|(process, _)| process);
        process.is_some_and(|process| {
            process.parse::<u32>().is_ok() && !std::path::Path::new("/proc").join(process).exists()
        })
    };
    let names = |text: String| -> Vec<String> {
        let firsts = text.lines().filter_map(|line| line.split_ascii_whitespace().next());
        firsts.filter(|name| owner_is_gone(name)).map(str::to_owned).collect()
    };
    for namespace in run("ip", &["netns", "list"], "").map(names).unwrap_or_default() {
        run("ip", &["netns", "del", &namespace], "").ok();
    }
    for bridge in run("ip", &["-br", "link", "show", "type", "bridge"], "").map(names).unwrap_or_default() {
        run("ip", &["link", "del", &bridge], "").ok();
    }
}

/// Runs a program and returns its output or an error message.
fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let describe = |what: &dyn std::fmt::Display| format!("{program} {}: {what}", arguments.join(" "));
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| describe(&error))?;
    if let Some(mut pipe) = child.stdin.take() {
        // A program that reads no input may already have exited; the exit status is checked below.
        std::io::Write::write_all(&mut pipe, input.as_bytes()).ok();
    }
    let output = child.wait_with_output().map_err(|error| describe(&error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(describe(&String::from_utf8_lossy(&output.stderr).trim()))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use super::*;

    const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

    /// Whether a TCP connection attempt from one node to another gets any reply.
    fn reaches(network: &Network, from: usize, to: usize) -> bool {
        let to = network.address(to).to_string();
        // Uses Bash's built-in TCP. A refused connection counts as a reply.
        let script = format!("timeout 0.3 bash -c 'exec 3<>/dev/tcp/{to}/9' 2>&1 || true");
        network.inside(from, &["bash", "-c", &script], "").unwrap().contains("refused")
    }

    #[test]
    fn cuts_and_heals_links() {
        let Some(network) = Network::new(3) else { return };
        assert!(reaches(&network, 0, 1) && reaches(&network, 1, 0));
        network.drop_incoming(0, 1);
        // Both directions fail: one loses its request, the other its reply.
        assert!(!reaches(&network, 1, 0) && !reaches(&network, 0, 1) && reaches(&network, 0, 2));
        assert!(network.heal() > 0, "packets of the cut link were counted");
        assert!(reaches(&network, 0, 1));
        network.isolate(2);
        assert!(!reaches(&network, 2, 0) && !reaches(&network, 2, 1) && reaches(&network, 0, 1));
        // The tests themselves are not cut off.
        let refused = TcpStream::connect_timeout(&(network.address(2), 9).into(), CONNECT_TIMEOUT).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        assert!(network.heal() > 0);
        let other = Network::new(1).unwrap();
        assert!(TcpListener::bind((other.subnet_address(ADDRESSES - 2), 0)).is_ok(), "two networks can coexist");
    }
}
