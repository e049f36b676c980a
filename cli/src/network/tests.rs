//! Tests of the flags of `network create` and of the output of networks.

use std::slice::from_ref;

use clap::Parser;
use protocol::wire::{Network, NetworkSpec};
use swarm_client::resolve::NodeNames;

use super::{Command, page};

#[derive(Parser)]
struct Typed {
    #[command(subcommand)]
    command: Command,
}

fn created(flags: &str) -> Result<NetworkSpec, String> {
    let words = ["network", "create"].into_iter().chain(flags.split_whitespace());
    let Command::Create(create) = Typed::try_parse_from(words).unwrap().command else {
        panic!("a network is created");
    };
    create.spec().map_err(|error| error.to_string())
}

#[test]
fn a_network_needs_a_name_alone() {
    assert_eq!(created("").unwrap_err(), "--name is required");
    assert!(created("--name a --opts encrypted").unwrap().is_encrypted(), "no option is dropped");
    let spec = created("--name a").unwrap();
    assert_eq!(spec.annotations.as_ref().unwrap().name, "a");
    let bare = NetworkSpec { annotations: spec.annotations.clone(), ..NetworkSpec::default() };
    assert_eq!(spec, bare);
}

#[test]
fn name_can_follow_the_flags_and_opt_is_never_split() {
    let released = created("--name a --driver overlay --opts \"b=1,c=2\",encrypted");
    assert_eq!(created("-d overlay -o b=1,c=2 --opt encrypted a").unwrap(), released.unwrap());
}

#[test]
fn addresses_of_services_and_live_tasks_are_listed_in_order() {
    use protocol::wire::{self, TaskState, endpoint::VirtualIp, node_status::State};
    let virtual_ip =
        |network: &str, addr: &str| VirtualIp { network_id: network.into(), addr: addr.into() };
    let virtual_ips = vec![virtual_ip("n", "10.0.1.10/24"), virtual_ip("other", "10.0.2.2/24")];
    let endpoint = Some(wire::Endpoint { virtual_ips, ..Default::default() });
    let task = |id: &str, address: &str, state: TaskState| wire::Task {
        id: id.into(),
        status: Some(wire::TaskStatus { state: state.into(), ..Default::default() }),
        networks: vec![wire::NetworkAttachment {
            network: Some(Network { id: "n".into(), ..Default::default() }),
            addresses: vec![address.into()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let tasks = [
        task("live", "10.0.1.9/24", TaskState::Running),
        task("ended", "10.0.1.8/24", TaskState::Failed),
        wire::Task { node_id: "down".into(), ..task("silent", "10.0.1.11/24", TaskState::Running) },
    ];
    let status = Some(wire::NodeStatus { state: State::Down.into(), ..Default::default() });
    let mut nodes = NodeNames::default();
    nodes.add(wire::Node { id: "down".into(), status, ..Default::default() });

    let services = [wire::Service { endpoint, ..Default::default() }];
    let found = super::addresses::find("n", &services, &tasks, &nodes);
    let table = super::addresses::table(&found);
    let rows = Vec::from_iter(
        table.lines().skip(3).map(|row| Vec::from_iter(row.split_whitespace()).join(" ")),
    );
    assert_eq!(
        rows,
        ["10.0.1.9 live RUNNING", "10.0.1.10 (virtual IP)", "10.0.1.11 silent RUNNING (lost) down"]
    );
}

#[test]
fn gateways_and_ranges_belong_to_the_subnet_that_contains_them() {
    let spec = created(
        "--name a --subnet 10.1.0.0/24,fd00::/64 --subnet 10.2.0.0/24 --gateway 10.2.0.1,fd00::1 \
         --ip-range 10.1.0.128/25 --ipam-driver default",
    );
    let ipam = spec.unwrap().ipam.unwrap();
    assert_eq!(ipam.driver.unwrap().name, "default");
    let configs = ipam.configs.iter();
    let configs: Vec<_> = configs
        .map(|one| [one.family().as_str_name(), &*one.subnet, &*one.range, &*one.gateway])
        .collect();
    let expected = [
        ["IPV4", "10.1.0.0/24", "10.1.0.128/25", ""],
        ["IPV6", "fd00::/64", "", "fd00::1"],
        ["IPV4", "10.2.0.0/24", "", "10.2.0.1"],
    ];
    assert_eq!(configs, expected);
    for (flags, error) in [
        ("--subnet 10.1.0.0", "invalid CIDR address: 10.1.0.0"),
        ("--gateway 10.1.0.1", "no subnet is left for 10.1.0.1: use --subnet"),
        ("--subnet 10.1.0.0/24 --ip-range x", "no subnet is left for x: use --subnet"),
        ("--driver overlay --opts x", "Malformed opts: x"),
    ] {
        assert_eq!(created(&format!("--name a {flags}")).unwrap_err(), error);
    }
}

#[test]
fn network_page_matches_swarmkit() {
    let spec = created(
        "--name net1 --driver overlay --opts a=b --ipam-driver default --subnet 10.9.0.0/24 \
         --gateway 10.9.0.1 --ip-range 10.9.0.128/25 --label tier=back",
    );
    let spec = spec.unwrap();
    let mut network = Network { id: "n1".to_owned(), spec: Some(spec), ..Network::default() };
    let listed = "ID  Name  Driver\n--  ----  ------\nn1  net1  \n";
    assert_eq!(page::listing(from_ref(&network), false), listed, "it is not allocated yet");
    let spec = network.spec.clone().unwrap();
    (network.driver_state, network.ipam) = (spec.driver_config, spec.ipam);
    assert!(page::listing(from_ref(&network), false).ends_with("n1  net1  overlay\n"));
    let expected = [
        "ID               : n1",
        "Name             : net1",
        "Spec:",
        "  Labels:",
        "    tier = back",
        "  IPv6Enabled        : false",
        "  Internal           : false",
        "Driver:",
        "  Name               : overlay",
        "  Options:",
        "    a = b",
        "IPAM:",
        "  Driver:",
        "    Name              : default",
        "  IPAM Config:",
        "    Family            : IPV4",
        "    Subnet            : 10.9.0.0/24",
        "    Range             : 10.9.0.128/25",
        "    Gateway           : 10.9.0.1",
    ];
    let page = page::page(&network);
    assert_eq!(page.lines().map(str::trim_end).collect::<Vec<_>>(), expected);
}
