//! Moves a long-running client to another node of its cluster when its node fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use reqwest::blocking::{RequestBuilder, Response};

use crate::connector::are_several_machines;
use crate::{Client, Error, Fault, Setting, parse_address};

/// The time for a node to respond while another has not been tried.
pub(super) const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(5);

/// The nodes of a cluster. Clones stay with one node until it fails.
#[derive(Clone)]
pub(super) struct Failover {
    pub(super) nodes: Arc<[(Setting, Client)]>,
    current: Arc<AtomicUsize>,
}

impl Failover {
    pub(super) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// Moves to the next node, unless another request has already left this one.
    pub(super) fn leave(&self, index: usize) {
        let next = (index + 1) % self.nodes.len();
        self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed).ok();
    }

    /// Sends a request to `node`. If that stays silent, later requests go elsewhere, and with `has_next` this one ends.
    pub(super) fn send(&self, node: &Client, request: RequestBuilder, has_next: bool) -> Result<Response, Error> {
        // A timeout on the request would also cut off a streamed body.
        let (sender, receiver) = sync_channel(1);
        thread::Builder::new()
            .spawn(move || drop(sender.send(request.send())))
            .map_err(|error| Error::Local(format!("cannot start a thread: {error}")))?;

        let result = receiver.recv_timeout(node.target.timeout.min(ATTEMPT_TIME_MAX)).ok().or_else(|| {
            let index = self.current();
            if self.nodes[index].0 == node.target.address {
                self.leave(index);
            }
            if has_next { None } else { receiver.recv().ok() }
        });
        result.ok_or_else(|| node.unreachable_because(Fault::Timeout))?.map_err(|error| node.unreachable(&error))
    }
}

impl Client {
    /// Lets requests move among `addresses`, beginning with the client's own, when a node is unreachable or cannot serve.
    ///
    /// # Errors
    /// One of several addresses is invalid.
    pub fn with_failover(self, addresses: &[Setting]) -> Result<Self, Error> {
        // A pooled connection to a machine that is switched off stays silent. With the name listed twice, the request
        // moves to a new connection, for which the connector finds another machine.
        let twice = [self.target.address.clone(), self.target.address.clone()];
        let addresses = match addresses {
            [_, _, ..] => addresses,
            _ if self.names_several_machines() => &twice[..],
            _ => return Ok(self),
        };

        let own = addresses.iter().position(|address| *address == self.target.address).unwrap_or(0);
        let failover = self.connect_all(addresses.iter(), Arc::new(AtomicUsize::new(own)))?;
        Ok(Self { failover: Some(failover), ..self })
    }

    fn names_several_machines(&self) -> bool {
        if self.options.proxy.is_some() || self.options.is_for_one_node {
            return false;
        }

        let Ok(url) = parse_address(&self.target.address) else { return false };
        let mut found = url.socket_addrs(|| None).unwrap_or_default();
        found.dedup();
        are_several_machines(&found)
    }

    /// The addresses among which requests move.
    pub fn addresses(&self) -> Vec<&str> {
        let Some(failover) = &self.failover else { return vec![self.target.address.value.as_str()] };
        let mut addresses: Vec<_> = failover.nodes.iter().map(|(address, _)| address.value.as_str()).collect();
        addresses.dedup();
        addresses
    }

    /// Returns a client for the same nodes that has read its certificates again.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub fn reconnect(&self) -> Result<Self, Error> {
        let Some(Failover { nodes, current }) = &self.failover else {
            return Ok(Self { extra: self.extra.clone(), ..self.at(self.target.address.clone())? });
        };
        let failover = self.connect_all(nodes.iter().map(|(address, _)| address), Arc::clone(current))?;
        Ok(Self { failover: Some(failover), ..self.plain() })
    }

    fn connect_all<'a>(
        &self,
        addresses: impl Iterator<Item = &'a Setting>,
        current: Arc<AtomicUsize>,
    ) -> Result<Failover, Error> {
        let nodes = addresses.map(|address| self.at(address.clone()).map(|node| (address.clone(), node)));
        Ok(Failover { nodes: nodes.collect::<Result<_, Error>>()?, current })
    }

    /// This client, with the address and the connections of `node`.
    pub(super) fn through(&self, node: &Self) -> Self {
        let http = node.http.clone();
        let base = node.base.clone();
        let target = Arc::clone(&node.target);
        Self { http, base, target, failover: None, ..self.clone() }
    }

    /// Calls `send` for one node after another, each at most once, until one serves. `send` also learns whether another
    /// attempt can follow a timeout. A request that is not repeatable moves on only if it was not sent.
    pub(super) fn on_any_node(
        &self,
        is_repeatable: bool,
        mut send: impl FnMut(&Self, bool) -> Result<Response, Error>,
    ) -> Result<Response, Error> {
        let Some(failover) = &self.failover else { return send(self, false) };
        let mut index = failover.current();
        let mut left = failover.nodes.len();
        let mut refusal = None;
        loop {
            left -= 1;
            let result = send(&self.through(&failover.nodes[index].1), is_repeatable && left > 0);
            let may_repeat = match &result {
                Ok(response) if matches!(response.status().as_u16(), 502..=504) => is_repeatable,
                Err(Error::Unreachable(failure)) => is_repeatable || !failure.fault.may_have_sent(),
                _ => return result,
            };
            failover.leave(index);

            if left == 0 || !may_repeat {
                // A response such as "sealed" says more than a failed connection.
                return result.or_else(|error| refusal.ok_or(error));
            }

            (index, refusal) = ((index + 1) % failover.nodes.len(), result.ok().or(refusal));
        }
    }

    /// Asks all nodes at once, and returns whether one says within `time` that it can serve.
    pub fn has_healthy_node(&self, time: Duration) -> bool {
        let anonymous = Self { token: None, successor: Arc::default(), patience: None, ..self.plain() };
        let nodes: Vec<Self> = match &self.failover {
            Some(failover) => failover.nodes.iter().map(|(_, node)| anonymous.through(node)).collect(),
            None => vec![anonymous],
        };

        let (sender, healthy) = sync_channel(nodes.len());
        for node in nodes {
            let sender = sender.clone();
            let ask = move || {
                if matches!(node.get("sys/health", &[("standbyok", "true")]), Ok(Some(_))) {
                    sender.send(()).ok();
                }
            };
            thread::Builder::new().spawn(ask).ok();
        }
        drop(sender);
        healthy.recv_timeout(time).is_ok()
    }

    /// Moves to a node that responds. A stream has no timeout that would notice a silent one.
    pub(crate) fn find_node(&self) -> Result<(), Error> {
        if self.failover.is_none() {
            return Ok(());
        }
        // Without the token, which may have few uses.
        let anonymous = Self { token: None, successor: Arc::default(), ..self.plain() };
        anonymous.exchange(crate::Method::Get, "sys/health", &[], None, None, None).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{Target, Trust};

    /// Two nodes that are silent until the test answers, and the client of a proxy without a token.
    fn cluster() -> ([TcpListener; 2], Client) {
        let nodes = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = nodes
            .each_ref()
            .map(|node| Setting { value: format!("http://{}", node.local_addr().unwrap()), origin: String::new() });
        let target = Target {
            address: addresses[0].clone(),
            trust: Trust::SkipVerify,
            identity: None,
            token: None,
            namespace: None,
            wrap_ttl: None,
            timeout: Duration::from_millis(200),
        };
        (nodes, Client::new(target).unwrap().with_failover(&addresses).unwrap().anonymous().unwrap())
    }

    fn forward(client: &Client, method: &str) -> u16 {
        let (head, ()) = http::Request::builder().method(method).uri("/v1/a").body(()).unwrap().into_parts();
        let timeout = Some(Duration::from_secs(60));
        client.forward(&head, http::HeaderMap::new(), Vec::new(), timeout).unwrap().status().as_u16()
    }

    fn answer(mut stream: &TcpStream, status: u16) {
        BufReader::new(stream).lines().map(Result::unwrap).find(String::is_empty).unwrap();
        stream.write_all(format!("HTTP/1.1 {status} OK\r\ncontent-length: 0\r\n\r\n").as_bytes()).unwrap();
    }

    #[test]
    fn a_forwarded_read_leaves_a_silent_node_while_a_write_waits_for_it() {
        let ([first, second], client) = cluster();
        let writer = client.plain();
        let write = thread::spawn(move || forward(&writer, "POST"));
        let (held, _) = first.accept().unwrap();
        thread::spawn(move || answer(&second.accept().unwrap().0, 200));
        // With its own position, the read begins at the silent node whatever the write has found.
        let failover = client.failover.clone().map(|failover| Failover { current: Arc::default(), ..failover });
        assert_eq!(forward(&Client { failover, ..client.plain() }, "GET"), 200);
        while client.failover.as_ref().unwrap().current() == 0 && !write.is_finished() {
            thread::yield_now();
        }
        answer(&held, 201);
        assert_eq!(write.join().unwrap(), 201);
    }
}
