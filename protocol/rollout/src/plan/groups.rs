//! Finds the members of clustered programs that would fail together.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    compose_project::is_of_project,
    finding::FindingCode,
    swarm::Finding,
    wire::{ServiceSpec, Task},
};

use crate::{
    group::group_of,
    object::task::{is_running, is_wanted},
};

/// Suggests a group for services that have one image, mount different volumes at one path, and name each other.
pub(super) fn suggestions(specs: &[&ServiceSpec]) -> Vec<Finding> {
    let mut by_image_and_path = BTreeMap::<_, BTreeMap<&str, &ServiceSpec>>::new();
    for spec in specs.iter().filter(|spec| could_be_member(spec)) {
        let first_volume = spec.task.as_ref().and_then(|task| task.binding_mounts().next());
        if let Some((container, volume)) = spec.container().zip(first_volume) {
            by_image_and_path
                .entry((&container.image, &volume.target))
                .or_default()
                .insert(&volume.source, spec);
        }
    }

    let mut findings = Vec::new();
    for by_volume in by_image_and_path.into_values() {
        let similar = Vec::from_iter(by_volume.into_values());
        if similar.iter().any(|spec| names_another(spec, &similar)) {
            let names = Vec::from_iter(similar.iter().map(|spec| spec.name())).join(", ");
            let message = format!(
                "{names} look like one clustered program, but are placed and updated together"
            );
            let remedy = "give each of them `x-swarm: {group: NAME}`";
            findings.push(FindingCode::GroupSuggested.general(message).with_remedy(remedy));
        }
    }
    findings
}

fn could_be_member(spec: &ServiceSpec) -> bool {
    spec.annotations.as_ref().is_some_and(is_of_project)
        && !spec.is_job()
        && group_of(spec).is_none()
}

/// Whether the command or the variables of a service contain a DNS name of one of the others.
fn names_another(spec: &ServiceSpec, similar: &[&ServiceSpec]) -> bool {
    let Some(container) = spec.container() else { return false };
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_".contains(letter);
    let texts = container.command.iter().chain(&container.args).chain(&container.env);
    let words = BTreeSet::from_iter(texts.flat_map(|text| text.split(is_separator)));

    let others = similar.iter().filter(|other| other.name() != spec.name());
    let networks = others.flat_map(|other| &other.task).flat_map(|task| &task.networks);
    networks.flat_map(|network| &network.aliases).any(|alias| words.contains(alias.as_str()))
}

/// Names each member whose volume keeps it on the node of another member.
pub(super) fn shared_nodes<'t>(
    specs: &[&ServiceSpec],
    tasks_of: impl Fn(&str) -> &'t [Task],
) -> Vec<Finding> {
    let mut first_members = BTreeMap::new();
    let mut findings = Vec::new();

    for spec in specs {
        let name = spec.name();
        let Some(group) = group_of(spec) else { continue };
        let Some(task) = tasks_of(name).iter().find(|task| is_wanted(task) && is_running(task))
        else {
            continue;
        };

        let first = *first_members.entry((group, &task.node_id)).or_insert(name);
        let volume = spec.task.as_ref().and_then(|wanted| wanted.binding_mounts().next());
        if let Some(volume) = volume.filter(|_| first != name) {
            let statement = format!("has its data on the node of {first}, so they fail together");
            let remedy = format!("run `swarmctl volume move {} --to NODE`", volume.source);
            findings
                .push(FindingCode::MembersTogether.of_service(name, statement).with_remedy(remedy));
        }
    }
    findings
}
