//! The flags of `network create`.

use std::net::IpAddr;

use clap::Args;
use ipnet::IpNet;
use protocol::wire::{
    Annotations, Driver, IpamConfig, IpamOptions, NetworkSpec, ipam_config::AddressFamily,
};
use swarm_client::Error;

use crate::value::{self, List};

/// `network create`.
#[derive(Args)]
pub(crate) struct CreateNetwork {
    /// Network name
    #[arg(value_name = "NAME")]
    network: Option<String>,
    /// Network name, instead of the argument
    #[arg(long, allow_hyphen_values = true, conflicts_with = "network")]
    name: Option<String>,
    /// Network driver [default: overlay]
    #[arg(short, long)]
    driver: Option<String>,
    /// One option of the driver (key or key=value); can be repeated
    #[arg(short, long, allow_hyphen_values = true)]
    opt: Vec<String>,
    /// Options of the driver, separated by commas (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::driver_options)]
    opts: Option<Vec<List>>,
    /// IP address management driver
    #[arg(long)]
    ipam_driver: Option<String>,
    /// Subnets (10.9.0.0/24) [default: a free subnet]
    #[arg(long)]
    subnet: Option<Vec<List>>,
    /// Gateways, one for each subnet
    #[arg(long)]
    gateway: Option<Vec<List>>,
    /// Address ranges for tasks, one for each subnet (10.9.0.128/25)
    #[arg(long)]
    ip_range: Option<Vec<List>>,
    /// Network labels (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label: Option<Vec<List>>,
    /// Allow standalone containers to attach
    #[arg(long)]
    attachable: bool,
    /// Block access to external networks
    #[arg(long)]
    internal: bool,
    /// Create the ingress network, which carries published ports
    #[arg(long)]
    ingress: bool,
}

/// The items of all occurrences of a flag.
fn items(flag: Option<Vec<List>>) -> Vec<String> {
    List::join(flag.as_deref()).unwrap_or_default()
}

impl CreateNetwork {
    /// Returns the spec of the new network.
    pub(super) fn spec(self) -> Result<NetworkSpec, Error> {
        let name = self.name.or(self.network).ok_or_else(|| Error::usage("--name is required"))?;
        let labels = value::labels(&items(self.label))?;
        // Docker's users write this option without a value.
        let complete = |option: String| if option == "encrypted" { option + "=" } else { option };
        let options = Vec::from_iter(items(self.opts).into_iter().map(complete));
        let mut options = value::network_options(&options)?;
        options.extend(value::options(&self.opt));
        let configs = configs(&items(self.subnet), items(self.gateway), items(self.ip_range))?;
        let driver = self.ipam_driver.map(|name| Driver { name, ..Driver::default() });
        let name_of_driver =
            self.driver.or_else(|| (!options.is_empty()).then(|| "overlay".to_owned()));
        let has_ipam = driver.is_some() || !configs.is_empty();
        Ok(NetworkSpec {
            annotations: Some(Annotations { name, labels, ..Annotations::default() }),
            driver_config: name_of_driver.map(|name| Driver { name, options }),
            internal: self.internal,
            ipam: has_ipam.then_some(IpamOptions { driver, configs }),
            attachable: self.attachable,
            ingress: self.ingress,
            ..NetworkSpec::default()
        })
    }
}

/// Assigns each gateway and range to the first subnet that contains it and has none yet.
fn configs(
    subnets: &[String],
    mut gateways: Vec<String>,
    mut ranges: Vec<String>,
) -> Result<Vec<IpamConfig>, Error> {
    let mut configs = Vec::new();
    for text in subnets {
        let subnet = text.parse::<IpNet>();
        let subnet = subnet.map_err(|_| Error::usage(format!("invalid CIDR address: {text}")))?;
        let family = match subnet {
            IpNet::V4(_) => AddressFamily::Ipv4,
            IpNet::V6(_) => AddressFamily::Ipv6,
        };
        let is_gateway =
            |one: &String| one.parse::<IpAddr>().is_ok_and(|one| subnet.contains(&one));
        let is_range = |one: &String| one.parse::<IpNet>().is_ok_and(|one| subnet.contains(&one));
        configs.push(IpamConfig {
            family: family.into(),
            subnet: text.clone(),
            range: take(&mut ranges, is_range),
            gateway: take(&mut gateways, is_gateway),
            ..IpamConfig::default()
        });
    }
    match gateways.iter().chain(&ranges).next() {
        Some(left) => Err(Error::usage(format!("no subnet is left for {left}: use --subnet"))),
        None => Ok(configs),
    }
}

/// Removes the first text that fits from a list. Without one, the result is empty.
fn take(texts: &mut Vec<String>, fits: impl Fn(&String) -> bool) -> String {
    texts.iter().position(fits).map(|index| texts.remove(index)).unwrap_or_default()
}
