//! Rewrites the keys of a Compose project that refer to other services into keys that stacks have. Also names
//! anonymous volumes, and turns container names into network aliases.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use protocol::{container_option::volume_name, local_volume::SLOT_SUFFIX};
use rollout::plan::data::anonymous::VolumeSource;

use super::{scope::project_service_name, shared_namespaces};
use crate::{
    context::{Context, NESTING_MAX},
    diagnostic::Result,
    tree::{Field, Mapping, Node, Value},
};

/// The key that each service gets here: its further names on its networks.
pub(super) const ALIASES_KEY: &str = "x-aliases";

/// The key of the network that replaces the default bridge for linked services.
const LINKS_NETWORK: &str = "bridge-links";

/// The aliases that `links` give to services, by the key of the linked service.
type LinkAliases = BTreeMap<String, Vec<Node>>;

/// Expresses `links`, shared networks, `volumes_from`, container names and anonymous volumes as dependencies, aliases and
/// named volumes, so that a project can be converted like a stack. Returns the sources of `volumes_from` by the key of
/// each service, because their images may declare further volumes.
pub(super) fn resolve_references(
    root: &mut Node,
    stack: &str,
    context: &mut Context<'_>,
) -> Result<BTreeMap<String, Vec<VolumeSource>>> {
    let mut volume_sources = BTreeMap::new();
    let Some(services) = root.get_mut("services").and_then(Node::as_map_mut) else {
        return Ok(volume_sources);
    };

    let has_bridge_links = move_linked_services_off_bridge(services);

    let mut new_volumes = Vec::new();
    let mut link_aliases = LinkAliases::new();
    for (key, service) in services.iter_mut() {
        new_volumes.extend(name_anonymous_volumes(key, service));
        resolve_links(service, &mut link_aliases)?;
        let owners = shared_namespaces::of(service).map(|shared| shared.owner.to_owned());
        for owner in Vec::from_iter(owners) {
            imply_dependency(service, &owner);
        }
    }

    // Only now does every volume have a name by which another service can share it.
    let originals = services.clone();
    for (key, service) in services {
        if let Some(volumes_from) = service.get("volumes_from") {
            let ResolvedMounts { mounts, sources } =
                own_and_shared_mounts(service, &originals, stack, 0, context)?;
            service.insert("volumes", volumes_from.with(Value::List(mounts)));

            await_volume_sources(service);
            volume_sources.insert(key.clone(), sources);
        }

        let mut aliases = link_aliases.remove(key).unwrap_or_default();
        aliases.extend(container_names(stack, key, service));
        service.insert(ALIASES_KEY, service.with(Value::List(aliases)));
    }

    if has_bridge_links {
        declare(root, "networks", LINKS_NETWORK);
    }
    for volume in &new_volumes {
        declare(root, "volumes", volume);
    }
    Ok(volume_sources)
}

/// Gives the services that are linked on the default bridge a network, because that bridge ends at its node and has no
/// names. Returns whether there are any.
fn move_linked_services_off_bridge(services: &mut Mapping) -> bool {
    let is_on_bridge = |key: &str| {
        services.get(key).is_some_and(|service| service.text_of("network_mode") == "bridge")
    };

    let mut moved = BTreeSet::new();
    for (key, service) in services.iter().filter(|(key, _)| is_on_bridge(key)) {
        let links = Field(service.get("links")).one_or_more().iter();
        let linked = Vec::from_iter(links.filter_map(|link| link.as_text()?.split(':').next()));
        if !linked.is_empty() && linked.iter().copied().all(is_on_bridge) {
            moved.insert(key.clone());
            moved.extend(linked.into_iter().map(str::to_owned));
        }
    }

    for (_, service) in services.iter_mut().filter(|(key, _)| moved.contains(*key)) {
        service.remove("network_mode");
        declare(service, "networks", LINKS_NETWORK);
    }
    !moved.is_empty()
}

/// Turns each link, `SERVICE[:ALIAS]`, into a dependency on that service, and collects its alias. `aliases` is
/// keyed by the linked service, which later gets the alias as a DNS name.
fn resolve_links(service: &mut Node, aliases: &mut LinkAliases) -> Result<()> {
    let links = Field(service.get("links")).list()?.to_vec();
    for link in links {
        let linked = match link.text()?.split_once(':') {
            Some((linked, alias)) => {
                aliases.entry(linked.to_owned()).or_default().push(link.with_text(alias));
                linked
            }
            None => link.text()?,
        };
        imply_dependency(service, linked);
    }
    Ok(())
}

/// Adds a dependency unless the file has it. As under Compose, an implied one has `restart: true`.
fn imply_dependency(service: &mut Node, key: &str) {
    let dependencies = section_mut(service, "depends_on");
    if dependencies.get(key).is_none() {
        dependencies.insert(key, dependencies.with_fields([("restart", "true")]));
    }
}

/// Returns the DNS names that a service has in addition to its key: the name of its first container under Compose,
/// such as `shop-web-1`, and for a key such as `api.v2` also `api-v2`.
fn container_names(stack: &str, key: &str, service: &Node) -> Vec<Node> {
    let container_name = match service.get("container_name") {
        Some(name) => name.clone(),
        None => service.with_text(format!("{stack}-{key}-1")),
    };

    let mut names = vec![container_name];
    if key.contains('.') {
        names.push(service.with_text(key.replace('.', "-")));
    }
    names
}

/// Adds `key` with an empty mapping to a section of `parent`, such as `volumes`, unless the key has a value. A
/// missing section is created. A section that is no mapping stays unchanged, and the conversion reports that
/// mistake later.
fn declare(parent: &mut Node, section: &str, key: &str) {
    default_to_mapping(parent, section);
    if let Some(section) = parent.get_mut(section) {
        default_to_mapping(section, key);
    }
}

/// Returns a section of a mapping, and creates it if it is missing.
pub(crate) fn section_mut<'n>(mapping: &'n mut Node, key: &str) -> &'n mut Node {
    default_to_mapping(mapping, key);
    mapping.get_mut(key).expect("a mapping has just got this key")
}

/// Sets a key to an empty mapping, unless it has a value.
fn default_to_mapping(parent: &mut Node, key: &str) {
    if parent.get(key).is_none_or(Node::is_null) {
        parent.insert(key, parent.with_fields([]));
    }
}

/// Names the anonymous volumes of a service, so that their data outlasts a task, and returns the names. `/var/data`
/// of the service `db` becomes `db_var-data-CHECKSUM`. With several replicas, a suffix gives each slot its own
/// volume.
fn name_anonymous_volumes(key: &str, service: &mut Node) -> Vec<String> {
    let suffix = if has_several_replicas(service) { SLOT_SUFFIX } else { "" };
    let Some(Node { value: Value::List(mounts), .. }) = service.get_mut("volumes") else {
        return Vec::new();
    };

    let mut names = Vec::new();
    for mount in mounts {
        let is_anonymous = mount.text_of("type") == "volume" && mount.text_of("source").is_empty();
        if is_anonymous {
            let name = volume_name(key, mount.text_of("target")) + suffix;
            mount.insert("source", mount.with_text(&name));
            names.push(name);
        }
    }
    names
}

/// Whether `deploy.replicas`, or else `scale`, is above one. The conversion reports an invalid number.
fn has_several_replicas(service: &Node) -> bool {
    let replicas = service.get("deploy").and_then(|deploy| deploy.get("replicas"));
    let Some(replicas) = replicas.or(service.get("scale")) else { return false };
    replicas.number::<u64>().is_ok_and(|count| count > 1)
}

/// Splits an item of `volumes_from`, `SERVICE[:ro|:rw]`.
fn key_and_mode(item: &str) -> (&str, &str) {
    item.split_once(':').unwrap_or((item, "rw"))
}

/// Lets a service start after those whose volumes it has, because their images fill these volumes.
fn await_volume_sources(service: &mut Node) {
    let items = Field(service.get("volumes_from")).one_or_more().iter().filter_map(Node::as_text);
    let keys = Vec::from_iter(items.map(key_and_mode).map(|(key, _mode)| key.to_owned()));

    for key in keys {
        let dependencies = section_mut(service, "depends_on");
        if dependencies.get(&key).is_none() {
            dependencies.insert(&key, dependencies.with_fields([("condition", "service_started")]));
        }
    }
}

/// The `volumes` of a service, followed by those that it shares.
struct ResolvedMounts {
    mounts: Vec<Node>,
    /// The items of `volumes_from`, in the order of their precedence.
    sources: Vec<VolumeSource>,
}

/// Returns the mounts of a service, including the mounts that it gets through `volumes_from`. If several have one
/// target, the service's own mount wins, and otherwise the mount from the latest item of `volumes_from`. `depth`
/// counts the items followed so far, to end a cycle.
fn own_and_shared_mounts(
    service: &Node,
    services: &Mapping,
    stack: &str,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<ResolvedMounts> {
    // Copies count against the size limits, because references can multiply them.
    let extent = service.extent();
    context.count(&service.place, extent.values, extent.bytes)?;

    let mut mounts = Field(service.get("volumes")).list()?.to_vec();
    let mut taken = own_targets(service);
    let mut sources = Vec::new();

    for item in Field(service.get("volumes_from")).list()?.iter().rev() {
        let (key, mode) = key_and_mode(item.text()?);
        // The depth ends a cycle of services that take each other's volumes.
        let is_supported = depth < NESTING_MAX && matches!(mode, "ro" | "rw");
        let Some(owner) = services.get(key).filter(|_| is_supported) else {
            return Err(item.error(
                "only the `volumes` of another service of the project can be shared: list them in both",
            ));
        };

        let mut shared = own_and_shared_mounts(owner, services, stack, depth + 1, context)?.mounts;
        shared.retain(|mount| !taken.contains(Path::new(mount.text_of("target"))));

        let is_read_only = mode == "ro";
        if is_read_only {
            for mount in &mut shared {
                mount.insert("read_only", item.with_text("true"));
            }
        }

        let targets = Vec::from_iter(shared.iter().map(|mount| mount.text_of("target").to_owned()));
        taken.extend(targets.iter().map(PathBuf::from));
        mounts.extend(shared);
        sources.push(VolumeSource {
            service: project_service_name(stack, key),
            is_read_only,
            targets,
        });
    }
    Ok(ResolvedMounts { mounts, sources })
}

/// Returns the paths at which the `volumes` and the `tmpfs` of a service mount something.
fn own_targets(service: &Node) -> BTreeSet<PathBuf> {
    let volumes = Field(service.get("volumes")).one_or_more().iter();
    let tmpfs = Field(service.get("tmpfs")).one_or_more().iter();

    let mut targets =
        BTreeSet::from_iter(volumes.map(|mount| PathBuf::from(mount.text_of("target"))));
    targets.extend(tmpfs.filter_map(|item| item.as_text()?.split(':').next()).map(PathBuf::from));
    targets
}
