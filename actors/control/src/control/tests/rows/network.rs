//! The checks of new networks.

use protocol::{
    objects::Network,
    wire::{self, Driver, IpamConfig, IpamOptions, NetworkSpec},
};

use super::{Row, View, check_rows, named, row, write};
use crate::control::{logic::network, validate::ValidNetwork};

fn driver(name: &str) -> Driver {
    Driver { name: name.to_owned(), ..Driver::default() }
}

fn addresses(subnet: &str, range: &str, gateway: &str) -> Vec<IpamConfig> {
    vec![IpamConfig {
        subnet: subnet.to_owned(),
        range: range.to_owned(),
        gateway: gateway.to_owned(),
        ..IpamConfig::default()
    }]
}

fn right() -> NetworkSpec {
    let configs = addresses("10.9.0.0/24", "10.9.0.128/25", "10.9.0.1");
    NetworkSpec {
        annotations: Some(named("web")),
        driver_config: Some(driver("overlay")),
        ipam: Some(IpamOptions { driver: Some(driver("default")), configs }),
        ..NetworkSpec::default()
    }
}

fn ipam(spec: &mut NetworkSpec) -> &mut IpamOptions {
    spec.ipam.get_or_insert_default()
}

const ROWS: &[Row<NetworkSpec>] = &[
    row(
        "driver of the ingress network",
        "driver.ingress",
        |spec| {
            spec.ingress = true;
            spec.driver_config = Some(driver("bridge"));
        },
        "UI: only overlay driver is currently supported for ingress network",
    ),
    row(
        "attachable ingress network",
        "driver.attachable",
        |spec| {
            spec.ingress = true;
            spec.attachable = true;
        },
        "IA: ingress network cannot be attachable",
    ),
    row(
        "no name",
        "name",
        |spec| spec.annotations.get_or_insert_default().name.clear(),
        "IA: meta: name must be provided",
    ),
    row(
        "name",
        "name",
        |spec| spec.annotations.get_or_insert_default().name = "a.b".to_owned(),
        "IA: name must be valid as a DNS name component",
    ),
    row(
        "predefined",
        "labels",
        |spec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert("com.docker.swarm.predefined".to_owned(), String::new());
        },
        "PD: label com.docker.swarm.predefined is for internally created predefined networks and \
         cannot be applied by users",
    ),
    row(
        "unknown side",
        "labels",
        |spec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert("swarm.overlay.side".to_owned(), "docker".to_owned());
        },
        "IA: invalid value \"docker\" of label swarm.overlay.side: use engines or swarmd",
    ),
    row(
        "no driver name",
        "driver",
        |spec| spec.driver_config = Some(driver("")),
        "IA: driver name: if driver is specified name is required",
    ),
    row(
        "driver plugin",
        "driver",
        |spec| spec.driver_config = Some(driver("weave")),
        "IA: plugin weave not supported",
    ),
    row(
        "no IPAM driver name",
        "ipam.driver",
        |spec| ipam(spec).driver = Some(driver("")),
        "IA: driver name: if driver is specified name is required",
    ),
    row(
        "IPAM plugin",
        "ipam.driver",
        |spec| ipam(spec).driver = Some(driver("infoblox")),
        "IA: plugin infoblox not supported",
    ),
    row(
        "no subnet",
        "ipam.configs",
        |spec| ipam(spec).configs = addresses("", "", ""),
        "IA: ipam configuration: invalid subnet ",
    ),
    row(
        "range",
        "ipam.configs",
        |spec| ipam(spec).configs = addresses("10.9.0.0/24", "10.9.0.1", "x"),
        "IA: ipam configuration: invalid range 10.9.0.1",
    ),
    row(
        "range outside",
        "ipam.configs",
        |spec| ipam(spec).configs = addresses("10.9.0.0/24", "10.9.0.0/16", "x"),
        "IA: ipam configuration: subnet 10.9.0.0/24 does not contain range 10.9.0.0/16",
    ),
    row(
        "gateway",
        "ipam.configs",
        |spec| ipam(spec).configs = addresses("10.9.0.0/24", "", "x"),
        "IA: ipam configuration: invalid gateway x",
    ),
    row(
        "gateway outside",
        "ipam.configs",
        |spec| ipam(spec).configs = addresses("10.9.0.0/24", "", "10.9.1.1"),
        "IA: ipam configuration: subnet 10.9.0.0/24 does not contain gateway 10.9.1.1",
    ),
    row(
        "second ingress network",
        "driver.second",
        |spec| spec.ingress = true,
        "AE: ingress network (n1) is already present",
    ),
    row(
        "name taken",
        "name",
        |spec| spec.annotations.get_or_insert_default().name = "Taken".to_owned(),
        "UK: name conflicts with an existing object",
    ),
];

#[test]
fn a_new_network_is_checked_row_by_row() {
    let stored = |id: &str, name: &str, ingress: bool| {
        let spec = NetworkSpec { annotations: Some(named(name)), ingress, ..Default::default() };
        let network = wire::Network { id: id.to_owned(), spec: Some(spec), ..Default::default() };
        Network::from(network)
    };
    let view = write(&View::default(), |transaction| {
        transaction.create(stored("n0", "taken", false))?;
        transaction.create(stored("n1", "ingress", true))
    });
    let view = view.unwrap();
    check_rows(right, ROWS, |spec| {
        let valid = ValidNetwork::try_from(Some(spec))?;
        write(&view, |transaction| network::create(transaction, &"n9".into(), valid))
    });
}
