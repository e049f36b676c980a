//! What the node reports about its engine: the engine's own description, or why there is none.

use std::{
    cell::{Cell, RefCell},
    fs,
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use bollard::Docker;
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, Shared},
};
use protocol::{
    condition::{ConditionKind, NodeCondition},
    wire,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    CALL_TIMEOUT, NodeEngine, description,
    engine::answers,
    engine::probe::{self, EngineProbe},
    engine::{Engine, EngineError},
    mounts::api_socket,
    unread,
};

/// How long the engine may take to describe the machine. The agent waits for five seconds.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an engine that answers pings may owe a description before it counts as hung.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before an engine that answers pings is asked again for a description that it owes.
const ASK_AGAIN_DELAY: Duration = Duration::from_secs(2);

/// The engine's answer, for which several operations can wait.
type SharedDescription =
    Shared<LocalBoxFuture<'static, Result<wire::NodeDescription, EngineError>>>;

/// What the node remembers from one report about its engine to the next.
#[derive(Default)]
pub(crate) struct EngineReport {
    pub(crate) probe: EngineProbe,
    /// The question for a description that the engine has yet to answer.
    asked: RefCell<Option<SharedDescription>>,
    /// The fault that the probe showed at the last report.
    probed: RefCell<Option<NodeCondition>>,
    /// The fault in the last report.
    fault: RefCell<Option<NodeCondition>>,
    /// When the first report began that got no new description; `None` if the last one got one.
    owed_since: Cell<Option<Instant>>,
}

/// Asks the engine for a description of the machine, however busy it is with containers.
pub(crate) async fn ask_description(
    engine: Rc<Engine>,
) -> Result<wire::NodeDescription, EngineError> {
    let ask = |docker: Docker| answers::get(docker, "/info");
    let info = engine.call_at_once(CALL_TIMEOUT, ask).await;
    let info = info.map_err(|error| unread(&engine, error))?;

    let ask = |docker: Docker| answers::list(docker, "/plugins");
    // Not every engine has plugins, and containers run without them.
    let plugins = engine.call_at_once(CALL_TIMEOUT, ask).await.unwrap_or_default();
    Ok(description::description(&info, &plugins))
}

impl NodeEngine {
    /// Describes the machine as the engine sees it, or else with the labels that it had and a condition.
    pub(crate) async fn describe(&self) -> wire::NodeDescription {
        let fault = self.find_fault().await;
        self.report.fault.replace(fault.clone());

        match (fault, self.last_description()) {
            (None, Some(description)) => {
                if self.was_reachable.get() != Some(true) {
                    self.remember_engine();
                }
                self.log_change(None);
                description
            }
            // The first answer is late. The node gets no containers yet, but may be merely busy.
            (None, None) => {
                let fault = probe::hung(self.engine.address());
                self.log_change(Some(&fault.message));

                let mut node =
                    description::unreachable(wire::NodeDescription::default(), &fault.message);
                // Without a condition, tasks with data on this node would start elsewhere at once.
                if self.is_engine_expected() {
                    node.set_condition(fault);
                }
                node
            }
            (Some(fault), last) => {
                self.log_change(Some(&fault.message));

                let has_had_engine = last.is_some() || self.is_engine_expected();
                let mut node = description::unreachable(last.unwrap_or_default(), &fault.message);
                if has_had_engine || fault.kind == ConditionKind::EngineHung {
                    node.set_condition(fault);
                }
                node
            }
        }
    }

    /// Waits until [`Self::describe`] may have another result than it had last.
    pub(crate) async fn await_description_change(&self) {
        let report = &self.report;
        report.probe.start(self.engine.address());

        let probed = report.probed.borrow().clone();
        if probed.is_none() && report.owed_since.get().is_some() {
            sleep(ASK_AGAIN_DELAY).await;
            return;
        }

        let mut faults = report.probe.fault.subscribe();
        faults.wait_for(|fault| *fault != probed).await.ok();
    }

    /// Returns what is wrong with the engine. Only a new description ends a fault.
    async fn find_fault(&self) -> Option<NodeCondition> {
        let report = &self.report;
        let probed = report.probe.fault.borrow().clone();
        report.probed.replace(probed.clone());
        if probed.is_some() {
            // The failure of an old question must not be held against the engine when it returns.
            report.asked.take();
            report.owed_since.set(None);
            return probed;
        }

        let owed_since = report.owed_since.get().unwrap_or_else(Instant::now);
        report.owed_since.set(Some(owed_since));
        let found = match timeout(DESCRIBE_TIMEOUT, self.new_description()).await {
            Ok(Ok(_)) => {
                report.owed_since.set(None);
                return None;
            }
            Ok(Err(error)) if !probe::has_timed_out(&error) => Some(probe::stopped(&error)),
            Ok(Err(_)) | Err(_) => {
                let is_overdue = owed_since.elapsed() >= OVERDUE_TIMEOUT;
                is_overdue.then(|| probe::hung(self.engine.address()))
            }
        };

        // The first error stays, because each new text would cost the leader a write.
        report.fault.borrow().clone().or(found)
    }

    /// Returns a description of the machine for the templates of a task.
    pub(crate) async fn description(&self) -> Result<wire::NodeDescription, EngineError> {
        match self.last_description() {
            Some(description) => Ok(description),
            None => self.new_description().await,
        }
    }

    /// Waits for a description by the engine. If this is cancelled, the next call gets the answer.
    pub(crate) async fn new_description(&self) -> Result<wire::NodeDescription, EngineError> {
        let ask = || ask_description(self.engine.clone()).boxed_local().shared();
        let answer = self.report.asked.borrow_mut().get_or_insert_with(ask).clone();
        let answer = answer.await;
        self.report.asked.take();

        let mut description = answer?;
        if let Some(hostname) = &self.config.hostname {
            description.hostname.clone_from(hostname);
        }
        description.engine.get_or_insert_default().plugins.extend(api_socket::plugin(&self.config));
        *self.described.borrow_mut() = Some(description.clone());
        Ok(description)
    }

    /// Returns the empty file that says that an engine has once answered on this machine.
    fn engine_mark(&self) -> PathBuf {
        self.config.record_folder.with_extension("engine")
    }

    /// Lets later daemons report an engine that does not start after a reboot.
    fn remember_engine(&self) {
        let mark = self.engine_mark();
        if let Err(error) = fs::File::options().create(true).append(true).mode(0o600).open(mark) {
            tracing::debug!(%error, "cannot record that this machine has an engine");
        }
    }

    /// Whether an earlier daemon has used an engine.
    fn is_engine_expected(&self) -> bool {
        self.engine_mark().exists() || !self.records.is_empty()
    }

    fn last_description(&self) -> Option<wire::NodeDescription> {
        self.described.borrow().clone()
    }

    /// Logs that the engine has become unreachable or is back. The calls of tasks do not log that.
    fn log_change(&self, error: Option<&str>) {
        let before = self.was_reachable.replace(Some(error.is_none()));
        match (before, error) {
            (None, Some(_)) if !self.has_socket() => {
                tracing::info!("no Docker engine on this machine, containers cannot run");
            }
            (None | Some(true), Some(error)) => {
                tracing::warn!(%error, "Docker engine unreachable");
            }
            (Some(false), None) => tracing::info!("Docker engine reachable"),
            (Some(false), Some(_)) | (None | Some(true), None) => {}
        }
    }
}
