//! Published ports: `name:target[/protocol][:published[/protocol]]`, or as Docker writes them.

use compose::notation::port::{plain_number, publish_mode, ranges, transport};
use protocol::wire::{
    PortConfig,
    port_config::{Protocol, PublishMode},
};

use super::{Invalid, list::fields};

/// Parses one port. It is always published on the node that runs the task.
pub(crate) fn port(text: &str) -> Result<PortConfig, Invalid> {
    let mut parts = text.splitn(3, ':');
    let (Some(name), Some(target)) = (parts.next(), parts.next()) else {
        return Err(Invalid::new("insufficient parameters in port configuration"));
    };
    let (target_port, protocol) =
        number(target).map_err(|reason| Invalid::new(format!("failed to parse port: {reason}")))?;
    let mut config = PortConfig {
        name: name.to_owned(),
        protocol: protocol as i32,
        target_port,
        published_port: 0,
        publish_mode: PublishMode::Host as i32,
    };
    if let Some(published) = parts.next() {
        let (published_port, published_protocol) = number(published)
            .map_err(|reason| Invalid::new(format!("failed to parse node port: {reason}")))?;
        if published_protocol != protocol {
            return Err(Invalid::new("protocol mismatch"));
        }
        config.published_port = published_port;
    }
    Ok(config)
}

/// Parses ports in Docker's syntax: `[published:]target[/protocol]`, where both can be ranges, or a
/// record of fields. Every node publishes them, unless the record has the mode `host`.
pub(crate) fn published(text: &str) -> Result<Vec<PortConfig>, Invalid> {
    let ports = if text.contains('=') { vec![record(text)?] } else { ranges(text)? };
    if ports.iter().any(|port| port.target_port == 0) {
        return Err(Invalid::new(format!("no target port in {text}")));
    }
    Ok(ports)
}

fn record(text: &str) -> Result<PortConfig, Invalid> {
    let mut port =
        PortConfig { publish_mode: PublishMode::Ingress.into(), ..PortConfig::default() };
    for (key, value) in fields(text, &[])? {
        match &*key {
            "name" => port.name = value,
            "target" => port.target_port = plain_number(&value)?,
            "published" => port.published_port = plain_number(&value)?,
            "protocol" => port.protocol = transport(&value)?.into(),
            "mode" => port.publish_mode = publish_mode(&value)?.into(),
            _ => return Err(Invalid::key(&key, text)),
        }
    }
    Ok(port)
}

fn number(text: &str) -> Result<(u32, Protocol), Invalid> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = transport(protocol)?;
    Ok((plain_number(number)?, protocol))
}
