//! Explains how the conditions of a node affect its tasks.

use actors_state::store::View;
use protocol::{
    condition::{ConditionKind, NodeCondition},
    image::is_host,
    objects::{Task, TaskState},
    wire::{ContainerSpec, mount::Type},
};

/// Returns the most serious fault of a task's node that concerns the task. A task that has ended has none.
pub(super) fn affecting(view: &View, task: &Task) -> Option<NodeCondition> {
    if task.status.state > TaskState::RUNNING {
        return None;
    }

    let container = task.spec.container()?;
    let conditions = view.node(&task.node_id)?.conditions();
    conditions.into_iter().find(|condition| affects(condition.kind, container))
}

/// Adds the fault of a task's node, and its remedy, to the task's own reason.
pub(super) fn add_to_reason(view: &View, task: &Task, reason: String) -> String {
    let Some(condition) = affecting(view, task) else { return reason };

    let fault = format!("its node reports {condition}; {} there", condition.kind.remedy());
    if reason.is_empty() { fault } else { format!("{reason}; {fault}") }
}

fn affects(kind: ConditionKind, container: &ContainerSpec) -> bool {
    if kind == ConditionKind::VolumeDiskFull {
        return container.mounts.iter().any(|mount| mount.r#type() == Type::Volume);
    }
    kind.blocks_containers() && !is_host(&container.image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_engine_affects_containers_but_no_processes() {
        let of_image = |image: &str| ContainerSpec { image: image.into(), ..Default::default() };

        assert!(affects(ConditionKind::EngineHung, &of_image("redis")));
        assert!(!affects(ConditionKind::EngineHung, &of_image("host")));
    }
}
