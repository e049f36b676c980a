//! `x-swarm`: the settings that Docker does not have.

use protocol::{
    settings::{self, SERVICE},
    wire::ServiceSpec,
};

use crate::{
    diagnostic::{Result, suggestion},
    tree::{Field, Node},
};

const KEY: &str = "x-swarm";

/// Adds the settings of a service, and those of its labels.
pub(super) fn add(service: &Node, mut spec: ServiceSpec) -> Result<ServiceSpec> {
    if let Some(misplaced) = service.get("deploy").and_then(|deploy| deploy.get(KEY)) {
        return Err(misplaced.error("move this key out of `deploy`, beside `image`"));
    }
    for (key, node) in Field(service.get(KEY).filter(|it| !it.is_null())).entries()? {
        let name = key.replace('_', "-");
        let Some(setting) = SERVICE.iter().find(|it| it.names().any(|own| own == name)) else {
            let keys = Vec::from_iter(
                SERVICE.iter().flat_map(|it| it.names()).map(|it| it.replace('-', "_")),
            );
            let advice = suggestion(
                key,
                keys.iter().map(String::as_str),
                &format!("use one of {}", keys.join(", ")),
            );
            return Err(node.error(format!("unknown key: {advice}")));
        };
        if setting.get(&spec).is_some() {
            return Err(node.error("another key has the same meaning: remove one of them"));
        }
        setting.set(&mut spec, node.text()?).map_err(|why| node.error(why))?;
    }
    settings::resolve(None, &mut spec, 0).map_err(|why| service.error(why))?;
    Ok(spec)
}
