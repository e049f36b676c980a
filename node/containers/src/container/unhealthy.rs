//! Decides whether a container runs on while its health checks fail.
//!
//! A database fails its check while it recovers, or copies its data to a peer. A stop would begin that work again.

use std::cell::{Cell, RefCell};

use actors_agent::agent::traits::ExecutorError;
use protocol::{
    local_volume::is_system_path, swarm::UnhealthyPolicy, unhealthy::KEPT_RUNNING, wire,
};

use crate::observed_container::ObservedContainer;

/// What the assignment of a task says about its container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnhealthyRule {
    Stop,
    Keep,
    /// It has data only if its image declares a volume, which the engine tells.
    KeepWithImageVolumes,
}

/// Whether a task has data in a mount. A socket or a device of the machine is none.
pub(super) fn mounts_data(task: &wire::Task) -> bool {
    let mut mounts = task.container().into_iter().flat_map(|spec| &spec.mounts);
    mounts.any(|mount| mount.holds_data() && !is_system_path(&mount.source))
}

/// Whether a task does not replace an older one unless it becomes healthy, and does not ask to be kept.
fn is_dispensable(task: &wire::Task) -> bool {
    let has_predecessor = task.restart_permit.as_ref().is_some_and(|permit| permit.has_predecessor);
    has_predecessor && policy_of(task) != UnhealthyPolicy::Keep
}

fn policy_of(task: &wire::Task) -> UnhealthyPolicy {
    task.spec.as_ref().map(wire::TaskSpec::unhealthy).unwrap_or_default()
}

impl UnhealthyRule {
    fn of(task: &wire::Task) -> Self {
        match policy_of(task) {
            UnhealthyPolicy::Restart => Self::Stop,
            UnhealthyPolicy::Keep => Self::Keep,
            UnhealthyPolicy::Default => Self::by_default(task),
        }
    }

    /// Keeps a member of a group, and the only replica of a service with data. A task without a permit counts only its group.
    fn by_default(task: &wire::Task) -> Self {
        let Some(permit) = &task.restart_permit else {
            let is_member = !task.facts().group.is_empty();
            return if is_member { Self::Keep } else { Self::Stop };
        };

        if permit.is_group_member || (permit.is_only_replica && mounts_data(task)) {
            Self::Keep
        } else if permit.is_only_replica {
            Self::KeepWithImageVolumes
        } else {
            Self::Stop
        }
    }
}

/// Whether one container is kept, and whether it is unhealthy now.
pub(super) struct UnhealthyState {
    task_id: String,
    rule: Cell<UnhealthyRule>,
    is_dispensable: Cell<bool>,
    /// What the status of the task says while the container is unhealthy and kept.
    remark: RefCell<Option<String>>,
}

impl UnhealthyState {
    pub(super) fn new(task: &wire::Task) -> Self {
        Self {
            task_id: task.id.clone(),
            rule: Cell::new(UnhealthyRule::of(task)),
            is_dispensable: Cell::new(is_dispensable(task)),
            remark: RefCell::default(),
        }
    }

    /// Follows a new assignment of the task.
    pub(super) fn update(&self, task: &wire::Task) {
        self.rule.set(UnhealthyRule::of(task));
        self.is_dispensable.set(is_dispensable(task));
    }

    /// Whether the container is stopped if it never becomes healthy, because its predecessor still serves. Otherwise
    /// the update or the move would never end.
    pub(super) fn is_dispensable(&self) -> bool {
        self.is_dispensable.get()
    }

    /// Whether failed health checks are no reason to stop the container.
    pub(super) fn keeps(&self, container: &ObservedContainer) -> bool {
        match self.rule.get() {
            UnhealthyRule::Stop => false,
            UnhealthyRule::Keep => true,
            UnhealthyRule::KeepWithImageVolumes => {
                let volumes = container.status.image_volumes.as_ref();
                volumes.is_some_and(|volumes| !volumes.anonymous_paths.is_empty())
            }
        }
    }

    /// Records that the container runs on despite this error, and returns the remark for its status. The first error
    /// stays, because the output of a check can differ each time, and every new status is a write of the managers.
    pub(super) fn record_failure(&self, error: &ExecutorError) -> String {
        let mut remark = self.remark.borrow_mut();
        let remark = remark.get_or_insert_with(|| {
            tracing::warn!(task_id = self.task_id, %error, "container is unhealthy, keeping it");
            format!("{KEPT_RUNNING}: {error}")
        });
        remark.clone()
    }

    /// Records that the container is healthy again, or no longer runs.
    pub(super) fn clear(&self) {
        self.remark.take();
    }

    pub(super) fn remark(&self) -> Option<String> {
        self.remark.borrow().clone()
    }
}
