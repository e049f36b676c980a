//! Checks of a network spec that do not need the store.

use std::net::IpAddr;

use actors_security::bootstrap::PREDEFINED_LABEL;
use ipnet::IpNet;
use prost::Message;
use protocol::{
    overlay::SIDE_LABEL,
    wire::{Driver, IpamConfig, NetworkSpec},
};

use super::annotations::check_name;
use crate::control::Error;

/// The maximum encoded size of a spec. Every task in the network contains a copy.
const NETWORK_BYTES_MAX: usize = 16 * 1024;

/// The drivers that are no plugins.
const DRIVERS: [&str; 5] = ["overlay", "macvlan", "bridge", "ipvlan", "host"];
const IPAM_DRIVERS: [&str; 1] = ["default"];

/// A network spec that passed all checks that do not need the store.
#[derive(Clone, Debug)]
pub struct ValidNetwork(NetworkSpec);

impl ValidNetwork {
    /// The spec.
    pub fn into_spec(self) -> NetworkSpec {
        self.0
    }
}

impl TryFrom<Option<NetworkSpec>> for ValidNetwork {
    type Error = Error;

    fn try_from(spec: Option<NetworkSpec>) -> Result<Self, Error> {
        let mut spec = spec.ok_or_else(Error::incomplete)?;
        check_ingress(&spec)?;
        let annotations = spec.annotations.get_or_insert_default();
        check_name(&annotations.name)?;
        if annotations.labels.contains_key(PREDEFINED_LABEL) {
            return Err(Error::PermissionDenied(format!(
                "label {PREDEFINED_LABEL} is for internally created predefined networks and cannot \
                 be applied by users"
            )));
        }
        let side = annotations.labels.get(SIDE_LABEL);
        if let Some(side) = side.filter(|side| !["engines", "swarmd"].contains(&side.as_str())) {
            return Err(Error::invalid(format!(
                "invalid value {side:?} of label {SIDE_LABEL}: use engines or swarmd"
            )));
        }
        check_driver(spec.driver_config.as_mut(), &DRIVERS)?;
        if let Some(ipam) = &mut spec.ipam {
            check_driver(ipam.driver.as_mut(), &IPAM_DRIVERS)?;
            ipam.configs.iter().try_for_each(check_addresses)?;
        }
        let bytes = spec.encoded_len();
        if bytes > NETWORK_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the spec is too large: {bytes} bytes, and at most {NETWORK_BYTES_MAX} are possible"
            )));
        }
        Ok(Self(spec))
    }
}

fn check_ingress(spec: &NetworkSpec) -> Result<(), Error> {
    if spec.ingress && spec.driver_config.as_ref().is_some_and(|driver| driver.name != "overlay") {
        let text = "only overlay driver is currently supported for ingress network";
        return Err(Error::Unimplemented(text.to_owned()));
    }
    if spec.ingress && spec.attachable {
        return Err(Error::invalid("ingress network cannot be attachable"));
    }
    Ok(())
}

/// Checks that a driver is no plugin. Clients may write its name in any case, but the allocator and
/// the engines know only the one in `built_in`.
fn check_driver(driver: Option<&mut Driver>, built_in: &[&str]) -> Result<(), Error> {
    let Some(driver) = driver else { return Ok(()) };
    if driver.name.is_empty() {
        return Err(Error::invalid("driver name: if driver is specified name is required"));
    }
    let Some(known) = built_in.iter().find(|known| driver.name.eq_ignore_ascii_case(known)) else {
        return Err(Error::invalid(format!("plugin {} not supported", driver.name)));
    };
    driver.name = (*known).to_owned();
    Ok(())
}

/// Checks that the range and the gateway are in the subnet.
fn check_addresses(config: &IpamConfig) -> Result<(), Error> {
    let IpamConfig { subnet, range, gateway, .. } = config;
    let refuse = |text: String| Err(Error::invalid(format!("ipam configuration: {text}")));
    let Ok(net) = subnet.parse::<IpNet>() else {
        return refuse(format!("invalid subnet {subnet}"));
    };
    if !range.is_empty() {
        let Ok(part) = range.parse::<IpNet>() else {
            return refuse(format!("invalid range {range}"));
        };
        if !net.contains(&part) {
            return refuse(format!("subnet {subnet} does not contain range {range}"));
        }
    }
    if !gateway.is_empty() {
        let Ok(address) = gateway.parse::<IpAddr>() else {
            return refuse(format!("invalid gateway {gateway}"));
        };
        if !net.contains(&address) {
            return refuse(format!("subnet {subnet} does not contain gateway {gateway}"));
        }
    }
    Ok(())
}
