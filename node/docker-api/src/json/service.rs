//! Services and their specs.

use protocol::wire::{self, list_service_statuses_response::ServiceStatus, service_spec::Mode};

use super::{
    fields::{EnumNames, Fields, JsonObject, take_variant},
    task::NO_CONTAINER,
};

const FAILURE_ACTION: EnumNames =
    EnumNames { kind: "FailureAction", names: &["pause", "continue", "rollback"] };
const ORDER: EnumNames = EnumNames { kind: "Order", names: &["stop-first", "start-first"] };
const RESOLUTION: EnumNames = EnumNames { kind: "resolution mode", names: &["vip", "dnsrr"] };
const PROTOCOL: EnumNames = EnumNames { kind: "protocol", names: &["tcp", "udp", "sctp"] };
const PUBLISH_MODE: EnumNames = EnumNames { kind: "PublishMode", names: &["ingress", "host"] };
const UPDATE_STATE: EnumNames = EnumNames {
    kind: "UpdateState",
    names: &[
        "",
        "updating",
        "paused",
        "completed",
        "rollback_started",
        "rollback_paused",
        "rollback_completed",
    ],
};

/// A service with the numbers of its tasks, if the client has asked for them.
#[derive(Default)]
pub(crate) struct CountedService(pub(crate) wire::Service, pub(crate) Option<ServiceStatus>);

impl JsonObject for CountedService {
    fn fields(&mut self, f: &mut Fields<'_>) {
        self.0.fields(f);
        f.optional("ServiceStatus", &mut self.1, |status, f| {
            f.always("RunningTasks", &mut status.running_tasks);
            f.always("DesiredTasks", &mut status.desired_tasks);
            f.always("CompletedTasks", &mut status.completed_tasks);
        });
    }
}

impl JsonObject for wire::Service {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.field("Spec", &mut self.spec);
        f.field("PreviousSpec", &mut self.previous_spec);
        let endpoint = self.endpoint.get_or_insert_default();
        f.nested("Endpoint", |f| {
            match &mut endpoint.spec {
                Some(spec) => f.always("Spec", spec),
                None => f.nested("Spec", |_| {}),
            }
            f.field("Ports", &mut endpoint.ports);
            f.field("VirtualIPs", &mut endpoint.virtual_ips);
        });
        f.optional("UpdateStatus", &mut self.update_status, |status, f| {
            if status.state != 0 {
                f.named("State", &mut status.state, &UPDATE_STATE);
            }
            f.field("StartedAt", &mut status.started_at);
            f.field("CompletedAt", &mut status.completed_at);
            f.field("Message", &mut status.message);
        });
        f.optional("JobStatus", &mut self.job_status, |status, f| {
            f.always("JobIteration", status.job_iteration.get_or_insert_default());
            f.field("LastExecution", &mut status.last_execution);
        });
    }
}

impl JsonObject for wire::endpoint::VirtualIp {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("NetworkID", &mut self.network_id);
        f.field("Addr", &mut self.addr);
    }
}

impl JsonObject for wire::ServiceSpec {
    #[expect(deprecated, reason = "the networks of old clients")]
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.annotations);
        f.always("TaskTemplate", self.task.get_or_insert_default());
        if f.is_read() && self.task.iter().all(|task| task.runtime.is_none()) {
            f.fail(NO_CONTAINER);
        }
        f.field("Networks", &mut self.networks);
        f.nested("Mode", |f| mode(&mut self.mode, f));
        self.mode.get_or_insert(Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
        f.field("UpdateConfig", &mut self.update);
        f.field("RollbackConfig", &mut self.rollback);
        f.field("EndpointSpec", &mut self.endpoint);
    }
}

fn mode(mode: &mut Option<Mode>, f: &mut Fields<'_>) {
    let mut replicated = take_variant!(*mode, Mode::Replicated);
    let mut global = take_variant!(*mode, Mode::Global);
    let mut job = take_variant!(*mode, Mode::ReplicatedJob);
    let mut global_job = take_variant!(*mode, Mode::GlobalJob);
    f.optional("Replicated", &mut replicated, |replicated, f| {
        if f.is_read() {
            replicated.replicas = 1;
        }
        f.always("Replicas", &mut replicated.replicas);
    });
    f.optional("Global", &mut global, |_, _| {});
    f.optional("ReplicatedJob", &mut job, |job, f| {
        if f.is_read() {
            job.max_concurrent = 1;
        }
        f.always("MaxConcurrent", &mut job.max_concurrent);
        if f.is_read() {
            job.total_completions = job.max_concurrent;
        }
        f.always("TotalCompletions", &mut job.total_completions);
    });
    f.optional("GlobalJob", &mut global_job, |_, _| {});
    let found = [
        replicated.map(Mode::Replicated),
        global.map(Mode::Global),
        job.map(Mode::ReplicatedJob),
        global_job.map(Mode::GlobalJob),
    ];
    let mut found = found.into_iter().flatten();
    *mode = found.next();
    if found.next().is_some() {
        f.fail("must specify only one service mode");
    }
}

impl JsonObject for wire::UpdateConfig {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Parallelism", &mut self.parallelism);
        f.duration("Delay", &mut self.delay);
        f.named("FailureAction", &mut self.failure_action, &FAILURE_ACTION);
        f.duration("Monitor", &mut self.monitor);
        f.always("MaxFailureRatio", &mut self.max_failure_ratio);
        f.named("Order", &mut self.order, &ORDER);
    }
}

impl JsonObject for wire::EndpointSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.named("Mode", &mut self.mode, &RESOLUTION);
        f.field("Ports", &mut self.ports);
    }
}

impl JsonObject for wire::PortConfig {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Name", &mut self.name);
        f.named("Protocol", &mut self.protocol, &PROTOCOL);
        f.field("TargetPort", &mut self.target_port);
        f.field("PublishedPort", &mut self.published_port);
        f.named("PublishMode", &mut self.publish_mode, &PUBLISH_MODE);
    }
}
