//! Divides the connections of a node among its published ports, so that a port whose tasks hang leaves
//! room for the others.

use std::{collections::BTreeMap, time::Duration};

use actors_agent::published_ports::table::RouteTable;
use tokio::{sync::watch, time::Instant};

/// How often the log says that one port is at its limit.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Whether a port with `own` connections may have another one, if all ports together have `total`.
///
/// A port may have as many as remain of twice the limit for one port. So the more is in use, the less a
/// further port can take. Each of the published `ports` always has its equal part of one limit.
fn has_room(own: usize, total: usize, ports: usize, port_max: usize) -> bool {
    own < (port_max / ports.max(1)).max(1) || own + total < 2 * port_max
}

#[derive(Debug, Default)]
struct OpenConnections {
    by_port: BTreeMap<u16, usize>,
    total: usize,
}

/// The connections of clients, or those to the relay.
#[derive(Debug)]
pub(super) struct ConnectionShares {
    /// The name of the listeners in the log.
    listener: &'static str,
    port_max: usize,
    routes: watch::Sender<RouteTable>,
    /// Only the end of a connection counts as a change.
    open: watch::Sender<OpenConnections>,
    /// Until when the limit of each port is not logged again.
    reported: watch::Sender<BTreeMap<u16, Instant>>,
}

/// Counts as a connection to a port until it is dropped.
pub(super) struct PortPermit {
    open: watch::Sender<OpenConnections>,
    port: u16,
}

impl ConnectionShares {
    pub(super) fn new(
        listener: &'static str,
        port_max: usize,
        routes: &watch::Sender<RouteTable>,
    ) -> Self {
        Self {
            listener,
            port_max,
            routes: routes.clone(),
            open: Default::default(),
            reported: Default::default(),
        }
    }

    /// Returns a permit, unless the port has used its share.
    pub(super) fn try_acquire(&self, port: u16) -> Option<PortPermit> {
        let (mut is_admitted, ports) = (false, self.routes.borrow().len());
        self.open.send_if_modified(|OpenConnections { by_port, total }| {
            let own = by_port.entry(port).or_default();
            is_admitted = has_room(*own, *total, ports, self.port_max);
            *own += usize::from(is_admitted);
            *total += usize::from(is_admitted);
            false
        });
        if !is_admitted {
            self.report_limit(port);
        }
        is_admitted.then(|| PortPermit { open: self.open.clone(), port })
    }

    /// Waits for a permit.
    pub(super) async fn acquire(&self, port: u16) -> PortPermit {
        let mut ended = self.open.subscribe();
        loop {
            if let Some(permit) = self.try_acquire(port) {
                return permit;
            }
            ended.changed().await.expect("the shares have a sender");
        }
    }

    /// Logs that new connections to a port have to wait.
    pub(super) fn report_limit(&self, port: u16) {
        let now = Instant::now();
        if self.reported.borrow().get(&port).is_some_and(|end| *end > now) {
            return;
        }
        self.reported.send_modify(|reported| {
            reported.retain(|_, end| *end > now);
            reported.insert(port, now + REPORT_INTERVAL);
        });
        let (listener, connections) = (self.listener, self.count(port));
        tracing::warn!(listener, port, connections, "connection limit of published port reached");
    }

    /// Returns the number of open connections to a port.
    pub(super) fn count(&self, port: u16) -> usize {
        self.open.borrow().by_port.get(&port).copied().unwrap_or_default()
    }

    /// Waits until the limit of a port has been logged.
    #[cfg(test)]
    pub(super) async fn reported(&self, port: u16) {
        self.reported.subscribe().wait_for(|ports| ports.contains_key(&port)).await.unwrap();
    }

    /// Waits until no connection is open.
    #[cfg(test)]
    pub(super) async fn emptied(&self) {
        self.open.subscribe().wait_for(|open| open.total == 0).await.unwrap();
    }
}

impl Drop for PortPermit {
    fn drop(&mut self) {
        self.open.send_modify(|OpenConnections { by_port, total }| {
            *total -= 1;
            if let Some(own @ 2..) = by_port.remove(&self.port) {
                by_port.insert(self.port, own - 1);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    #[test]
    fn full_ports_leave_room_for_further_ones() {
        let routes = watch::Sender::new((1..=9).map(|port| (port, Default::default())).collect());
        let shares = ConnectionShares::new("test", 64, &routes);
        let fill = |port| Vec::from_iter(from_fn(|| shares.try_acquire(port)));
        let permits = Vec::from_iter((1..=9).map(fill));
        assert_eq!(Vec::from_iter(permits.iter().map(Vec::len)), [64, 32, 16, 8, 7, 7, 7, 7, 7]);
        drop(permits);
        assert_eq!(fill(9).len(), 64);
        assert!(shares.open.borrow().by_port.is_empty());
    }
}
