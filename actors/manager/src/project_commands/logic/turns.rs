//! Asks the rule of groups again before each stage of a restart, because a member may have crashed since the plan.

use actors_placement::group_outage::outages_of_stop;
use actors_state::store::View;
use protocol::swarm::{CommandStep, ProjectCommand, command_step::Action};

/// Whether the stage that begins now would restart a member of a group while another member is starting.
pub(crate) fn awaits_starting_member(view: &View, command: &ProjectCommand) -> bool {
    let Some(stage) = command.stages.get(project_plan::finished_stages(command)) else {
        return false;
    };

    let restarts = Vec::from_iter(stage.steps.iter().filter(|step| is_restart(step)));
    if restarts.is_empty() {
        return false;
    }

    let outages = outages_of_stop(view, |task| {
        restarts.iter().any(|step| step.id == task.service_id.as_str())
    });
    outages.iter().any(|outage| outage.is_for_start)
}

fn is_restart(step: &CommandStep) -> bool {
    matches!(&step.action, Some(Action::Start(start)) if start.is_restart)
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::{
        objects::{Node, Service, Task, TaskState},
        swarm::{CommandStage, ServiceStart},
        wire,
    };

    use super::*;

    /// Whether the restart of some members waits while `a` serves, and the task of `b` has a state.
    fn restart_waits(restarted: &[&str], state_of_fellow: TaskState) -> bool {
        let mut tx = Transaction::begin(&View::default());
        let status = Some(wire::NodeStatus::default());
        tx.create(Node::from(wire::Node { id: "node".into(), status, ..Default::default() }))
            .unwrap();

        for (name, state) in [("a", TaskState::RUNNING), ("b", state_of_fellow)] {
            let mut spec = wire::ServiceSpec::default();
            spec.annotations.get_or_insert_default().name = name.into();
            spec.edit_facts(|facts| facts.group = "etcd".into());
            let spec = Some(spec);
            tx.create(Service::from(wire::Service { id: name.into(), spec, ..Default::default() }))
                .unwrap();

            let mut task = Task {
                id: name.into(),
                service_id: name.into(),
                node_id: "node".into(),
                desired_state: TaskState::RUNNING,
                ..Default::default()
            };
            task.status.state = state;
            tx.create(task).unwrap();
        }

        let action = Some(Action::Start(ServiceStart { is_restart: true, ..Default::default() }));
        let steps = restarted.iter().map(|&id| CommandStep {
            id: id.into(),
            action: action.clone(),
            ..Default::default()
        });
        let stage = CommandStage { steps: steps.collect(), ..Default::default() };
        awaits_starting_member(
            &tx,
            &ProjectCommand { stages: vec![stage], begun_stages: 1, ..Default::default() },
        )
    }

    #[test]
    fn restart_of_a_member_waits_only_while_another_is_starting() {
        assert!(restart_waits(&["a"], TaskState::STARTING));
        assert!(!restart_waits(&["a"], TaskState::RUNNING));
        assert!(!restart_waits(&["a"], TaskState::FAILED));
    }

    #[test]
    fn restart_does_not_wait_for_a_start_that_it_interrupts() {
        assert!(!restart_waits(&["a", "b"], TaskState::STARTING));
    }
}
