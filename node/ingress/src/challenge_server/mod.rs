//! The name server with which a node proves control of wildcards (`docs/internals/design/http.md#wildcards`). It answers for
//! their challenge names, and for nothing else.

mod answers;
mod listeners;
mod rate_limit;

use std::{cell::RefCell, net::IpAddr, rc::Rc, time::Duration};

use actors_agent::agent::traits::ProxyChannels;
use node_os::interfaces::source_addresses;
use protocol::{http::wildcard::DNS_PORT, swarm::ChallengeServerStatus};
use tokio::time::{Instant, sleep};

use self::{
    answers::{ChallengeZones, Extent},
    listeners::Listeners,
    rate_limit::RateLimit,
};

/// How often the addresses of the machine are listed, and the closed ones are tried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What all listeners share.
#[derive(Default)]
struct Responder {
    zones: RefCell<ChallengeZones>,
    limit: RefCell<RateLimit>,
}

impl Responder {
    fn respond_to_datagram(&self, query: &[u8], client: IpAddr) -> Option<Vec<u8>> {
        let extent = self.limit.borrow_mut().allow(client, Instant::now())?;

        self.zones.borrow().respond(query, extent)
    }

    /// The client of a connection cannot be forged, so it needs no rate limit.
    fn respond_in_connection(&self, query: &[u8]) -> Option<Vec<u8>> {
        self.zones.borrow().respond(query, Extent::Whole)
    }
}

/// Follows the table of routes for as long as the node runs. `own_ip` is the address of its published ports.
pub(super) async fn run(own_ip: IpAddr, channels: ProxyChannels) {
    let mut table = channels.table.subscribe();
    let responder = Rc::new(Responder::default());
    let mut listeners = Listeners::new(responder.clone(), DNS_PORT);

    loop {
        let zones = table.borrow_and_update().as_ref().map(ChallengeZones::of).unwrap_or_default();
        let texts = zones.texts();
        let is_needed = !texts.is_empty();
        responder.zones.replace(zones);

        let addresses = if is_needed { own_addresses(own_ip) } else { Vec::new() };
        let error = listeners.listen_on(&addresses).err().unwrap_or_default();
        channels.status.send_modify(|status| {
            status.dns = is_needed.then_some(ChallengeServerStatus { texts, error })
        });

        tokio::select! {
            biased;
            // `channels` has a sender, so the table never closes.
            _ = table.changed() => {}
            () = sleep(RETRY_INTERVAL), if is_needed => {}
            () = listeners.serve() => {}
        }
    }
}

/// One socket for all addresses would also occupy those of local resolvers, on loopback and on the bridges of containers.
fn own_addresses(own_ip: IpAddr) -> Vec<IpAddr> {
    if !own_ip.is_unspecified() {
        return vec![own_ip];
    }

    source_addresses().into_iter().filter(|address| !address.is_loopback()).collect()
}
