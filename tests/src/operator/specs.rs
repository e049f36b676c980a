//! The specs that the operator draws.

use protocol::{
    swarm::PlacementStrategy,
    wire::{
        Annotations, ContainerSpec, DiscreteGenericResource, EndpointSpec, GenericResource,
        GlobalJob, GlobalService, Placement, PortConfig, ReplicatedJob, ReplicatedService,
        ResourceRequirements, Resources, RestartPolicy, ServiceSpec, TaskSpec, UpdateConfig,
        generic_resource::Resource,
        port_config::PublishMode,
        restart_policy::RestartCondition,
        service_spec::Mode,
        task_spec::Runtime,
        update_config::{FailureAction, UpdateOrder},
    },
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use crate::ending::variable;

/// The maximum number of tasks that a replicated service has: as many as there are nodes that run
/// tasks, so that no node is free for a new task if each runs one at most.
pub(super) const REPLICAS_MAX: u64 = 6;

/// The host port of all services that have one.
const HOST_PORT: u32 = 8_000;

/// The CPU time and the memory that a task reserves, if it does.
const NANO_CPUS: i64 = 1_000_000_000;
const MEMORY_BYTES: i64 = 1 << 30;

/// How long a replacement waits after a failure.
const RESTART_DELAY_SECONDS: i64 = 2;

/// How many instances an update replaces at once, with its delay in seconds. An update must end
/// soon after the faults.
const PACES: [(u64, i64); 5] = [(0, 0), (1, 0), (1, 1), (2, 0), (2, 4)];

/// What a service is. It stays the same in all updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceShape {
    /// Replicas on any node.
    Replicated,
    /// Replicas that reserve CPU time, memory or GPUs.
    Reserving,
    /// A task on each node.
    Global,
    /// Replicas with a host port, which only one of them can have on a node.
    WithHostPort,
    /// Slots that complete.
    ReplicatedJob,
    /// At most one replica on each node.
    Spread,
    /// A task on each node that completes.
    GlobalJob,
    /// Replicas on the nodes of one zone.
    Zoned,
}

impl ServiceShape {
    /// All shapes, in the order in which the operator creates services.
    pub(super) const ALL: [Self; 8] = [
        Self::Replicated,
        Self::Reserving,
        Self::Global,
        Self::WithHostPort,
        Self::ReplicatedJob,
        Self::Spread,
        Self::GlobalJob,
        Self::Zoned,
    ];

    fn mode(self, random: &mut StdRng) -> Mode {
        match self {
            Self::Replicated
            | Self::Reserving
            | Self::WithHostPort
            | Self::Spread
            | Self::Zoned => {
                let replicas = random.random_range(0..=REPLICAS_MAX);
                Mode::Replicated(ReplicatedService { replicas })
            }
            Self::Global => Mode::Global(GlobalService {}),
            Self::ReplicatedJob => Mode::ReplicatedJob(ReplicatedJob {
                max_concurrent: random.random_range(0..3),
                total_completions: random.random_range(1..=REPLICAS_MAX),
            }),
            Self::GlobalJob => Mode::GlobalJob(GlobalJob {}),
        }
    }

    fn placement(self, random: &mut StdRng) -> Placement {
        let zone = super::ZONES.choose(random).expect("there are some");
        let constraint = match self {
            Self::Global | Self::GlobalJob => Some("node.labels.agent == yes".to_owned()),
            Self::Zoned => Some(format!("node.labels.zone == {zone}")),
            Self::Replicated
            | Self::Reserving
            | Self::WithHostPort
            | Self::ReplicatedJob
            | Self::Spread => None,
        };
        let strategy = match random.random_bool(0.2) {
            true => PlacementStrategy::Binpack,
            false => PlacementStrategy::Default,
        };
        Placement {
            constraints: constraint.into_iter().collect(),
            max_replicas: u64::from(self == Self::Spread),
            strategy: strategy.into(),
            ..Default::default()
        }
    }
}

/// Draws a spec with new settings. The revision replaces all tasks.
pub(super) fn draw(
    random: &mut StdRng,
    shape: ServiceShape,
    name: &str,
    revision: u64,
) -> ServiceSpec {
    let mut spec = spec(name, 0, revision);
    spec.mode = Some(shape.mode(random));
    let task = spec.task.get_or_insert_default();
    task.placement = Some(shape.placement(random));
    // Updates of containers wait for their images.
    if let Some(Runtime::Container(container)) = task.runtime.as_mut().filter(|_| revision % 4 < 2)
    {
        "web".clone_into(&mut container.image);
    }
    if random.random_bool(0.3) {
        let window = random.random_bool(0.5).then(|| seconds(20));
        let restart = task.restart.get_or_insert_default();
        *restart = RestartPolicy { max_attempts: 2, window, ..*restart };
    }
    if shape == ServiceShape::Reserving {
        let reservations = Some(reservations(random));
        task.resources = Some(ResourceRequirements { reservations, ..Default::default() });
    }
    if shape == ServiceShape::WithHostPort {
        let port = PortConfig {
            target_port: HOST_PORT,
            published_port: HOST_PORT,
            publish_mode: PublishMode::Host.into(),
            ..Default::default()
        };
        spec.endpoint = Some(EndpointSpec { ports: vec![port], ..Default::default() });
    }
    if ![ServiceShape::ReplicatedJob, ServiceShape::GlobalJob].contains(&shape) {
        spec.update = random.random_bool(0.9).then(|| update_settings(random));
        spec.rollback = random.random_bool(0.7).then(|| update_settings(random));
    }
    spec
}

/// One, two or all three of the resources that a task can reserve.
fn reservations(random: &mut StdRng) -> Resources {
    let Resources { nano_cpus, memory_bytes, generic } = resources(1);
    let kinds = random.random_range(1..8);
    Resources {
        nano_cpus: if kinds & 1 == 0 { 0 } else { nano_cpus },
        memory_bytes: if kinds & 2 == 0 { 0 } else { memory_bytes },
        generic: if kinds & 4 == 0 { Vec::new() } else { generic },
    }
}

/// What this number of tasks can reserve.
pub fn resources(tasks: i64) -> Resources {
    let gpus = DiscreteGenericResource { kind: "gpu".to_owned(), value: tasks };
    let gpus = GenericResource { resource: Some(Resource::DiscreteResourceSpec(gpus)) };
    Resources {
        nano_cpus: tasks * NANO_CPUS,
        memory_bytes: tasks * MEMORY_BYTES,
        generic: vec![gpus],
    }
}

fn update_settings(random: &mut StdRng) -> UpdateConfig {
    let (parallelism, delay) = *PACES.choose(random).expect("there are some");
    let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
    let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];
    UpdateConfig {
        parallelism,
        delay: Some(seconds(delay)),
        failure_action: actions.choose(random).copied().unwrap_or_default().into(),
        monitor: Some(seconds(2)),
        max_failure_ratio: if random.random_bool(0.3) { 0.5 } else { 0.0 },
        order: orders.choose(random).copied().unwrap_or_default().into(),
        progress_deadline: random.random_bool(0.2).then(|| seconds(20)),
    }
}

/// Changes the number of replicas, or of completions.
pub(super) fn scale(spec: &mut ServiceSpec, to: u64) {
    match &mut spec.mode {
        Some(Mode::Replicated(service)) => service.replicas = to,
        Some(Mode::ReplicatedJob(job)) => job.total_completions = to,
        Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {}
    }
}

/// A replicated service whose tasks run until they are stopped, unless the revision is one that
/// fails.
pub fn spec(name: &str, replicas: u64, revision: u64) -> ServiceSpec {
    let container = ContainerSpec {
        image: "host".to_owned(),
        env: vec![variable(revision)],
        ..Default::default()
    };
    let restart = RestartPolicy {
        condition: RestartCondition::Any.into(),
        delay: Some(seconds(RESTART_DELAY_SECONDS)),
        ..Default::default()
    };
    ServiceSpec {
        annotations: Some(Annotations { name: name.to_owned(), ..Default::default() }),
        task: Some(TaskSpec {
            runtime: Some(Runtime::Container(container)),
            restart: Some(restart),
            ..Default::default()
        }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas })),
        ..Default::default()
    }
}

fn seconds(seconds: i64) -> prost_types::Duration {
    prost_types::Duration { seconds, nanos: 0 }
}
