//! Finds the members of clustered programs that have their data on one node, and so would fail together.

use std::collections::BTreeMap;

use protocol::{
    finding::FindingCode,
    remedy,
    swarm::Finding,
    wire::{ServiceSpec, Task},
};
use rollout::{
    group::group_of,
    object::task::{is_running, is_wanted},
};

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
            let remedy = format!("run {}", remedy::move_volume_anywhere(&volume.source));
            findings
                .push(FindingCode::MembersTogether.of_service(name, statement).with_remedy(remedy));
        }
    }
    findings
}
