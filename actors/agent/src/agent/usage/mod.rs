//! Measures the processor time and the memory of this node's tasks, and keeps the last minutes.

mod logic;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, rc::Rc};

use actix::{ActorFutureExt, AsyncContext, Context, fut::wrap_future};
use protocol::{
    usage::SAMPLE_INTERVAL,
    wire::{TaskState, task_status::RuntimeStatus},
};
use tokio::time::Instant;

pub use self::logic::{MeteredTask, UsageReading};
use super::{Agent, Assignment};

/// The agent writes it, and its session reads it.
pub(super) type SharedUsage = Rc<RefCell<logic::UsageHistory>>;

impl Agent {
    /// Takes a sample now and then at every interval, if the executor can.
    pub(super) fn sample_usage(&mut self, previous: Instant, ctx: &mut Context<Self>) {
        let tasks = self.task_table.unfinished().filter_map(metered).collect();
        let Some(readings) = self.shared.dependencies.executor.measure(tasks) else { return };
        ctx.spawn(wrap_future::<_, Self>(readings).map(move |readings, agent, ctx| {
            let now = Instant::now();
            agent.shared.usage.borrow_mut().record(readings, now - previous);
            ctx.run_later(SAMPLE_INTERVAL, move |agent, ctx| agent.sample_usage(now, ctx));
        }));
    }
}

fn metered(Assignment { task, status, .. }: &Assignment) -> Option<MeteredTask> {
    let RuntimeStatus::Container(container) = status.runtime_status.as_ref()?;
    (status.state() == TaskState::Running && !status.is_restarting()).then(|| MeteredTask {
        id: task.id.clone(),
        service_id: task.service_id.clone(),
        container: container.clone(),
    })
}
