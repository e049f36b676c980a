//! The keys of a Compose project that become options of its containers.

use protocol::{
    container_option::{DEVICE, GPUS, OPTIONS, OptionKind},
    wire::ContainerSpec,
};

use super::shared_namespaces;
use crate::{
    diagnostic::Result,
    notation,
    tree::{Field, Node},
};

/// Adds a container option for each key of a service that stands for one, such as `privileged`. An empty value, as
/// from an unset variable, counts as a missing key.
pub(super) fn add(service: &Node, container: &mut ContainerSpec) -> Result<()> {
    let is_shared =
        |key| shared_namespaces::of(service).any(|shared| shared.namespace.compose_key() == key);

    for option in OPTIONS {
        let Some(node) = service.get(option.compose_key) else { continue };
        if node.as_text() == Some("") || is_shared(option.compose_key) {
            continue;
        }

        for value in option_values(node, option.kind)? {
            container.add_option(option.name, &value).map_err(|why| node.error(why))?;
        }
    }
    Ok(())
}

/// Converts the value of a key to the texts that a spec stores. A switch that is off has none.
pub(super) fn option_values(node: &Node, kind: OptionKind) -> Result<Vec<String>> {
    let field = Field(Some(node));
    Ok(match kind {
        OptionKind::Switch if node.flag()? => vec!["true".to_owned()],
        OptionKind::Switch => Vec::new(),
        OptionKind::Bytes => vec![node.parsed(notation::capacity_bytes)?.to_string()],
        OptionKind::List | OptionKind::Device => field.texts()?,
        OptionKind::Pairs => {
            field.pairs()?.iter().map(|(key, value)| format!("{key}={value}")).collect()
        }
        OptionKind::Number | OptionKind::Text | OptionKind::Word(_) => vec![field.text()?],
    })
}

/// Adds the container options for `gpus`, or for the devices that a service reserves.
pub(super) fn add_gpus(requests: Field<'_>, container: &mut ContainerSpec) -> Result<()> {
    for request in requests.one_or_more() {
        add_gpu_request(request, container)?;
    }
    Ok(())
}

/// Adds the container options for one request: a number of GPUs, or devices by their IDs. Nodes find devices by
/// their CDI (Container Device Interface) names, so a request that has no such name is refused: one with driver
/// options, for a TPU, or for an unknown driver.
fn add_gpu_request(request: &Node, container: &mut ContainerSpec) -> Result<()> {
    let mut add =
        |name, value: &str| container.add_option(name, value).map_err(|why| request.error(why));
    // The short form, as in `gpus: all`.
    if let Some(count) = request.as_text() {
        return add(GPUS, count);
    }

    let [driver, count, ids, capabilities, options] =
        request.fields(["driver", "count", "device_ids", "capabilities", "options"])?;
    let unsupported = || {
        request.error(
            "nodes find devices through CDI: use `driver: cdi` with `device_ids`, and no `options`",
        )
    };
    let driver = driver.text()?;
    if options.0.is_some() || capabilities.texts()?.iter().any(|name| name == "tpu") {
        return Err(unsupported());
    }
    let prefix = cdi_prefix(&driver).ok_or_else(unsupported)?;

    let ids = ids.texts()?;
    let count = count.text()?;
    if !ids.is_empty() {
        return ids.iter().try_for_each(|id| add(DEVICE, &format!("{prefix}{id}")));
    }
    match count.as_str() {
        "0" => Ok(()),
        // Under Compose, a missing count and -1 both mean all GPUs.
        "" | "-1" => add(GPUS, "all"),
        count => add(GPUS, count),
    }
}

/// Returns the prefix that turns a driver's device ID into a name of the Container Device Interface (CDI), such as
/// `nvidia.com/gpu=0`; `None` for an unknown driver. The IDs of the driver `cdi` already are such names.
fn cdi_prefix(driver: &str) -> Option<&'static str> {
    match driver {
        "" | "nvidia" => Some("nvidia.com/gpu="),
        "amd" => Some("amd.com/gpu="),
        "cdi" => Some(""),
        _ => None,
    }
}
