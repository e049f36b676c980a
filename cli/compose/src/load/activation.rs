//! Decides which services of the files are active: by profiles, and by the services that a command names.

use std::collections::BTreeSet;

use super::{Options, variables::Variables};
use protocol::container_option::Namespace;

use crate::{
    context::Context,
    diagnostic::{Diagnostic, Place, suggestion},
    tree::{Field, Mapping, Node},
};

/// The maximum number of unknown profiles that warnings name.
const NAMED_MAX: usize = 10;

/// The services that a command leaves out.
pub(super) struct InactiveServices {
    pub(super) services: Mapping,
    /// The keys of those that no active profile selects. The others are left out because the command names services.
    pub(super) keys_of_other_profiles: BTreeSet<String>,
}

/// Removes and returns the inactive services. The secrets and configs that only they use are dropped.
pub(super) fn remove_inactive(
    root: &mut Node,
    options: &Options,
    variables: &Variables,
    context: &mut Context<'_>,
) -> Result<InactiveServices, Diagnostic> {
    let mut profiles = options.profiles.clone();
    if profiles.is_empty() {
        profiles.extend(variables.get("COMPOSE_PROFILES").map(str::to_owned));
    }
    profiles.extend(profiles_of(root, |key| options.named_services.contains(key)));

    let mut inactive = select_profiles(root, &profiles.join(","), context)?;
    let keys_of_other_profiles = inactive.keys().cloned().collect();

    if options.has_only_named
        && let Some(services) = root.get_mut("services").and_then(Node::as_map_mut)
    {
        let needed = with_dependencies(services, &options.named_services);
        inactive.extend(services.extract_if(.., |key, _| !needed.contains(key)));
    }

    remove_inactive_payloads(root, &inactive);
    Ok(InactiveServices { services: inactive, keys_of_other_profiles })
}

/// Returns the profiles of the services whose keys are wanted. `select_profiles` reports invalid ones.
pub(super) fn profiles_of(root: &Node, is_wanted: impl Fn(&String) -> bool) -> BTreeSet<String> {
    let services = root.get("services").and_then(Node::as_map).into_iter().flatten();
    let wanted = services.filter(|(key, _)| is_wanted(key));
    wanted
        .flat_map(|(_, service)| Field(service.get("profiles")).texts().unwrap_or_default())
        .collect()
}

/// Returns some keys, and those of all services that they refer to, directly or not.
fn with_dependencies(services: &Mapping, keys: &[String]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(keys.iter().map(String::as_str));
    while let Some(key) = open.pop() {
        if found.insert(key.to_owned())
            && let Some(service) = services.get(key)
        {
            open.extend(references(service));
        }
    }
    found
}

fn references(service: &Node) -> Vec<&str> {
    let dependencies = service.get("depends_on").and_then(Node::as_map).into_iter().flatten();
    let mut keys = Vec::from_iter(dependencies.map(|(key, _)| key.as_str()));
    for namespace in Namespace::ALL {
        keys.extend(service.text_of(namespace.compose_key()).strip_prefix("service:"));
    }

    for list in ["links", "volumes_from"] {
        let items = Field(service.get(list)).one_or_more().iter().filter_map(Node::as_text);
        keys.extend(items.filter_map(|item| item.split(':').next()));
    }
    keys
}

/// Removes and returns the services that have profiles, of which none is among the comma-separated
/// active ones.
fn select_profiles(
    root: &mut Node,
    active: &str,
    context: &mut Context<'_>,
) -> Result<Mapping, Diagnostic> {
    let mut inactive = Mapping::new();
    let file = Place::file(&root.place.file);
    let Some(services) = root.get_mut("services").and_then(Node::as_map_mut) else {
        return Ok(inactive);
    };
    let active: BTreeSet<_> =
        active.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
    let mut known = BTreeSet::from(["*".to_owned()]);
    for (name, mut service) in std::mem::take(services) {
        let profiles = Field(service.remove("profiles").as_ref()).texts()?;
        let is_active = |profile: &String| active.contains(&**profile) || active.contains("*");
        match profiles.first().filter(|_| !profiles.iter().any(is_active)) {
            Some(first) => {
                if !context.is_compose {
                    context.warn(&service.place, format!("left out without --profile {first}"));
                }
                inactive.insert(name, service);
            }
            None => drop(services.insert(name, service)),
        }
        known.extend(profiles);
    }
    for unknown in active.into_iter().filter(|profile| !known.contains(*profile)).take(NAMED_MAX) {
        let advice = suggestion(unknown, known.iter().map(String::as_str), "it has no effect");
        context.warn(&file, format!("no service has the profile {unknown}: {advice}"));
    }
    Ok(inactive)
}

/// Removes the secrets and configs that only inactive services use.
fn remove_inactive_payloads(root: &mut Node, inactive: &Mapping) {
    for section in ["secrets", "configs"] {
        let active = root.get("services").and_then(Node::as_map);
        let used = active.map(|active| payload_keys(active, section)).unwrap_or_default();
        let Some(objects) = root.get_mut(section) else { continue };
        for key in payload_keys(inactive, section).difference(&used) {
            objects.remove(key);
        }
    }
}

/// Returns the keys of the secrets or the configs that services refer to.
fn payload_keys(services: &Mapping, section: &str) -> BTreeSet<String> {
    let listed = services.values().filter_map(|one| one.get(section)).flat_map(Node::one_or_more);
    let accounts = services.values().filter_map(|one| one.get("credential_spec")?.get("config"));
    let of_builds = services
        .values()
        .filter_map(|one| one.get("build")?.get(section))
        .flat_map(Node::one_or_more);
    let keys = listed.chain(of_builds).filter_map(|item| item.get("source"));
    let keys = keys.chain(accounts.filter(|_| section == "configs"));
    keys.filter_map(Node::as_text).map(str::to_owned).collect()
}
