//! The settings of `init` and `join`, which take the place of flags until the node leaves.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::RangeInclusive,
    path::Path,
};

use actors_security::bootstrap::InitialSettings;
use anyhow::{Context, Result};
use ipnet::Ipv4Net;
use network::{AddressSources, default_source};
use nix::net::if_::if_nametoindex;
use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use node_transport::join::arguments::{DEFAULT_PORT, manager_address, trimmed};
use protocol::{
    address::Address,
    defaults,
    swarm::{InitClusterRequest, JoinClusterRequest, NodeAddresses},
    token::JoinToken,
};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::interfaces::Interfaces;
use crate::{
    configuration::Configuration, daemon::check_local_addresses, state_directory::SETTINGS,
};

/// The ports that Docker allows for the data path.
const DATA_PATH_PORTS: RangeInclusive<u32> = 1024..=49151;

/// The longest prefix of a subnet that has room for a gateway, a service and a task.
const SUBNET_SIZE_MAX: u32 = 29;

/// The most address pools, and the most managers of one request.
const ITEMS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClusterSettings {
    listen_remote_api: Option<SocketAddr>,
    listen_interface: Option<String>,
    advertise_remote_api: Option<String>,
    /// The interface that had the advertised IP address. None for a host name, and behind NAT.
    advertised_interface: Option<String>,
    data_path_addr: Option<Ipv4Addr>,
    data_path_interface: Option<String>,
    /// What the founder has chosen to advertise, for lack of an address from the operator.
    default_address: Option<IpAddr>,
    default_interface: Option<String>,
    /// The manager through which the node has joined.
    pub(super) manager: Option<String>,
    /// Whether `init` has started the node.
    is_founder: bool,
    // These count only until the cluster is created.
    address_pools: Vec<String>,
    subnet_size: u32,
    data_path_port: u32,
    availability: i32,
}

/// Parses an IP address or the name of an interface, with or without a port.
fn host_and_port(text: &str) -> Option<(IpAddr, Option<u16>)> {
    let host = |text: &str| match text {
        "" => Some(Ipv4Addr::UNSPECIFIED.into()),
        text => {
            text.trim_matches(['[', ']']).parse().ok().or_else(|| Interfaces::read().address(text))
        }
    };
    let with_port = || {
        let (name, port) = text.rsplit_once(':')?;
        Some((host(name)?, Some(port.parse().ok()?)))
    };
    host(text).map(|ip| (ip, None)).or_else(with_port)
}

/// Parses a text of a request unless it is empty.
fn parsed<T>(
    what: &str,
    text: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, Status> {
    let invalid = || {
        let text = format!(
            "invalid {what} {text:?}: expected an IP address or an interface of this machine"
        );
        Status::invalid_argument(text)
    };
    Some(trimmed(text))
        .filter(|it| !it.is_empty())
        .map(|it| parse(it).ok_or_else(invalid))
        .transpose()
}

impl ClusterSettings {
    fn with_addresses(
        mut self,
        addresses: &NodeAddresses,
        flags: &Configuration,
    ) -> Result<Self, Status> {
        let listen = parsed("listen address", &addresses.listen, host_and_port)?;
        let listen =
            listen.map(|(ip, port)| (ip, port.unwrap_or(flags.listen_remote_api.port())).into());
        let advertise =
            parsed("advertise address", &addresses.advertise, |text| match host_and_port(text) {
                Some((ip, _)) if ip.is_unspecified() => None,
                Some((ip, Some(port))) => Some(SocketAddr::new(ip, port).to_string()),
                Some((IpAddr::V4(ip), None)) => Some(ip.to_string()),
                Some((IpAddr::V6(ip), None)) => Some(format!("[{ip}]")),
                None => text.parse::<Address>().ok().map(|name| name.to_string()),
            })?;
        let data_path =
            parsed("data path address", &addresses.data_path, |text| match host_and_port(text)? {
                (IpAddr::V4(ip), None) => Some(ip),
                _ => None,
            })?;

        if let Some(address) = listen {
            self.listen_remote_api = Some(address);
            self.listen_interface = None;
        }
        if let Some(address) = advertise {
            self.advertised_interface = Interfaces::read().with_advertised(&address);
            self.advertise_remote_api = Some(address);
        }
        if let Some(ip) = data_path {
            self.data_path_addr = Some(ip);
            self.data_path_interface = None;
        }

        let checked = check_local_addresses(&self.apply(flags));
        checked.map(|()| self).map_err(|error| Status::invalid_argument(format!("{error:#}")))
    }

    /// `saved` are the settings of a manager that keeps its data.
    pub(super) fn of_init(
        request: &InitClusterRequest,
        flags: &Configuration,
        saved: Self,
    ) -> Result<Self, Status> {
        let settings =
            saved.with_addresses(&request.addresses.clone().unwrap_or_default(), flags)?;
        let InitClusterRequest { data_path_port, subnet_size, availability, .. } = *request;
        if data_path_port != 0 && !DATA_PATH_PORTS.contains(&data_path_port) {
            return Err(Status::invalid_argument("the data path port must be from 1024 to 49151"));
        }
        let subnet_size = if subnet_size == 0 { defaults::SUBNET_SIZE.into() } else { subnet_size };
        let mut address_pools = request.address_pools.clone();
        if address_pools.is_empty() {
            address_pools.push(defaults::ADDRESS_POOL.to_owned());
        }
        check_pools(&address_pools, subnet_size).map_err(Status::invalid_argument)?;

        Ok(Self {
            address_pools,
            subnet_size,
            data_path_port,
            availability,
            is_founder: true,
            default_address: any_address(),
            default_interface: None,
            ..settings
        })
    }

    /// Checks a request that keeps the data of a manager, before that stops.
    pub(super) fn check_forced(
        request: &InitClusterRequest,
        flags: &Configuration,
    ) -> Result<(), Status> {
        let is_default_size = [0, defaults::SUBNET_SIZE.into()].contains(&request.subnet_size);
        if !is_default_size
            || !request.address_pools.is_empty()
            || request.data_path_port != 0
            || request.availability != 0
        {
            return Err(Status::invalid_argument(
                "--force-new-cluster keeps the address pools, the data path port and the availability: leave them out",
            ));
        }
        Self::of_init(request, flags, Self::default()).map(drop)
    }

    /// Also returns the addresses of the managers. One without a port has that of this node.
    pub(super) fn of_join(
        request: &JoinClusterRequest,
        flags: &Configuration,
    ) -> Result<(Self, Vec<String>, JoinToken), Status> {
        let settings = Self::default()
            .with_addresses(&request.addresses.clone().unwrap_or_default(), flags)?;
        if !(1..=ITEMS_MAX).contains(&request.managers.len()) {
            let text = format!("a node joins through 1 to {ITEMS_MAX} addresses of managers");
            return Err(Status::invalid_argument(text));
        }
        let token = trimmed(&request.token).parse();
        let token = token.map_err(|error| Status::invalid_argument(format!("{error}")))?;
        let port = Some(settings.apply(flags).listen_remote_api.port()).filter(|port| *port != 0);
        let address = |text: &String| {
            let address = manager_address(text).map_err(Status::invalid_argument)?;
            let host = address
                .strip_suffix(&format!(":{DEFAULT_PORT}"))
                .filter(|_| address != trimmed(text));
            Ok(host.zip(port).map_or(address.clone(), |(host, port)| format!("{host}:{port}")))
        };
        Ok((settings, request.managers.iter().map(address).collect::<Result<_, Status>>()?, token))
    }

    /// Returns the configuration for the addresses that the machine has now.
    pub(super) fn apply(&self, flags: &Configuration) -> Configuration {
        let flags = flags.clone();
        let interfaces = Interfaces::read();
        let listen_remote_api = self.listen_address(&interfaces).unwrap_or(flags.listen_remote_api);

        let mut advertise_remote_api =
            self.advertised_address(&interfaces).or(flags.advertise_remote_api);
        // The command that others join with needs an address.
        if self.is_founder && listen_remote_api.ip().is_unspecified() {
            advertise_remote_api
                .get_or_insert_with(|| self.founder_address(&interfaces).to_string());
        }

        Configuration {
            listen_remote_api,
            advertise_remote_api,
            data_path_addr: self.data_path_address(&interfaces).or(flags.data_path_addr),
            join_addr: flags.join_addr.or(self.manager.clone()),
            ..flags
        }
    }

    fn listen_address(&self, interfaces: &Interfaces) -> Option<SocketAddr> {
        let saved = self.listen_remote_api?;
        let current = interfaces.follow(self.listen_interface.as_deref(), saved.ip());

        Some(current.map_or(saved, |ip| SocketAddr::new(ip, saved.port())))
    }

    fn advertised_address(&self, interfaces: &Interfaces) -> Option<String> {
        let saved = self.advertise_remote_api.as_ref()?;
        let interface = self.advertised_interface.as_deref();

        interface.and_then(|name| interfaces.successor(name, saved)).or(Some(saved.clone()))
    }

    fn data_path_address(&self, interfaces: &Interfaces) -> Option<Ipv4Addr> {
        let saved = self.data_path_addr?;

        match interfaces.follow(self.data_path_interface.as_deref(), saved.into()) {
            Some(IpAddr::V4(current)) => Some(current),
            Some(IpAddr::V6(_)) | None => Some(saved),
        }
    }

    /// The first choice holds while its interface has an address, so that a VPN with a default route does not move the node.
    fn founder_address(&self, interfaces: &Interfaces) -> IpAddr {
        let interface = self.default_interface.as_deref();
        let followed = self.default_address.and_then(|saved| interfaces.follow(interface, saved));

        // Without a default route, the interface is probably just late, and a local bridge must not stand in.
        let has_interface = interface.is_some_and(|name| if_nametoindex(name).is_ok());
        let awaited = self.default_address.filter(|_| has_interface);

        followed
            .or_else(default_source)
            .or(awaited)
            .or_else(any_address)
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Adds the interfaces that are not known yet, as far as the machine has their addresses now.
    pub(super) fn with_interfaces(mut self) -> Self {
        let interfaces = Interfaces::read();
        let complete = |interface: &mut Option<String>, ip: Option<IpAddr>| {
            if interface.is_none() {
                *interface = ip.and_then(|ip| interfaces.with_ip(ip));
            }
        };

        if self.is_founder {
            self.default_address = self.default_address.or_else(default_source);
        }
        complete(&mut self.default_interface, self.default_address);
        complete(&mut self.listen_interface, self.listen_remote_api.map(|address| address.ip()));
        complete(&mut self.data_path_interface, self.data_path_addr.map(IpAddr::from));
        self
    }

    pub(super) fn initial_settings(&self) -> InitialSettings {
        InitialSettings {
            address_pools: self.address_pools.clone(),
            subnet_size: self.subnet_size,
            ingress_subnet: network::ingress_subnet(&self.address_pools, self.subnet_size),
            data_path_port: self.data_path_port,
            availability: self.availability.try_into().unwrap_or_default(),
            ..Default::default()
        }
    }

    pub(super) fn load(state: &Path) -> Result<Option<Self>> {
        let path = state.join(SETTINGS);
        let settings = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        settings.with_context(|| {
            format!("cannot read the saved settings {}: correct or remove the file", path.display())
        })
    }

    pub(super) fn save(&self, state: &Path) -> Result<()> {
        let text = serde_json::to_vec_pretty(self)?;
        write_durable(state, SETTINGS, &text, MODE_PRIVATE)
            .context("cannot write the state directory")
    }
}

/// Returns the address of the default route, or else that of any network.
fn any_address() -> Option<IpAddr> {
    let ip = AddressSources::default().address();
    (!ip.is_loopback()).then_some(ip.into())
}

fn check_pools(pools: &[String], subnet_size: u32) -> Result<(), String> {
    if pools.len() > ITEMS_MAX || !(1..=SUBNET_SIZE_MAX).contains(&subnet_size) {
        return Err(format!(
            "a cluster has at most {ITEMS_MAX} address pools, and a subnet size from 1 to {SUBNET_SIZE_MAX}"
        ));
    }
    pools.iter().try_for_each(|text| match text.parse::<Ipv4Net>() {
        Ok(pool) if u32::from(pool.prefix_len()) <= subnet_size => Ok(()),
        Ok(_) => {
            Err(format!("the address pool {text} is smaller than one subnet of size {subnet_size}"))
        }
        Err(_) => {
            Err(format!("invalid address pool {text:?}: expected a range such as 10.20.0.0/16"))
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn flags() -> Configuration {
        Configuration::parse_from(["swarmd", "--idle"])
    }

    fn addresses([listen, advertise, data_path]: [&str; 3]) -> NodeAddresses {
        NodeAddresses {
            listen: listen.into(),
            advertise: advertise.into(),
            data_path: data_path.into(),
        }
    }

    #[test]
    fn addresses_of_a_request_replace_the_flags() {
        for (given, expected) in [
            (["0.0.0.0:2377", "lo", ""], Ok("0.0.0.0:2377 127.0.0.1:2377")),
            (["lo", "[fd00::1]:7", "lo"], Ok("127.0.0.1:4242 [fd00::1]:7")),
            ([":9", "m1.example:8", ""], Ok("0.0.0.0:9 m1.example:8")),
            (["nolink0", "", ""], Err("invalid listen address")),
            (["", "0.0.0.0", ""], Err("invalid advertise address")),
            (["", "lo", "224.0.0.1"], Err("needs one address of this machine")),
        ] {
            let request =
                InitClusterRequest { addresses: Some(addresses(given)), ..Default::default() };
            let node = ClusterSettings::of_init(&request, &flags(), Default::default())
                .map(|it| it.apply(&flags()));
            let found = node.map(|it| {
                format!("{} {}", it.listen_remote_api, it.advertised(it.listen_remote_api))
            });
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(status), Err(expected)) => {
                    assert!(status.message().contains(expected), "{status}")
                }
                (found, _) => panic!("{given:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn advertised_address_follows_its_interface() {
        let addresses = Some(addresses(["", "127.0.0.1", ""]));
        let request = InitClusterRequest { addresses, ..Default::default() };
        let saved = ClusterSettings::of_init(&request, &flags(), Default::default()).unwrap();

        let outdated = ClusterSettings { advertise_remote_api: Some("192.0.2.1".into()), ..saved };

        assert_eq!(outdated.apply(&flags()).advertise_remote_api.unwrap(), "127.0.0.1");
    }

    #[test]
    fn flag_overrides_the_default_address() {
        let settings =
            ClusterSettings::of_init(&Default::default(), &flags(), Default::default()).unwrap();
        let settings = settings.with_interfaces();
        assert!(settings.apply(&flags()).advertise_remote_api.is_some());
        let moved = Configuration::parse_from(["swarmd", "--advertise-remote-api", "m1:4242"]);
        assert_eq!(settings.apply(&moved).advertise_remote_api, moved.advertise_remote_api);
    }

    #[test]
    fn pools_must_have_room_for_a_subnet() {
        let check = |pool: &str, size| check_pools(&[pool.to_owned()], size).is_ok();
        assert!(check("10.20.0.0/24", 24));
        assert!(!check("10.20.0.0/25", 24) && !check("10.20.0.0/16", 30) && !check("fd00::/8", 24));
    }

    #[test]
    fn manager_without_a_port_has_that_of_the_joining_node() {
        let request = JoinClusterRequest {
            addresses: Some(addresses(["0.0.0.0:2377", "", ""])),
            managers: vec!["m1".into(), "m2:4242".into()],
            token: "SWMTKN-1-5y8v5ewc94x6l0plk4mc7ye8zwjmxjadsx0bbjnn5i3p0lhx7a-5v2ilk0egmmnkxcbhl0lqhv29".into(),
            availability: 0,
        };
        assert_eq!(ClusterSettings::of_join(&request, &flags()).unwrap().1, ["m1:2377", "m2:4242"]);
    }
}
