//! Pings the engine, so that the node notices soon when the engine stops, hangs or returns.

use std::{cell::Cell, time::Duration};

use bollard::Docker;
use node_os::background::OnDemandTask;
use protocol::condition::{ConditionKind, NodeCondition};
use tokio::{sync::watch, time::sleep};

use crate::engine::{Engine, EngineAddress, EngineError, NO_ANSWER};

/// The pause between two pings.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// After how many intervals without an answer the engine counts as hung. A busy one can need 20.
const SILENT_INTERVALS_MAX: u32 = 30;

/// How many answers in a row end a fault, so that an engine that crashes at its start gets no tasks.
const ANSWERS_MIN: u32 = 3;

/// Watches the engine of this node.
#[derive(Default)]
pub(crate) struct EngineProbe {
    /// The fault that the pings show. Receivers are woken only when it changes.
    pub(crate) fault: watch::Sender<Option<NodeCondition>>,
    /// The task that sends the pings.
    pub(crate) task: OnDemandTask,
    is_started: Cell<bool>,
}

impl EngineProbe {
    /// Begins to ping. Further calls do nothing.
    pub(crate) fn start(&self, address: &EngineAddress) {
        if self.is_started.replace(true) {
            return;
        }

        let address = address.clone();
        let fault = self.fault.clone();
        // With a client of its own, the probe is independent of the calls that fail for tasks.
        self.task.start(move || publish_faults(Engine::new(address.clone()), fault.clone()));
    }
}

/// Whether a call has failed only because its time was over.
pub(crate) fn has_timed_out(error: &EngineError) -> bool {
    matches!(error, EngineError::Unreachable { reason, .. } if reason.starts_with(NO_ANSWER))
}

/// Returns the condition of an engine that does not answer.
pub(crate) fn hung(address: &EngineAddress) -> NodeCondition {
    let message = format!("Docker engine at {address}: {NO_ANSWER} the time limit");
    NodeCondition::new(ConditionKind::EngineHung, message)
}

/// Returns the condition of an engine whose calls fail with this error.
pub(crate) fn stopped(error: &EngineError) -> NodeCondition {
    NodeCondition::new(ConditionKind::EngineStopped, error.to_string())
}

async fn publish_faults(engine: Engine, published: watch::Sender<Option<NodeCondition>>) {
    let mut answers = 0_u32;
    loop {
        let fault = tokio::select! {
            biased;
            result = Box::pin(ping(&engine)) => result.as_ref().err().map(stopped),
            () = await_silence_limit() => Some(hung(engine.address())),
        };
        answers = if fault.is_none() { answers.saturating_add(1) } else { 0 };

        let is_certain = fault.is_some() || answers >= ANSWERS_MIN;
        if is_certain && *published.borrow() != fault {
            published.send_replace(fault);
        }
        sleep(PING_INTERVAL).await;
    }
}

/// Pings until the engine answers, or fails twice with the same error. One broken connection is no fault.
async fn ping(engine: &Engine) -> Result<(), EngineError> {
    let mut last_error = None;
    loop {
        let call = |docker: Docker| async move { docker.ping().await };
        match engine.call_at_once(Duration::MAX, call).await {
            // A proxy in front of the engine may forbid pings.
            Ok(_) | Err(EngineError::Refused { status: 400..500, .. }) => return Ok(()),
            Err(error) if has_timed_out(&error) => {}
            Err(error) if last_error.as_ref() == Some(&error) => return Err(error),
            Err(error) => last_error = Some(error),
        }
        sleep(PING_INTERVAL).await;
    }
}

/// Waits in steps, so that a time in which this daemon was itself suspended counts as one step.
async fn await_silence_limit() {
    for _ in 0..SILENT_INTERVALS_MAX {
        sleep(PING_INTERVAL).await;
    }
}
