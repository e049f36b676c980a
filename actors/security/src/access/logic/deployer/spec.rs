//! The fields of a spec that a deployer may set. The patterns name every field, so that a new one does not compile
//! until it is decided here. Errors name what is not allowed. Also keeps deployers from the volumes, HTTP hosts and
//! certificates of an admin's services.
//!
//! A service is *an admin's* if its spec has anything that a deployer may not set, whichever operator has
//! created it.

use std::cell::OnceCell;

use actors_state::store::View;
use protocol::{
    container_option::{self, admin_option_in},
    http::{ROUTES_MAX, read_routes},
    image::is_host,
    image_volume::{VolumeOwner, is_generated_name},
    objects::{Kind, Service},
    remedy,
    swarm::{HttpRoute, ServiceImages},
    wire::{
        self, ContainerSpec, Mount, Privileges, ServiceSpec, TaskSpec,
        config_reference::Target,
        mount::{Type, VolumeOptions},
    },
};

type Verdict = Result<(), &'static str>;

pub(super) const OTHER_NETWORK: &str = "the host network, or another that is no overlay";

pub(super) const SHARED_VOLUME: &str = "a volume of a service that only admins may change";

/// Log drivers that write only to the engine's own files and to the journal.
const LOG_DRIVERS: [&str; 5] = ["", "json-file", "local", "journald", "none"];

/// Nodes and engines find their own containers and volumes by such labels.
const RESERVED_LABELS: [&str; 2] = ["swarm.", "com.docker.swarm."];

/// The volumes of services that have access to their nodes. Driver options can bind such a volume to any
/// path, and those services may run what is in it.
pub(super) struct SharedVolumes<'a> {
    view: Option<&'a View>,
    sources: OnceCell<Vec<ReservedSource<'a>>>,
}

/// A source that a service mounts in a spec with access to its nodes.
struct ReservedSource<'a> {
    source: &'a str,
    service: &'a Service,
}

impl<'a> SharedVolumes<'a> {
    /// The services are read when the first volume is checked.
    pub(super) fn of(view: &'a View) -> Self {
        Self { view: Some(view), sources: OnceCell::new() }
    }

    /// Returns a set without volumes, for judging a spec by its own fields. The real set is built from such
    /// judgements, so using it for them would recurse.
    fn none() -> Self {
        Self { view: None, sources: OnceCell::new() }
    }

    /// Whether a service with access to its nodes may use the volume with this name. A deployer must not
    /// mount such a volume, because that service might run what the deployer writes there.
    pub(super) fn contains(&self, name: &str) -> bool {
        !self.holders(name).is_empty()
    }

    /// Returns the services because of which a deployer may not mount a volume.
    fn holders(&self, name: &str) -> Vec<&'a Service> {
        let Some(view) = self.view else { return Vec::new() };
        if let Some(owner) = owner_of_image_volume(name, view)
            && has_node_access(&owner.spec, view)
        {
            return vec![owner];
        }

        // A mount source is a name, a group of cluster volumes (`group:g`), or a template. A
        // template such as `root-{{.Node.ID}}` matches every name that begins with `root-`.
        let sources = self.sources.get_or_init(|| sources_with_node_access(view));
        let volume = view.named(Kind::Volume, name).and_then(|id| view.volume(&id.as_str().into()));
        let group = volume.and_then(|volume| volume.body.spec.as_ref()).map(|spec| &*spec.group);
        let matching = sources.iter().filter(|ReservedSource { source, .. }| {
            match (source.split_once("{{"), source.strip_prefix("group:")) {
                (Some((start, _)), _) => name.starts_with(start),
                (None, Some(shared)) => group == Some(shared),
                (None, None) => name == *source,
            }
        });
        matching.map(|reserved| reserved.service).collect()
    }

    /// Says which service keeps deployers from a volume of a spec, if only its previous spec does that.
    pub(super) fn explain_former_access(&self, spec: &ServiceSpec) -> Option<String> {
        let view = self.view?;
        let volume =
            &spec.container()?.mounts.iter().find(|mount| self.contains(&mount.source))?.source;
        let holders = self.holders(volume);
        if holders.iter().any(|service| has_node_access(&service.spec, view)) {
            return None;
        }

        let holder = holders.first()?;
        let forbidden = check_service(holder.previous_spec.as_ref()?, view, &Self::none()).err()?;
        let name = holder.name();
        Some(format!(
            "use volume {volume}, because a rollback of service {name} would restore \
             {forbidden}: ask an admin to end that with {}",
            remedy::replace_tasks_and_wait(name)
        ))
    }
}

/// Whether a spec itself uses something that gives access to its nodes and is refused to deployers,
/// such as a bind mount. Sharing a volume with such a spec does not count.
fn has_node_access(spec: &ServiceSpec, view: &View) -> bool {
    check_service(spec, view, &SharedVolumes::none()).is_err()
}

/// Returns the service whose image has declared the volume `name` with `VOLUME`. No spec lists such
/// a volume, so the service ID is read from the name: `db.1.x7k_data` is `/data` in slot 1 of the
/// service `db`, whose ID is `x7k`. An adopted volume has the name that an engine has generated.
fn owner_of_image_volume<'v>(name: &str, view: &'v View) -> Option<&'v Service> {
    if is_generated_name(name) {
        let has_adopted = |id: &&str| {
            let known: ServiceImages = view.state(id).unwrap_or_default();
            known.adopted_volumes.iter().any(|volume| volume.name == name)
        };
        let id = view.states::<ServiceImages>("").map(|(id, _)| id).find(has_adopted)?;
        return view.service(&id.into()).map(AsRef::as_ref);
    }

    let owner = VolumeOwner::of_volume(name)?;
    view.service(&owner.service_id.into()).map(AsRef::as_ref)
}

/// Returns the sources of the volumes that services with access to their nodes mount, now or after
/// a rollback. Bind mounts and anonymous volumes are left out, because they have no volume name
/// that a deployer could mount.
fn sources_with_node_access(view: &View) -> Vec<ReservedSource<'_>> {
    let mut sources = Vec::new();
    for service in view.services() {
        let specs =
            [Some(&*service.spec), service.previous_spec.as_deref(), service.stable_spec_copy()];
        let mounts = specs
            .into_iter()
            .flatten()
            .filter(|spec| has_node_access(spec, view))
            .filter_map(ServiceSpec::container)
            .flat_map(|container| &container.mounts)
            .filter(|mount| mount.r#type() != Type::Bind && !mount.source.is_empty());

        sources.extend(mounts.map(|mount| ReservedSource { source: &mount.source, service }));
    }
    sources
}

fn first_refused<const N: usize>(checks: [(bool, &'static str); N]) -> Verdict {
    checks.into_iter().find(|(is_allowed, _)| !is_allowed).map_or(Ok(()), |(_, what)| Err(what))
}

fn has_no_reserved<'a>(mut labels: impl Iterator<Item = &'a String>) -> bool {
    labels.all(|label| RESERVED_LABELS.iter().all(|start| !label.starts_with(start)))
}

fn driver_of(network: &wire::Network) -> &str {
    let driver = network.spec.as_ref().and_then(|spec| spec.driver_config.as_ref());
    driver.map_or("", |driver| &driver.name)
}

pub(super) fn is_overlay(network: &wire::Network) -> bool {
    ["", "overlay"].contains(&driver_of(network))
}

/// Whether a task on the network has no link of its machine, and reaches no container from outside the cluster.
pub(super) fn is_isolated(network: &wire::Network) -> bool {
    is_overlay(network) || (driver_of(network) == "bridge" && !network.is_of_engine())
}

fn check_networks(
    networks: &[wire::NetworkAttachmentConfig],
    view: &View,
    volumes: &SharedVolumes<'_>,
) -> Verdict {
    // An earlier spec can name a network that was removed since. That does not make its volumes an admin's.
    let is_stored = volumes.view.is_none();
    networks.iter().try_for_each(|attachment| {
        let wire::NetworkAttachmentConfig {
            target,
            aliases: _,
            addresses: _,
            driver_attachment_opts,
        } = attachment;
        let network = view.network(&target.as_str().into());
        first_refused([
            (network.map_or(is_stored, |network| is_isolated(&network.body)), OTHER_NETWORK),
            (driver_attachment_opts.is_empty(), "driver options of a network attachment"),
        ])
    })
}

#[expect(deprecated, reason = "old clients attach networks with that field")]
pub(super) fn check_service(
    spec: &ServiceSpec,
    view: &View,
    volumes: &SharedVolumes<'_>,
) -> Verdict {
    let ServiceSpec {
        annotations: _,
        mode: _,
        update: _,
        rollback: _,
        endpoint: _,
        http: _,
        schedule: _,
        canary: _,
        autoscale: _,
        compose,
        networks,
        task,
    } = spec;

    // The leader later turns this label into container options, so the label has the same limits.
    let labelled = spec.label(&format!("swarm.{}", container_option::SETTING));
    if let Some(option) = labelled.and_then(admin_option_in) {
        return Err(option.name);
    }

    if compose.as_ref().is_some_and(|compose| compose.hook_volumes.is_some()) {
        check_owner_of_hook(spec, view, volumes)?;

        // A client can name another owner in the label, from which a new service gets its facts.
        let labelled = ServiceSpec { annotations: spec.annotations.clone(), ..Default::default() };
        check_owner_of_hook(&labelled, view, volumes)?;
    }

    check_networks(networks, view, volumes)?;
    task.iter().try_for_each(|task| check_task(task, view, volumes))
}

/// Checks the service of a hook that can write to the volumes of its image.
fn check_owner_of_hook(hook: &ServiceSpec, view: &View, volumes: &SharedVolumes<'_>) -> Verdict {
    let Some(owner) = hook.hook_owner().and_then(|name| view.service_named(name)) else {
        return Ok(());
    };

    // A hook has no hooks, so this check cannot go round in a circle.
    if owner.spec.hook_owner().is_some() || needs_admin(&owner.spec, view, volumes) {
        return Err("the volumes of a service that only admins may change");
    }
    Ok(())
}

/// Checks that a spec adds no HTTP route for a host name that an admin's service serves. Such a
/// route could take requests away from that service.
pub(super) fn check_routes(
    spec: &ServiceSpec,
    view: &View,
    volumes: &SharedVolumes<'_>,
) -> Verdict {
    // The leader later turns this label into routes, so the routes in the label are checked too.
    let label = spec.label("swarm.http");
    let labelled = label.and_then(|text| read_routes(text).ok()).unwrap_or_default();
    // The limit bounds the work below, which compares each route with those of all services.
    if spec.http.len() > ROUTES_MAX || labelled.len() > ROUTES_MAX {
        return Err("that many HTTP routes");
    }

    // The routes that the service has already may stay.
    let stored = view.service_named(spec.name()).map_or(&[][..], |service| &service.spec.http);
    let is_stored = |route: &HttpRoute| {
        stored.iter().any(|old| old.host == route.host && old.path == route.path)
    };
    let added = Vec::from_iter(spec.http.iter().chain(&labelled).filter(|route| !is_stored(route)));
    if added.is_empty() {
        return Ok(());
    }

    let shares_host = |route: &HttpRoute| added.iter().any(|new| new.shares_host(route));
    let mut on_same_hosts = view.services().filter(|other| other.spec.http.iter().any(shares_host));
    if on_same_hosts.any(|other| needs_admin(&other.spec, view, volumes)) {
        return Err("a host of a service that only admins may change");
    }
    Ok(())
}

/// Whether only admins may change a service with this spec.
fn needs_admin(spec: &ServiceSpec, view: &View, volumes: &SharedVolumes<'_>) -> bool {
    check_service(spec, view, volumes).is_err()
}

/// Whether a route of a service that only admins may change could take its certificate or its passwords
/// from the secret `name`.
pub(super) fn is_certificate_of_admin(name: &str, view: &View) -> bool {
    let volumes = SharedVolumes::of(view);
    view.services().any(|service| {
        let mut secrets = service.spec.http.iter().flat_map(HttpRoute::secrets);
        secrets.any(|secret| can_be_version_of(name, secret))
            && needs_admin(&service.spec, view, &volumes)
    })
}

/// Whether `name` can name a version of the secret `shared_name`: `key` and `key.2` can be versions
/// of `key`, but `keys` cannot.
fn can_be_version_of(name: &str, shared_name: &str) -> bool {
    name.strip_prefix(shared_name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

pub(super) fn check_task(task: &TaskSpec, view: &View, volumes: &SharedVolumes<'_>) -> Verdict {
    let TaskSpec {
        resources: _,
        restart: _,
        placement: _,
        force_update: _,
        http_targets: _,
        unhealthy: _,
        runtime: _,
        log_driver,
        networks,
        resource_references,
    } = task;
    let container = task.container().ok_or("a runtime other than containers")?;
    check_container(container)?;
    container.mounts.iter().try_for_each(|mount| check_mount(mount, volumes))?;
    check_networks(networks, view, volumes)?;
    first_refused([
        (
            log_driver.iter().all(|it| LOG_DRIVERS.contains(&it.name.as_str())),
            "a log driver other than json-file, local, journald and none",
        ),
        (resource_references.is_empty(), "references to resources"),
    ])
}

fn check_container(container: &ContainerSpec) -> Verdict {
    #[rustfmt::skip]
    let ContainerSpec {
        command: _, args: _, env: _, dir: _, user: _, groups: _, hostname: _, hosts: _, dns_config: _,
        stop_grace_period: _, stop_signal: _, pull_options: _, secrets: _, tty: _, open_stdin: _, read_only: _,
        healthcheck: _, init: _, isolation: _, pids_limit: _, ulimits: _, capability_drop: _, mounts: _,
        image, labels, configs, privileges, sysctls, capability_add, oom_score_adj, options: _,
    } = container;
    let Privileges { no_new_privileges: _, credential_spec, selinux_context, seccomp, apparmor } =
        privileges.clone().unwrap_or_default();

    // Invalid options pass here, because the validation of the spec refuses them.
    if let Some(option) = container.admin_option() {
        return Err(option.name);
    }

    let has_defaults = credential_spec.unwrap_or_default() == Default::default()
        && selinux_context.unwrap_or_default() == Default::default()
        && seccomp.unwrap_or_default() == Default::default()
        && apparmor.unwrap_or_default() == Default::default()
        && configs.iter().all(|config| !matches!(config.target, Some(Target::Runtime(_))));
    first_refused([
        (!is_host(image), "host processes"),
        (capability_add.is_empty(), "added capabilities"),
        (has_defaults, "security options other than no-new-privileges"),
        (sysctls.is_empty(), "sysctls"),
        (*oom_score_adj >= 0, "a negative OOM score"),
        (
            has_no_reserved(labels.keys()),
            "container labels that begin with swarm. or com.docker.swarm.",
        ),
    ])
}

fn check_mount(mount: &Mount, volumes: &SharedVolumes<'_>) -> Verdict {
    let Mount {
        target: _,
        readonly: _,
        consistency: _,
        r#type,
        source,
        bind_options,
        volume_options,
        tmpfs_options,
    } = mount;
    let VolumeOptions { nocopy: _, subpath: _, labels, driver_config } =
        volume_options.clone().unwrap_or_default();
    let is_local =
        |driver: wire::Driver| ["", "local"].contains(&&*driver.name) && driver.options.is_empty();
    let is_volume = [Type::Volume, Type::Tmpfs, Type::Cluster].map(i32::from).contains(r#type);
    let is_name = source.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it));
    first_refused([
        (is_volume && bind_options.is_none(), "bind mounts"),
        (driver_config.is_none_or(is_local), "volume drivers or their options"),
        (
            tmpfs_options.iter().all(|it| it.options.is_empty()),
            "tmpfs options other than size and mode",
        ),
        (is_name, "a path, a group or a template as the name of a volume"),
        (
            has_no_reserved(labels.keys()),
            "volume labels that begin with swarm. or com.docker.swarm.",
        ),
        (source.is_empty() || !volumes.contains(source), SHARED_VOLUME),
    ])
}
