//! The page of `service inspect`.

use protocol::{
    settings::SERVICE,
    wire::{
        ContainerSpec, GenericResource, Placement, PortConfig, Resources, Service, TaskSpec,
        UpdateStatus, generic_resource::Resource, mount,
    },
};
use swarm_client::object::mode;

use crate::{
    task::container_page::{container_lines, reference_lines},
    text::{self, Page, human, table::Layout},
};

/// The whole page, without the table of tasks; `failures` are lines of it.
pub(super) fn page(service: &Service, replicas: &str, failures: &Page) -> Page {
    let spec = service.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let task = spec.task.unwrap_or_default();
    let mut page = Page::default();
    page.field("ID", &service.id);
    page.field("Name", &annotations.name);
    if !annotations.labels.is_empty() {
        page.heading("Labels");
        for (key, value) in &annotations.labels {
            page.field(format!("  {key}"), value);
        }
    }
    if let Some(mode) = mode::shown(service) {
        page.field("Mode", mode);
    }
    page.optional_field("Replicas", replicas);
    page.append(failures);
    page.append(&crate::output::workload::runs(service));
    if let Some(status) = &service.update_status {
        page.append(&update_lines(status));
    }
    page.optional_field("Allocation Error", &service.allocation_error);
    page.heading("Template");
    if let Some(container) = task.container() {
        page.heading(" Container");
        page.append(&container_lines(container, "  "));
        page.append(&placement_lines(task.placement.as_ref()));
        page.append(&setting_lines(service));
        page.append(&resource_lines(&task));
        let ports = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
        page.append(&port_lines(ports));
        page.append(&mount_lines(container));
        page.append(&network_lines(&task));
        page.append(&reference_lines(container, true));
    }
    if let Some(driver) = &task.log_driver {
        page.field("  LogDriver", &driver.name);
        for (key, value) in &driver.options {
            page.field(format!("    {key}"), value);
        }
    }
    Layout::PAGE.align(&page)
}

fn update_lines(status: &UpdateStatus) -> Page {
    let now = text::now();
    let mut lines = Page::default();
    lines.heading("Update Status");
    lines.field(" State", status.state().as_str_name());
    if let Some(started) = &status.started_at {
        lines.field(" Started", human::relative(started, &now));
    }
    if let Some(completed) = &status.completed_at {
        lines.field(" Completed", human::relative(completed, &now));
    }
    lines.field(" Message", &status.message);
    lines
}

/// Returns a line for each setting of a service that only swarmd has, not Docker. The line is titled with the words
/// of its flag.
fn setting_lines(service: &Service) -> Page {
    let mut lines = Page::default();
    let Some(spec) = &service.spec else { return lines };

    for setting in SERVICE {
        if let Some(value) = setting.get(spec) {
            let label = human::capitalized(&setting.name.to_uppercase().replace('-', " "));
            lines.field(format!("  {label}"), value);
        }
    }
    lines
}

fn placement_lines(placement: Option<&Placement>) -> Page {
    let Some(placement) = placement else { return Page::default() };
    let mut lines = Page::default();
    if !placement.constraints.is_empty() {
        lines.field("  Constraints", placement.constraints.join(", "));
    }
    lines
}

fn resource_lines(task: &TaskSpec) -> Page {
    let Some(resources) = &task.resources else { return Page::default() };
    let mut lines = Page::default();
    lines.heading("  Resources");
    let parts = [("Reservations", &resources.reservations), ("Limits", &resources.limits)];
    for (label, amounts) in parts {
        if let Some(amounts) = amounts {
            lines.heading(format!("    {label}:"));
            lines.append(&amount_lines(amounts));
        }
    }
    lines
}

fn amount_lines(amounts: &Resources) -> Page {
    let mut lines = Page::default();
    if amounts.nano_cpus != 0 {
        lines.field("      CPU", human::cpus(amounts.nano_cpus));
    }
    if amounts.memory_bytes != 0 {
        lines.field("      Memory", human::bytes(amounts.memory_bytes));
    }
    if !amounts.generic.is_empty() {
        lines.heading("      Generic Resources");
    }
    lines.append(&generic_lines(&amounts.generic, "        "));
    lines
}

/// A line for each generic resource.
pub(crate) fn generic_lines(resources: &[GenericResource], indent: &str) -> Page {
    let mut lines = Page::default();
    for generic in resources {
        match &generic.resource {
            Some(Resource::NamedResourceSpec(named)) => {
                lines.field(format!("{indent}{}", named.kind), &named.value);
            }
            Some(Resource::DiscreteResourceSpec(counted)) => {
                lines.field(format!("{indent}{}", counted.kind), counted.value);
            }
            None => {}
        }
    }
    lines
}

fn port_lines(ports: &[PortConfig]) -> Page {
    if ports.is_empty() {
        return Page::default();
    }
    let mut lines = Page::of_lines(["", "Ports:"]);
    for port in ports {
        lines.cells(&["    - Name", &format!("= {}", port.name)]);
        lines.cells(&["      Protocol", &format!("= {}", port.protocol().as_str_name())]);
        lines.cells(&["      Port", &format!("= {}", port.target_port)]);
        lines.cells(&["      SwarmPort", &format!("= {}", port.published_port)]);
    }
    lines
}

fn mount_lines(container: &ContainerSpec) -> Page {
    if container.mounts.is_empty() {
        return Page::default();
    }
    let mut lines = Page::default();
    lines.line("  Mounts:");
    for mount in &container.mounts {
        let kind = match mount.r#type() {
            mount::Type::Bind => "bind",
            mount::Type::Volume => "volume",
            mount::Type::Tmpfs => "tmpfs",
            mount::Type::Npipe => "npipe",
            mount::Type::Cluster => "cluster",
        };
        lines.line(format!("    - target = {}", mount.target));
        lines.line(format!("      source = {}", mount.source));
        lines.line(format!("      readonly = {}", mount.readonly));
        lines.line(format!("      type = {kind}"));
    }
    lines
}

fn network_lines(task: &TaskSpec) -> Page {
    let networks: Vec<_> = task.networks.iter().map(|network| network.target.as_str()).collect();
    match networks[..] {
        [] => Page::default(),
        _ => Page::of_lines([format!("  Networks: {}", networks.join(" "))]),
    }
}
