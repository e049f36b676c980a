//! `x-swarm`: the settings that Docker does not have.

use protocol::{
    release::ClientProgram,
    settings::{self, SERVICE},
    swarm::HttpRoute,
    wire::ServiceSpec,
    workload::GROUPS,
};

use super::{backup, scope::StackScope};
use crate::{
    diagnostic::{Diagnostic, Result, suggestion},
    extension::{
        BACKUP_KEY, EXTENSION_KEY, GROUP_KEY, names_protection, protection_advice, service_keys,
    },
    tree::{Mapping, Node},
};

/// Adds the settings under `x-swarm` to a spec, and then the settings that its labels stand for.
pub(super) fn add(
    service: &Node,
    spec: &mut ServiceSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    let deploy_key = |key| service.get("deploy")?.get(key);
    if let Some(misplaced) = deploy_key(EXTENSION_KEY) {
        return Err(misplaced.error("move this key out of `deploy`, beside `image`"));
    }

    if let Some(extension) = service.get(EXTENSION_KEY) {
        for (key, node) in extension.unless_null().entries()? {
            add_setting(key, node, spec, scope)?;
        }
    }
    // This turns labels such as `swarm.strategy` into settings. The other arguments matter only in an update.
    let stored_spec = None;
    settings::resolve(stored_spec, spec, ClientProgram::Other).map_err(|why| service.error(why))?;

    if spec.has_schedule()
        && let Some(mode) = deploy_key("mode")
        && matches!(mode.as_text(), Some("replicated" | "global"))
    {
        return Err(mode.error("a schedule needs a job: use replicated-job or global-job"));
    }
    Ok(())
}

/// Applies one key of `x-swarm`. Every setting takes the text of its flag. Routes can also be a list, and a
/// setting with options can be a mapping.
fn add_setting(
    key: &str,
    node: &Node,
    spec: &mut ServiceSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    if key == GROUP_KEY {
        return set_group(node, spec);
    }
    if key == BACKUP_KEY {
        return backup::add(node, spec);
    }

    let name = key.replace('_', "-");
    let Some(setting) = SERVICE.iter().find(|setting| setting.names().any(|own| own == name))
    else {
        return Err(unknown_key(key, node));
    };
    // A setting can have several names, and an earlier key has used another of them.
    if setting.get(spec).is_some() {
        return Err(node.error("another key has the same meaning: remove one of them"));
    }

    // The value `default` means no routes, and is left to `setting.set` below.
    if name == "http" && node.as_text() != Some(settings::DEFAULT) {
        let routes = node.one_or_more().iter().map(|item| route(item, scope));
        spec.set_http(routes.collect::<Result<_>>()?);
        return Ok(());
    }

    if let Some(group) = GROUPS.iter().find(|group| group.name() == name)
        && let Some(options) = node.as_map()
    {
        return group.set_pairs(spec, text_pairs(options)?).map_err(|why| node.error(why));
    }

    setting.set(spec, scalar(node)?).map_err(|why| node.error(why))
}

fn set_group(node: &Node, spec: &mut ServiceSpec) -> Result<()> {
    let name = node.text()?;
    if name == settings::DEFAULT {
        return Ok(());
    }
    if name.is_empty() {
        return Err(node.error("give the group a name, such as `etcd`"));
    }
    if spec.is_job() {
        return Err(node.error("a job cannot be a member of a group: remove this key"));
    }

    spec.edit_facts(|facts| facts.group = name.to_owned());
    Ok(())
}

/// Returns the error for a key that names no setting. It suggests the nearest key, or lists all.
fn unknown_key(key: &str, node: &Node) -> Diagnostic {
    if names_protection(key) {
        return node.error(format!("unknown key: {}", protection_advice(key)));
    }

    let known = service_keys();
    let otherwise = format!("use one of {}", known.join(", "));
    let advice = suggestion(key, known.iter().map(String::as_str), &otherwise);
    node.error(format!("unknown key: {advice}"))
}

/// Returns the text of a value. Settings know only one spelling of the booleans of YAML.
fn scalar(node: &Node) -> Result<&str> {
    match node.canonical_text().as_deref() {
        Some("true") => Ok("true"),
        Some("false") => Ok("false"),
        Some(_) | None => node.text(),
    }
}

/// Returns the keys and values of a mapping whose values must all be scalars.
fn text_pairs(mapping: &Mapping) -> Result<Vec<(String, String)>> {
    mapping.iter().map(|(key, value)| Ok((key.clone(), scalar(value)?.to_owned()))).collect()
}

/// Reads an HTTP route. If one of its secrets is defined in the compose files, the secret's key is replaced by its name
/// in the cluster: `secret:cert` becomes `secret:shop_cert`. Any other name must be an existing secret, and stays.
fn route(node: &Node, scope: &mut StackScope<'_, '_>) -> Result<HttpRoute> {
    let mut route: HttpRoute = route_text(node)?.parse().map_err(|why| node.error(why))?;

    let mut name_in_cluster =
        |key: &str| match scope.root.get("secrets").and_then(|secrets| secrets.get(key)) {
            Some(_) => Ok(scope.resolve("secrets", key, node)?.name),
            None => Ok(key.to_owned()),
        };
    if let Some(key) = route.secret() {
        route.tls = format!("secret:{}", name_in_cluster(key)?);
    }
    if let Some(key) = route.password_secret() {
        route.auth_secret = name_in_cluster(key)?;
    }
    Ok(route)
}

/// Returns a route in the notation of `--http`, so that one parser reads both a text and a mapping.
fn route_text(node: &Node) -> Result<String> {
    let Some(fields) = node.as_map() else { return Ok(node.text()?.to_owned()) };

    let mut pairs = Vec::new();
    for (key, value) in fields {
        // Only `allow` can have several values.
        let words = if key == "allow" { value.one_or_more() } else { std::slice::from_ref(value) };
        let words: Vec<_> = words.iter().map(scalar).collect::<Result<_>>()?;
        pairs.push(format!("{key}={}", words.join(" ")));
    }
    Ok(pairs.join(","))
}
