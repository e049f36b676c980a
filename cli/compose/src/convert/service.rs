//! Assembles the spec of one service. For a Compose project, also records how the service's image is built.

use protocol::{
    image::{ImageReference, is_host},
    swarm::ComposeService,
    swarm::UnhealthyPolicy,
    wire::{ContainerSpec, Driver, Mount, ServiceSpec, TaskSpec, task_spec::Runtime},
};
use rollout::compare::IMAGE_LABEL;

use super::{
    Declared, container, deploy, ignored, mounts, networks, payloads, ports, project, resources,
    scope::StackScope, settings,
};
use crate::{
    diagnostic::Result,
    tree::{Field, Keys, Mapping, Node, Value},
};

/// The keys that only containers obey.
const FOR_CONTAINERS: [&str; 6] =
    ["init", "labels", "logging", "mem_swappiness", "oom_score_adj", "stdin_open"];

/// Converts the service with a key. `is_awaited_job` says that another one waits for its completion.
pub(super) fn convert(
    key: &str,
    node: &Node,
    is_awaited_job: bool,
    scope: &mut StackScope<'_, '_>,
) -> Result<ServiceSpec> {
    let mut keys = Keys::of(node)?;
    let no_deploy = node.with(Value::Map(Mapping::new()));
    let mut deploy =
        Keys::of(keys.take("deploy").0.filter(|one| !one.is_null()).unwrap_or(&no_deploy))?;
    let image = keys.take("image");
    let build = keys.take("build");
    let is_process = image.0.is_some_and(|image| image.as_text().is_some_and(is_host));

    let mut container = container::convert(&mut keys, scope)?;
    mounts::add(&mut keys, &mut container, scope)?;
    payloads::add_references(&mut keys, &mut container, scope)?;
    let (networks, is_on_host) = networks::attachments(key, node, &mut keys, is_process, scope)?;
    let resources = resources::convert(&mut keys, &mut deploy, &mut container, scope)?;
    let mut task = TaskSpec {
        resources: Some(resources),
        restart: deploy::restart_policy(&mut keys, &mut deploy, scope)?,
        placement: Some(deploy::placement(&mut keys, &mut deploy, scope)?),
        log_driver: keys.take("logging").read(log_driver)?,
        networks,
        ..TaskSpec::default()
    };

    let mut spec = deploy::mode_and_updates(node, &mut keys, &mut deploy, is_awaited_job, scope)?;
    let endpoint =
        ports::endpoint(&mut keys, &mut deploy, is_on_host, is_process, &mut container, scope)?;
    let name = scope.service_name(key);
    let mut annotations =
        scope.annotations("services", &node.place, name, deploy.take("labels"))?;
    if scope.context.is_compose && node.text_of("pull_policy") == "always" {
        scope.pulled_always.insert(annotations.name.clone());
    }

    ignored::warn(&mut keys, scope);
    // Other steps read these keys.
    for key in ["depends_on", "env_file", "extends", "label_file", "profiles"] {
        keys.take(key);
    }
    deploy.finish()?;
    keys.finish()?;

    let image = image_name(key, node, image, build, scope)?;
    add_build(key, node, build, &image, scope)?;
    container.image = if scope.context.is_compose && is_image_id(&image) {
        format!("sha256:{image}")
    } else {
        tagged(&image)
    };
    annotations.labels.insert(IMAGE_LABEL.to_owned(), image);
    if is_process {
        check_process(node, &container, scope);
    }

    task.runtime = Some(Runtime::Container(container));
    spec.task = Some(task);
    spec.endpoint = Some(endpoint);
    spec.annotations = Some(annotations);
    if scope.context.is_compose {
        spec.compose = compose_service(node);
    }
    settings::add(node, &mut spec, scope)?;
    if is_process {
        check_process_settings(node, &spec, scope);
    }
    if scope.context.is_compose { project::complete(key, node, spec, scope) } else { Ok(spec) }
}

/// Returns what the keys of a service say beyond SwarmKit's spec. `None` if they have only defaults.
fn compose_service(node: &Node) -> Option<Box<ComposeService>> {
    // This key takes precedence over `restart`.
    let has_policy =
        node.get("deploy").is_some_and(|deploy| deploy.get("restart_policy").is_some());

    let service = ComposeService {
        is_unless_stopped: !has_policy && node.text_of("restart") == "unless-stopped",
        ..Default::default()
    };
    (service != ComposeService::default()).then(|| Box::new(service))
}

fn log_driver(logging: &Node) -> Result<Driver> {
    let [driver, options] = logging.fields(["driver", "options"])?;
    Ok(Driver { name: driver.text()?, options: options.pairs()? })
}

/// Returns the image as it is written. A service that is only built has the name that Compose gives it.
fn image_name(
    key: &str,
    service: &Node,
    image: Field<'_>,
    build: Field<'_>,
    scope: &StackScope<'_, '_>,
) -> Result<String> {
    let name = match (image.0, build.0) {
        (None, Some(_)) => super::build::default_image(scope.name, key),
        _ => image.required(service, "image")?.text()?.to_owned(),
    };
    if name.is_empty() {
        return Err(image.0.unwrap_or(service).error("the image is empty: name one"));
    }
    Ok(name)
}

/// Records how a Compose project builds the image of a service. A stack builds nothing, and gets a warning. `docker
/// stack deploy` ignores `build` too.
fn add_build(
    key: &str,
    service: &Node,
    build: Field<'_>,
    image: &str,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    let Some(node) = build.0 else { return Ok(()) };

    if scope.context.is_compose {
        let value = super::build::convert(node, service, image, scope)?;
        scope.builds.insert(scope.service_name(key), Declared { place: node.place.clone(), value });
    } else {
        let instead = format!("nothing is built, so nodes must have or pull the image {image}");
        scope.ignore_in_stack(build, &instead);
    }
    Ok(())
}

/// Whether a text is the ID of an image, whole or as `docker images` abbreviates it.
fn is_image_id(text: &str) -> bool {
    matches!(text.len(), 12 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the short name of an image, with the tag `latest` unless it has a tag or a digest.
fn tagged(image: &str) -> String {
    let hub = ["docker.io/", "index.docker.io/"].iter().find_map(|host| image.strip_prefix(host));
    let name = hub.unwrap_or(image);
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    // The short name of the registry's image `host` would mean a process.
    let name = if is_host(name) { image } else { name };

    let has_tag_or_digest = ImageReference::of(name).name != name;
    if has_tag_or_digest { name.to_owned() } else { format!("{name}:latest") }
}

/// Refuses the settings under `x-swarm` that a process cannot have.
fn check_process_settings(service: &Node, spec: &ServiceSpec, scope: &mut StackScope<'_, '_>) {
    if spec.task.as_ref().is_some_and(|task| task.unhealthy() == UnhealthyPolicy::Keep) {
        let text =
            "a process (`image: host`) cannot have `unhealthy: keep`: remove it, or name an image";
        scope.refuse(&service.place, text);
    }
}

/// Names the keys that a process cannot have, and those that have no effect on it.
fn check_process(service: &Node, container: &ContainerSpec, scope: &mut StackScope<'_, '_>) {
    for key in FOR_CONTAINERS {
        scope.ignore(Field(service.get(key)), "it has no effect on a process (`image: host`)");
    }
    if container.command.is_empty() && container.args.is_empty() {
        scope.refuse(&service.place, "a process (`image: host`) needs a `command`");
    }
    let has_resolver = container.dns_config.is_some();
    let has_privileges =
        container.privileges.as_ref().is_some_and(|one| *one != Default::default());
    let has_mounts = !container.mounts.iter().all(Mount::is_named_volume)
        || container.image_mounts().next().is_some();
    let refused = [
        (&["tty"][..], container.tty),
        (&["read_only"], container.read_only),
        (&["cap_add"], !container.capability_add.is_empty()),
        (&["cap_drop"], !container.capability_drop.is_empty()),
        (&["sysctls"], !container.sysctls.is_empty()),
        (&["extra_hosts"], !container.hosts.is_empty()),
        (&["isolation"], container.isolation != 0),
        (&["dns", "dns_search", "dns_opt"], has_resolver),
        (&["security_opt", "credential_spec"], has_privileges),
    ];
    for (keys, _) in refused.into_iter().filter(|(_, is_set)| *is_set) {
        for node in keys.iter().filter_map(|key| service.get(key)) {
            let text = "a process (`image: host`) cannot have this: remove it, or name an image";
            scope.refuse(&node.place, text);
        }
    }
    if let Some(node) = service.get("tmpfs").or(service.get("volumes")).filter(|_| has_mounts) {
        scope.refuse(&node.place, "a process (`image: host`) can mount only named volumes");
    }
}
