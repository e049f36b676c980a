//! Names the changes by hand, such as with `service update`, that a deployment undoes.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    constraint::node_required_by,
    finding::{Finding, FindingCode},
    wire::{ContainerSpec, ServiceSpec},
};
use rollout::compare::canonical;

/// How many settings a finding names.
const NAMED_MAX: usize = 8;

/// The prefixes of the labels that our programs and Docker's set themselves.
const GENERATED_LABELS: [&str; 2] = ["swarm.", "com.docker."];

/// The value of each setting, by the words that name it to a user. Values are only compared, because they can be secret.
type NamedSettings = BTreeMap<String, String>;

/// Compares the spec that the last deployment has written, the present one, and the one to write.
pub(super) fn undone(
    deployed: &ServiceSpec,
    present: &ServiceSpec,
    wanted: &ServiceSpec,
) -> Option<Finding> {
    let name = wanted.name();
    let [deployed, present, wanted] = [deployed, present, wanted].map(settings_of);

    let all_names = BTreeSet::from_iter(deployed.keys().chain(present.keys()));
    let is_undone = |setting: &&String| {
        let value = present.get(*setting);
        value != deployed.get(*setting) && value != wanted.get(*setting)
    };
    let mut named = Vec::from_iter(all_names.into_iter().filter(is_undone).cloned());
    if named.is_empty() {
        return None;
    }

    let other_count = named.len().saturating_sub(NAMED_MAX);
    named.truncate(NAMED_MAX);
    if other_count > 0 {
        named.push(format!("{other_count} more"));
    }

    let statement =
        format!("this undoes the changes since its last deployment: {}", named.join(", "));
    let finding = FindingCode::ChangeUndone.of_service(name, statement);
    Some(finding.with_remedy("to keep a change, put it into the compose file"))
}

/// Returns the settings of a spec as text that can be compared, each under its name for users, such as "the port
/// 80:8080". A difference between two results shows what a user has changed.
///
/// It leaves out constraints that pin the service to one node, the sources of mounts, secrets and the number of
/// replicas, because volume moves, restarts and the autoscaler change those without a user's edit.
fn settings_of(spec: &ServiceSpec) -> NamedSettings {
    let spec = canonical(spec);
    let mut settings = NamedSettings::new();

    for route in &spec.http {
        settings.insert(format!("the route {}", route.name()), format!("{route:?}"));
    }
    for port in spec.ports() {
        let name = format!("the port {}:{}", port.published_port, port.target_port);
        // Ports with the same numbers, such as one for TCP and one for UDP, count as one setting.
        settings.entry(name).or_default().push_str(&format!("{port:?}"));
    }

    let mut constraints = spec.constraints().to_vec();
    constraints.retain(|constraint| node_required_by(constraint).is_none());
    settings.insert("the constraints".into(), format!("{constraints:?}"));
    settings.insert("the schedule".into(), format!("{:?}", spec.schedule));

    if let Some(annotations) = &spec.annotations {
        add_labels(&mut settings, "label", &annotations.labels);
    }
    if let Some(task) = &spec.task {
        let networks = Vec::from_iter(task.networks.iter().map(|network| &network.target));
        settings.insert("the networks".into(), format!("{networks:?}"));
        settings.insert("the resources".into(), format!("{:?}", task.resources));
        settings.insert("the restart policy".into(), format!("{:?}", task.restart));
    }
    if let Some(container) = spec.container() {
        add_container(&mut settings, container);
    }
    settings
}

fn add_container(settings: &mut NamedSettings, container: &ContainerSpec) {
    let ContainerSpec { image, command, args, user, healthcheck, .. } = container;
    settings.insert("the image".into(), image.clone());
    settings.insert("the command".into(), format!("{command:?} {args:?}"));
    settings.insert("the user".into(), user.clone());
    settings.insert("the health check".into(), format!("{healthcheck:?}"));

    for entry in &container.env {
        let variable = entry.split('=').next().unwrap_or_default();
        settings.insert(format!("the variable {variable}"), entry.clone());
    }
    for mount in &container.mounts {
        settings.insert(format!("the mount at {}", mount.target), String::new());
    }
    add_labels(settings, "container label", &container.labels);
}

fn add_labels(settings: &mut NamedSettings, noun: &str, labels: &BTreeMap<String, String>) {
    for (key, value) in labels {
        if !GENERATED_LABELS.iter().any(|prefix| key.starts_with(prefix)) {
            settings.insert(format!("the {noun} {key}"), value.clone());
        }
    }
}
