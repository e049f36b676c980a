//! Moves the tasks of a service to emptier nodes: plans the moves, and marks the tasks for the
//! updater.

use actors_loops::orchestrator::rebalancer::logic::{
    MoveCause, mark, moves_left, obstacle, plan_moves,
};
use actors_placement::scheduler::{PlannedMove, SchedulerState};
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Transaction, View},
};
use protocol::{
    id::TaskId,
    swarm::{RebalanceResponse, TaskMove},
};

use super::{plan::PlanTime, service};
use crate::control::Error;

/// Plans which tasks of a service move, as many as one minute and one transaction allow. Reads all
/// tasks of the cluster, so this comes before the transaction of [`start`].
pub fn plan(view: &View, id: &str, now: PlanTime) -> Result<RebalanceResponse, Error> {
    let service = service::get(view, id)?;
    if let Some(obstacle) = obstacle(view, service) {
        let text = format!("service {id} cannot be rebalanced: {obstacle}");
        return Err(Error::FailedPrecondition(text));
    }
    let (mut scheduler, mut unlimited) = (SchedulerState::default(), usize::MAX);
    scheduler.resync(view.clone());
    scheduler.load_next(&mut unlimited);
    let id = &service.id;
    let planned =
        plan_moves(&mut scheduler, id, MoveCause::Request, usize::MAX, now, &mut unlimited);
    let mut capacity = TransactionCapacity::new();
    let now_possible = planned.iter().take(moves_left(view, id, &now.wall));
    let moves = now_possible.take_while(|one| capacity.reserve([&*one.task])).map(to_response);
    let moves: Vec<_> = moves.collect();
    let left_out = (planned.len() - moves.len()) as u64;
    Ok(RebalanceResponse { moves, left_out })
}

fn to_response(PlannedMove { task, to }: &PlannedMove) -> TaskMove {
    TaskMove {
        task_id: task.id.to_string(),
        slot: task.slot,
        from_node_id: task.node_id.to_string(),
        to_node_id: to.to_string(),
    }
}

/// Starts planned moves. Tasks that have ended meanwhile are left out.
pub fn start(transaction: &mut Transaction, moves: &[TaskMove]) -> Result<(), Error> {
    let tasks: Vec<_> = moves.iter().map(|one| TaskId::from(&*one.task_id)).collect();
    mark(transaction, &tasks, &mut TransactionCapacity::new())?;
    Ok(())
}
