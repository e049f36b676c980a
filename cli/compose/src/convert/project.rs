//! Gives each service of a Compose project the behaviour that Compose provides by default. Also refuses a fixed
//! address that two tasks would need at once.

use std::collections::BTreeSet;

use protocol::{
    compose_container::is_container_name,
    compose_project::{keep_image_volumes, record_progress_deadline},
    container_option::Instruction,
    image::is_host,
    swarm::Sticky,
    wire::{
        ContainerSpec, RestartPolicy, ServiceSpec, TaskSpec, restart_policy::RestartCondition,
        service_spec::Mode,
    },
};

use super::{
    hooks, interfaces, options,
    scope::StackScope,
    shared_namespaces::{self, SharedNamespace},
};
use crate::{
    diagnostic::Result,
    notation::port,
    tree::{Field, Node},
};

/// The most ports in `expose`. They are all in one label.
const EXPOSED_PORTS_MAX: usize = 1000;

/// Completes the spec of a service so that it behaves as its container would under Compose.
pub(super) fn complete(
    key: &str,
    service: &Node,
    mut spec: ServiceSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<ServiceSpec> {
    check_fixed_address(service, &spec)?;
    interfaces::add(service, &mut spec, scope)?;

    spec.edit_facts(|facts| facts.project = scope.name.to_owned());
    set_default_restart(service, &mut spec);
    record_progress_deadline(&mut spec);
    record_dependencies(service, &mut spec, scope);

    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let task = spec.task.get_or_insert_default();

    // Under Compose, all containers of a service always see the same data. So tasks must run on the node that has
    // their volumes, unless the service is global and runs on every node.
    let stays_with_volumes = !is_global && has_volumes_without_policy(task);
    if stays_with_volumes {
        task.placement.get_or_insert_default().set_sticky(Sticky::Require);
    }
    if task.engine_flags().gpus().is_some() {
        task.reserve_gpus();
    }

    let container = task.container_mut().expect("every service has a container");
    options::add(service, container)?;
    hooks::add(service, container)?;
    escape_templates(&mut container.env);
    // `image: host` runs a plain process, and the rest applies only to containers.
    if is_host(&container.image) {
        return Ok(spec);
    }

    let mut add = |instruction| container.add_instruction(instruction).expect("these are valid");
    // Inside the container, the names of its service resolve to the container itself.
    add(Instruction::OwnNames);
    if stays_with_volumes {
        add(Instruction::ShareVolumes { stack: scope.name });
    }
    if service.text_of("network_mode") == "none" {
        container.disable_network();
    }
    for SharedNamespace { namespace, owner } in shared_namespaces::of(service) {
        let service = &scope.service_name(owner);
        container
            .add_instruction(Instruction::Share { namespace, service })
            .map_err(|why| scope.root.error(why))?;
    }
    add_labels(key, service, container, scope)?;
    keep_image_volumes(&mut spec);
    Ok(spec)
}

/// Records for which services a server waits after a reboot, and with which it restarts.
fn record_dependencies(service: &Node, spec: &mut ServiceSpec, scope: &StackScope<'_, '_>) {
    if spec.is_job() {
        return;
    }

    let names_of = |is_listed: fn(&Node) -> bool| {
        let dependencies = service.get("depends_on").and_then(Node::as_map).into_iter().flatten();
        let listed = dependencies.filter(|(_, dependency)| is_listed(dependency));
        Vec::from_iter(listed.map(|(key, _)| scope.service_name(key)))
    };
    let healthy = names_of(|dependency| dependency.text_of("condition") == "service_healthy");
    let restarting = names_of(|dependency| Field(dependency.get("restart")).flag() == Ok(true));

    spec.edit_facts(|facts| {
        facts.healthy_dependencies = healthy;
        facts.restarting_dependencies = restarting;
    });
}

/// Adds the labels that give a container the labels, the name and the exposed ports that it has under Compose.
fn add_labels(
    key: &str,
    service: &Node,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    container.label_as_compose(scope.name, key);

    let name = Field(service.get("container_name"));
    match &*name.text()? {
        "" => {}
        valid if is_container_name(valid) => {
            container.set_container_name(valid);
            if !scope.claim("container_name", valid) {
                scope.warn(service, "another service has the same container_name, and only one can get it: rename one");
            }
        }
        _ => scope.ignore(name, "the name of a container has letters, digits, `_`, `.` and `-`"),
    }

    let mut exposed = BTreeSet::new();
    for item in Field(service.get("expose")).one_or_more() {
        let Ok(ports) = port::ranges(item.text()?) else {
            scope.ignore(Field(Some(item)), "use PORT[-PORT][/PROTOCOL]");
            continue;
        };
        exposed.extend(ports.iter().map(|port| (port.target_port, port.protocol())));
    }
    if exposed.len() > EXPOSED_PORTS_MAX {
        let instead = format!(
            "it has more than {EXPOSED_PORTS_MAX} ports; services reach all ports of each other"
        );
        scope.ignore(Field(service.get("expose")), &instead);
        exposed.clear();
    }

    let names = exposed
        .iter()
        .map(|(port, protocol)| format!("{port}/{}", protocol.as_str_name().to_lowercase()));
    container.set_exposed_ports(&Vec::from_iter(names));
    Ok(())
}

/// Fails if two tasks of a service would need its fixed address at the same time.
fn check_fixed_address(service: &Node, spec: &ServiceSpec) -> Result<()> {
    let mut attachments = spec.task.iter().flat_map(|task| &task.networks);
    if attachments.all(|attachment| attachment.addresses.is_empty()) {
        return Ok(());
    }

    let is_single = matches!(spec.mode, Some(Mode::Replicated(mode)) if mode.replicas <= 1);
    let has_several_replicas = !is_single && !spec.is_job();
    if has_several_replicas || has_overlapping_tasks(spec) {
        return Err(service.error(
            "only one task at a time can have its `ipv4_address`: use one replica and the order \
             stop-first",
        ));
    }
    Ok(())
}

/// Whether an update or a rollback runs the new task of a slot beside the old one.
fn has_overlapping_tasks(spec: &ServiceSpec) -> bool {
    spec.uses_canaries() || spec.has_start_first_order()
}

/// Whether a task has local volumes, but no `sticky` setting that says whether it must run on their node.
fn has_volumes_without_policy(task: &TaskSpec) -> bool {
    task.binding_mounts().next().is_some() && task.sticky() == Sticky::Default
}

/// Sets the restart policy if the files have none. As under Compose, a container that succeeds stays stopped. One that
/// fails is restarted if its version has stayed up once.
///
/// A scheduled job is not restarted at all, because a failing run would hold up later ones. Neither is a service that
/// is a job only because others wait for its completion: a migration that has failed halfway may not be repeatable.
fn set_default_restart(service: &Node, spec: &mut ServiceSpec) {
    if spec.task.as_ref().is_some_and(|task| task.restart.is_some()) {
        return;
    }

    let has_mode = service.get("deploy").is_some_and(|deploy| deploy.get("mode").is_some());
    let runs_once = spec.has_schedule() || (spec.is_job() && !has_mode);
    let condition = if runs_once { RestartCondition::None } else { RestartCondition::OnFailure };

    let policy = RestartPolicy { condition: condition.into(), ..Default::default() };
    spec.task.get_or_insert_default().restart = Some(policy);
    if !runs_once {
        spec.compose.get_or_insert_default().has_default_restart = true;
    }
}

/// Keeps `{{` literal in environment variables, as it is under Compose. Nodes expand variables as Go templates, so
/// each `{{` becomes `{{"{{"}}`, a template that prints two braces.
fn escape_templates(variables: &mut [String]) {
    for variable in variables {
        *variable = variable.replace("{{", r#"{{"{{"}}"#);
    }
}
