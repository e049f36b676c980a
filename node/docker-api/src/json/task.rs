//! Tasks and their specs.

use protocol::wire::{
    self, TaskState, placement_preference::Preference, restart_policy::RestartCondition,
    task_spec::Runtime, task_status::RuntimeStatus,
};

use super::fields::{EnumNames, Fields, JsonObject, take_variant};

/// Docker's error for a service without a `ContainerSpec`.
pub(super) const NO_CONTAINER: &str = "mismatched Runtime and *Spec fields";

const CONDITION: EnumNames =
    EnumNames { kind: "RestartCondition", names: &["none", "on-failure", "any"] };

fn state_name(state: TaskState) -> &'static str {
    match state {
        TaskState::New => "new",
        TaskState::Pending => "pending",
        TaskState::Assigned => "assigned",
        TaskState::Accepted => "accepted",
        TaskState::Preparing => "preparing",
        TaskState::Ready => "ready",
        TaskState::Starting => "starting",
        TaskState::Running => "running",
        TaskState::Complete => "complete",
        TaskState::Shutdown => "shutdown",
        TaskState::Failed => "failed",
        TaskState::Rejected => "rejected",
        TaskState::Remove => "remove",
        TaskState::Orphaned => "orphaned",
    }
}

impl JsonObject for wire::Task {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.embed(&mut self.annotations);
        f.field("Spec", &mut self.spec);
        f.field("ServiceID", &mut self.service_id);
        f.field("Slot", &mut self.slot);
        f.field("NodeID", &mut self.node_id);
        f.always("Status", self.status.get_or_insert_default());
        f.shown("DesiredState", state_name(self.desired_state()));
        f.field("NetworksAttachments", &mut self.networks);
        f.field("GenericResources", &mut self.assigned_generic_resources);
        f.field("JobIteration", &mut self.job_iteration);
        f.field("Volumes", &mut self.volumes);
    }
}

impl JsonObject for wire::TaskStatus {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Timestamp", &mut self.timestamp);
        let state = if self.is_restarting() { TaskState::Starting } else { self.state() };
        f.shown("State", state_name(state));
        f.field("Message", &mut self.message);
        self.err = self.err.replace("Error response from daemon: ", "");
        f.field("Err", &mut self.err);
        let mut container = self.runtime_status.take().map(|RuntimeStatus::Container(it)| it);
        // Ansible relies on it, also for a task that never had a container.
        if self.state() >= TaskState::Starting {
            container.get_or_insert_default();
        }
        f.optional("ContainerStatus", &mut container, |container, f| {
            f.always("ContainerID", &mut container.container_id);
            f.always("PID", &mut container.pid);
            f.always("ExitCode", &mut container.exit_code);
        });
        let ports = &mut self.port_status.get_or_insert_default().ports;
        f.nested("PortStatus", |f| f.field("Ports", ports));
    }
}

impl JsonObject for wire::VolumeAttachment {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("ID", &mut self.id);
        f.field("Source", &mut self.source);
        f.field("Target", &mut self.target);
    }
}

impl JsonObject for wire::TaskSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let mut container = take_variant!(self.runtime, Runtime::Container);
        let mut attachment = take_variant!(self.runtime, Runtime::Attachment);
        f.field("ContainerSpec", &mut container);
        f.optional("NetworkAttachmentSpec", &mut attachment, |attachment, f| {
            f.always("ContainerID", &mut attachment.container_id);
        });
        // Docker has the limit of processes among the resources.
        let mut pids = container.as_ref().map_or(0, |container| container.pids_limit);
        if pids != 0 {
            self.resources.get_or_insert_default().limits.get_or_insert_default();
        }
        f.optional("Resources", &mut self.resources, |resources, f| {
            f.optional("Limits", &mut resources.limits, |limits, f| {
                f.field("NanoCPUs", &mut limits.nano_cpus);
                f.field("MemoryBytes", &mut limits.memory_bytes);
                f.field("Pids", &mut pids);
            });
            f.field("Reservations", &mut resources.reservations);
            f.field("SwapBytes", &mut resources.swap_bytes);
            f.field("MemorySwappiness", &mut resources.memory_swappiness);
        });
        f.field("RestartPolicy", &mut self.restart);
        f.field("Placement", &mut self.placement);
        f.field("Networks", &mut self.networks);
        f.field("LogDriver", &mut self.log_driver);
        f.always("ForceUpdate", &mut self.force_update);
        let mut runtime = match &self.runtime {
            _ if f.is_read() => String::new(),
            Some(Runtime::Generic(generic)) => generic.kind.clone(),
            _ if attachment.is_some() => "attachment".to_owned(),
            _ => "container".to_owned(),
        };
        f.always("Runtime", &mut runtime);
        if !["", "container"].contains(&&*runtime) {
            f.fail(format!("unsupported runtime type: {runtime:?}"));
        } else if container.is_none() || attachment.is_some() || f.has("PluginSpec") {
            f.fail(NO_CONTAINER);
        }
        let container = container.map(|it| wire::ContainerSpec { pids_limit: pids, ..it });
        self.runtime = container.map(Runtime::Container);
    }
}

impl JsonObject for wire::RestartPolicy {
    fn fields(&mut self, f: &mut Fields<'_>) {
        if f.is_read() {
            self.set_condition(RestartCondition::Any);
        }
        f.named("Condition", &mut self.condition, &CONDITION);
        f.field("Delay", &mut self.delay);
        f.always("MaxAttempts", &mut self.max_attempts);
        f.field("Window", &mut self.window);
    }
}

impl JsonObject for wire::Placement {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Constraints", &mut self.constraints);
        f.field("Preferences", &mut self.preferences);
        f.field("MaxReplicas", &mut self.max_replicas);
        f.field("Platforms", &mut self.platforms);
    }
}

impl JsonObject for wire::PlacementPreference {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let mut spread = self.preference.take().map(|Preference::Spread(spread)| spread);
        f.optional("Spread", &mut spread, |it, f| {
            f.always("SpreadDescriptor", &mut it.spread_descriptor);
        });
        self.preference = spread.map(Preference::Spread);
    }
}

impl JsonObject for wire::NetworkAttachmentConfig {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Target", &mut self.target);
        f.field("Aliases", &mut self.aliases);
        f.field("DriverOpts", &mut self.driver_attachment_opts);
    }
}
