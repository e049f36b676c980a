//! The lines about a container on the pages of tasks and services.

use std::fmt::Write;

use protocol::wire::{ContainerSpec, config_reference, secret_reference};

use crate::text::human;

/// What runs in the container: image, command, arguments, environment.
pub(crate) fn container_lines(container: &ContainerSpec, indent: &str) -> String {
    let mut lines = format!("{indent}Image\t: {}\n", container.image);
    if !container.command.is_empty() {
        let command = human::quoted(&container.command.join(" "));
        let _ = writeln!(lines, "{indent}Command\t: {command}");
    }
    if !container.args.is_empty() {
        let _ = writeln!(lines, "{indent}Args\t: [{}]", container.args.join(", "));
    }
    if !container.env.is_empty() {
        let _ = writeln!(lines, "{indent}Env\t: [{}]", container.env.join(", "));
    }
    lines
}

/// The secrets and configs of a container with the names of their files, and with their IDs if `with_ids` is
/// set.
pub(crate) fn reference_lines(container: &ContainerSpec, with_ids: bool) -> String {
    let mut lines = String::new();
    let line = |lines: &mut String, name: &str, id: &str, target: &str| {
        let id = if with_ids { format!("@{id}") } else { String::new() };
        let _ = writeln!(lines, "    [FILE] {name}{id}:{target}");
    };
    if !container.secrets.is_empty() {
        lines.push_str("  Secrets:\n");
    }
    for secret in &container.secrets {
        if let Some(secret_reference::Target::File(file)) = &secret.target {
            line(&mut lines, &secret.secret_name, &secret.secret_id, &file.name);
        }
    }
    if !container.configs.is_empty() {
        lines.push_str("  Configs:\n");
    }
    for config in &container.configs {
        match &config.target {
            Some(config_reference::Target::File(file)) => {
                line(&mut lines, &config.config_name, &config.config_id, &file.name);
            }
            Some(config_reference::Target::Runtime(_)) => {
                let id = if with_ids { format!("@{}", config.config_id) } else { String::new() };
                let _ = writeln!(lines, "    [RUNTIME] {}{id}", config.config_name);
            }
            None => {}
        }
    }
    lines
}
