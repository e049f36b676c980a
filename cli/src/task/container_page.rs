//! The lines about a container on the pages of tasks and services.

use protocol::wire::{ContainerSpec, config_reference, secret_reference};

use crate::text::{Page, human};

/// What runs in the container: image, command, arguments, environment.
pub(crate) fn container_lines(container: &ContainerSpec, indent: &str) -> Page {
    let mut lines = Page::default();
    lines.field(format!("{indent}Image"), &container.image);
    if !container.command.is_empty() {
        let command = human::quoted(&container.command.join(" "));
        lines.field(format!("{indent}Command"), command);
    }
    if !container.args.is_empty() {
        lines.field(format!("{indent}Args"), format!("[{}]", container.args.join(", ")));
    }
    if !container.env.is_empty() {
        lines.field(format!("{indent}Env"), format!("[{}]", container.env.join(", ")));
    }
    lines
}

/// The secrets and configs of a container with the names of their files, and with their IDs if `with_ids` is
/// set.
pub(crate) fn reference_lines(container: &ContainerSpec, with_ids: bool) -> Page {
    let mut lines = Page::default();
    let line = |lines: &mut Page, name: &str, id: &str, target: &str| {
        let id = if with_ids { format!("@{id}") } else { String::new() };
        lines.line(format!("    [FILE] {name}{id}:{target}"));
    };
    if !container.secrets.is_empty() {
        lines.line("  Secrets:");
    }
    for secret in &container.secrets {
        if let Some(secret_reference::Target::File(file)) = &secret.target {
            line(&mut lines, &secret.secret_name, &secret.secret_id, &file.name);
        }
    }
    if !container.configs.is_empty() {
        lines.line("  Configs:");
    }
    for config in &container.configs {
        match &config.target {
            Some(config_reference::Target::File(file)) => {
                line(&mut lines, &config.config_name, &config.config_id, &file.name);
            }
            Some(config_reference::Target::Runtime(_)) => {
                let id = if with_ids { format!("@{}", config.config_id) } else { String::new() };
                lines.line(format!("    [RUNTIME] {}{id}", config.config_name));
            }
            None => {}
        }
    }
    lines
}
