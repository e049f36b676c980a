//! The page of `service inspect`.

use std::fmt::Write;

use protocol::{
    swarm::PlacementStrategy,
    wire::{
        ContainerSpec, GenericResource, Placement, PortConfig, Resources, Service, TaskSpec,
        UpdateStatus, generic_resource::Resource, mount,
    },
};

use crate::{
    object::{mode, task::container},
    task::container_page::{container_lines, reference_lines},
    text::{self, human, table::Layout},
};

/// The whole page, without the table of tasks; `failures` are lines of it.
pub(super) fn page(service: &Service, replicas: &str, failures: &str) -> String {
    let spec = service.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let task = spec.task.unwrap_or_default();
    let mut page = format!("ID\t: {}\nName\t: {}\n", service.id, annotations.name);
    if !annotations.labels.is_empty() {
        page.push_str("Labels\t\n");
        for (key, value) in &annotations.labels {
            let _ = writeln!(page, "  {key}\t: {value}");
        }
    }
    if let Some(mode) = mode::shown(service) {
        let _ = writeln!(page, "Mode\t: {mode}");
    }
    if !replicas.is_empty() {
        let _ = writeln!(page, "Replicas\t: {replicas}");
    }
    page.push_str(failures);
    if let Some(status) = &service.update_status {
        page.push_str(&update_lines(status));
    }
    if !service.allocation_error.is_empty() {
        let _ = writeln!(page, "Allocation Error\t: {}", service.allocation_error);
    }
    page.push_str("Template\t\n");
    if let Some(container) = container(&task) {
        page.push_str(" Container\t\n");
        page.push_str(&container_lines(container, "  "));
        page.push_str(&placement_lines(task.placement.as_ref()));
        page.push_str(&resource_lines(&task));
        let ports = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
        page.push_str(&port_lines(ports));
        page.push_str(&mount_lines(container));
        page.push_str(&network_lines(&task));
        page.push_str(&reference_lines(container, true));
    }
    if let Some(driver) = &task.log_driver {
        let _ = writeln!(page, "  LogDriver\t: {}", driver.name);
        for (key, value) in &driver.options {
            let _ = writeln!(page, "    {key}\t: {value}");
        }
    }
    Layout::PAGE.align(&page)
}

fn update_lines(status: &UpdateStatus) -> String {
    let now = text::now();
    let mut lines = "Update Status\t\n".to_owned();
    let _ = writeln!(lines, " State\t: {}", status.state().as_str_name());
    if let Some(started) = &status.started_at {
        let _ = writeln!(lines, " Started\t: {}", human::relative(started, &now));
    }
    if let Some(completed) = &status.completed_at {
        let _ = writeln!(lines, " Completed\t: {}", human::relative(completed, &now));
    }
    let _ = writeln!(lines, " Message\t: {}", status.message);
    lines
}

fn placement_lines(placement: Option<&Placement>) -> String {
    let Some(placement) = placement else { return String::new() };
    let mut lines = String::new();
    if !placement.constraints.is_empty() {
        let _ = writeln!(lines, "  Constraints\t: {}", placement.constraints.join(", "));
    }
    if placement.strategy() != PlacementStrategy::Default {
        let strategy = placement.strategy().as_str_name().to_lowercase();
        let _ = writeln!(lines, "  Strategy\t: {strategy}");
    }
    lines
}

fn resource_lines(task: &TaskSpec) -> String {
    let Some(resources) = &task.resources else { return String::new() };
    let mut lines = "  Resources\t\n".to_owned();
    let parts = [("Reservations", &resources.reservations), ("Limits", &resources.limits)];
    for (label, amounts) in parts {
        if let Some(amounts) = amounts {
            let _ = writeln!(lines, "    {label}:\t");
            lines.push_str(&amount_lines(amounts));
        }
    }
    lines
}

fn amount_lines(amounts: &Resources) -> String {
    let mut lines = String::new();
    if amounts.nano_cpus != 0 {
        let _ = writeln!(lines, "      CPU\t: {}", human::cpus(amounts.nano_cpus));
    }
    if amounts.memory_bytes != 0 {
        let _ = writeln!(lines, "      Memory\t: {}", human::bytes(amounts.memory_bytes));
    }
    if !amounts.generic.is_empty() {
        lines.push_str("      Generic Resources\t\n");
    }
    lines.push_str(&generic_lines(&amounts.generic, "        "));
    lines
}

/// A line for each generic resource.
pub(crate) fn generic_lines(resources: &[GenericResource], indent: &str) -> String {
    let line = |generic: &GenericResource| match &generic.resource {
        Some(Resource::NamedResourceSpec(named)) => {
            format!("{indent}{}\t: {}\n", named.kind, named.value)
        }
        Some(Resource::DiscreteResourceSpec(counted)) => {
            format!("{indent}{}\t: {}\n", counted.kind, counted.value)
        }
        None => String::new(),
    };
    resources.iter().map(line).collect()
}

fn port_lines(ports: &[PortConfig]) -> String {
    if ports.is_empty() {
        return String::new();
    }
    let mut lines = "\nPorts:\n".to_owned();
    for port in ports {
        let _ = writeln!(lines, "    - Name\t= {}", port.name);
        let _ = writeln!(lines, "      Protocol\t= {}", port.protocol().as_str_name());
        let _ = writeln!(lines, "      Port\t= {}", port.target_port);
        let _ = writeln!(lines, "      SwarmPort\t= {}", port.published_port);
    }
    lines
}

fn mount_lines(container: &ContainerSpec) -> String {
    if container.mounts.is_empty() {
        return String::new();
    }
    let mut lines = "  Mounts:\n".to_owned();
    for mount in &container.mounts {
        let kind = match mount.r#type() {
            mount::Type::Bind => "bind",
            mount::Type::Volume => "volume",
            mount::Type::Tmpfs => "tmpfs",
            mount::Type::Npipe => "npipe",
            mount::Type::Cluster => "cluster",
        };
        let _ = writeln!(lines, "    - target = {}", mount.target);
        let _ = writeln!(lines, "      source = {}", mount.source);
        let _ = writeln!(lines, "      readonly = {}", mount.readonly);
        let _ = writeln!(lines, "      type = {kind}");
    }
    lines
}

fn network_lines(task: &TaskSpec) -> String {
    let networks: Vec<_> = task.networks.iter().map(|network| network.target.as_str()).collect();
    match networks[..] {
        [] => String::new(),
        _ => format!("  Networks: {}\n", networks.join(" ")),
    }
}
