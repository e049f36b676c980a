//! The faults of the container engine of a simulated machine.

use std::time::Duration;

use protocol::{
    condition::{ConditionKind, NodeCondition},
    id::TaskId,
    wire,
};
use tokio::time::sleep;

use super::{KILLED, SimulatedExecutor, State};
use crate::agent::traits::ExecutorError;

/// How long a call waits for an engine that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// What is wrong with an engine. It affects all tasks of its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineFault {
    /// Its containers die, and calls fail at once.
    Stopped,
    /// Its containers keep running, and calls time out.
    Hung,
    /// It works until it has started the next container, and hangs before it answers that call.
    HangsAtStart,
    /// It cannot prepare tasks, and the node reports its disk.
    DiskFull,
    /// It cannot prepare tasks, although the node is healthy.
    NoRegistry,
}

impl EngineFault {
    fn condition(self) -> Option<ConditionKind> {
        match self {
            Self::Stopped => Some(ConditionKind::EngineStopped),
            Self::Hung => Some(ConditionKind::EngineHung),
            Self::DiskFull => Some(ConditionKind::EngineDiskFull),
            Self::HangsAtStart | Self::NoRegistry => None,
        }
    }
}

impl SimulatedExecutor {
    /// Gives the engine a fault, in place of any earlier one.
    pub fn break_engine(&self, fault: EngineFault) {
        self.0.engine_fault.set(Some(fault));

        if fault == EngineFault::Stopped {
            for task in self.running() {
                self.exit(&task, KILLED);
            }
        }
    }

    /// Ends the fault of the engine.
    pub fn repair_engine(&self) {
        self.0.engine_fault.set(None);

        for process in self.0.processes.borrow_mut().values_mut() {
            process.is_unobserved = false;
        }
    }
}

impl State {
    /// Returns the description of the machine, with the condition that its engine causes.
    pub(super) fn description_with_condition(&self) -> wire::NodeDescription {
        let mut description = self.description.borrow().clone();
        if let Some(kind) = self.engine_fault.get().and_then(EngineFault::condition) {
            description.set_condition(NodeCondition::new(kind, "simulated"));
        }
        description
    }

    /// Fails if the fault of the engine affects an operation. Takes no time without a fault.
    pub(super) async fn call_engine(
        &self,
        task: &TaskId,
        operation: &str,
    ) -> Result<(), ExecutorError> {
        let Some(fault) = self.engine_fault.get() else { return Ok(()) };

        let error = match (fault, operation) {
            // A node sees the end of a container without its engine.
            (_, "update" | "wait") => return Ok(()),
            (EngineFault::Stopped, _) => "connection refused",
            (EngineFault::Hung, _) => {
                sleep(CALL_TIMEOUT).await;
                "no answer"
            }
            (EngineFault::HangsAtStart, "start") => {
                self.engine_fault.set(Some(EngineFault::Hung));
                self.change(task, |process| {
                    process.starts += 1;
                    process.is_unobserved = true;
                });
                sleep(CALL_TIMEOUT).await;
                "no answer"
            }
            (EngineFault::DiskFull, "pull" | "prepare") => "no space left on device",
            (EngineFault::NoRegistry, "pull" | "prepare") => "registry unreachable",
            (EngineFault::HangsAtStart | EngineFault::DiskFull | EngineFault::NoRegistry, _) => {
                return Ok(());
            }
        };
        Err(ExecutorError::Temporary(error.to_owned()))
    }
}
