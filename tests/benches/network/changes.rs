//! How long a node takes to apply the change of one endpoint, in networks of two sizes.

use actors::{
    agent::traits::WantedNetworks,
    supervision::{ActorRegistry, Tree},
    tree::AGENT,
};
use network::{AddressSources, Config, NodeNetwork};
use protocol::swarm::{
    NetworkUpdate, Overlay, OverlayEndpoint, OverlayService, OverlaySettings, OverlaySubnet,
    overlay_endpoint::State,
};
use tokio::{runtime::Builder, sync::watch, task::LocalSet};

use crate::{
    common::{binary, now},
    machines::{Network, within},
    median,
};

const CHANGES: usize = 101;

pub(crate) fn measure() {
    let [few, many] = [10, 1000].map(|services| {
        let machines = Network::of(1);
        within(&machines.file(0), || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            LocalSet::new().block_on(&runtime, milliseconds_per_change(services))
        })
    });
    println!(
        "one change: {few:.1} ms with 10 services, {many:.1} ms with 1,000, ratio {:.2}",
        many / few
    );
}

/// One network in which each service has two tasks on other machines.
fn overlay(services: u32) -> Overlay {
    let subnets = vec![OverlaySubnet { gateway: 0x0a00_0001, prefix_length: 16 }];
    let settings =
        OverlaySettings { subnets, vxlan_id: 4097, port: 4789, mtu: 1450, ..Default::default() };
    let mut overlay = Overlay { settings: Some(settings), ..Overlay::default() };
    for number in 0..services {
        let (id, virtual_ip) = (format!("{number:025}"), 0x0a00_0002 + 3 * number);
        for task in [1, 2] {
            let endpoint = OverlayEndpoint {
                service_id: id.clone(),
                names: vec![format!("service.{task}.{id}")],
                host: 0x0a4d_0001 + task,
                address: virtual_ip + task,
                state: State::Serving.into(),
                ..OverlayEndpoint::default()
            };
            overlay.endpoints.insert(format!("{task}{id}"), endpoint);
        }
        overlay.services.insert(
            id.clone(),
            OverlayService { names: vec![id], virtual_ip, ..Default::default() },
        );
    }
    overlay
}

async fn milliseconds_per_change(services: u32) -> f64 {
    let folder = tempfile::tempdir().expect("a folder");
    let config = Config {
        cluster_id: "bench".to_owned(),
        node_id: "bench".to_owned(),
        folder: folder.path().to_owned(),
        program: binary().to_owned(),
        publish_address: None,
        address_sources: Box::new(AddressSources::default),
        closed_ports: watch::Sender::default().subscribe(),
    };
    let tree = Tree::root("bench", AGENT, ActorRegistry::default(), |failure| panic!("{failure}"));
    let node = NodeNetwork::start(&tree, config);
    let mut channels = node.channels();
    let networks = [("network".to_owned(), overlay(services))].into();
    let state = NetworkUpdate { host: 0x0a4d_0001, networks, ..NetworkUpdate::default() };
    channels.wanted.send_replace(WantedNetworks::Known(state));
    let mut times = Vec::new();
    for (version, state) in
        (1..=CHANGES as u64).zip([State::Routed, State::Serving].into_iter().cycle())
    {
        let start = now();
        channels.wanted.send_modify(|wanted| {
            let WantedNetworks::Known(wanted) = wanted else { unreachable!("it was set") };
            wanted.version = version;
            let mut endpoints =
                wanted.networks.values_mut().flat_map(|it| it.endpoints.values_mut());
            endpoints.next().expect("an endpoint").set_state(state);
        });
        let applied =
            channels.report.wait_for(|it| it.applied == version || !it.problems.is_empty());
        assert_eq!(applied.await.expect("the node runs").problems, []);
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    node.leave().await;
    median(times)
}
