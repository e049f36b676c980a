//! Corrupted requests, as any client of the control socket can send them. The API accepts or rejects every
//! spec without a panic, and every accepted spec can be planned.

use proptest::prelude::*;
use prost::Message;
use prost_types::Duration;
use protocol::wire::{
    self, CaConfig, ClusterSpec, DispatcherConfig, EndpointSpec, HealthConfig, IpamConfig,
    IpamOptions, KeyRotation, Mount, NetworkSpec, OrchestrationConfig, Placement, PortConfig,
    RaftConfig, ResourceRequirements, Resources, RestartPolicy, UpdateConfig,
};

use super::{
    advisor::{nodes, plan_new},
    cluster, *,
};
use crate::control::validate::{ValidNetwork, ValidService};
use crate::corruption::corruption;

/// The maximum number of planned replicas. More would test nothing else.
const REPLICAS_MAX: u64 = 5;

/// A usual number, or one at the limits of a type.
fn number() -> impl Strategy<Value = i64> {
    let ends = [i64::MIN, -1, 0, 1, i64::from(i32::MAX), i64::from(u32::MAX), i64::MAX];
    prop_oneof![2 => 4_000_000..9_000_000_i64, 1 => prop::sample::select(ends.to_vec())]
}

fn period() -> impl Strategy<Value = Duration> {
    let usual = (0..100_i64, 0..1_000_000_000).prop_map(|(seconds, nanos)| (seconds, nanos));
    prop_oneof![4 => usual, 1 => (number(), any::<i32>())]
        .prop_map(|(seconds, nanos)| Duration { seconds, nanos })
}

/// A spec with a value in every part that is checked.
fn full(period: Duration, number: i64) -> ServiceSpec {
    let some = || Some(period);
    let mut spec = container(|container| {
        container.env = vec!["A={{.Task.Slot}}".into()];
        container.hostname = "{{.Node.Hostname}}".into();
        container.stop_grace_period = some();
        container.healthcheck = Some(HealthConfig {
            test: vec!["CMD".into(), "true".into()],
            interval: some(),
            timeout: some(),
            retries: 3,
            ..HealthConfig::default()
        });
        container.mounts =
            vec![Mount { target: "/a".into(), source: "/b".into(), ..Mount::default() }];
    });
    let resources = || Resources { nano_cpus: number, memory_bytes: number, ..Default::default() };
    let task = spec.task.as_mut().expect("it has one");
    task.resources = Some(ResourceRequirements {
        limits: Some(resources()),
        reservations: Some(resources()),
        ..ResourceRequirements::default()
    });
    task.restart = Some(RestartPolicy { delay: some(), window: some(), ..Default::default() });
    task.placement = Some(Placement {
        constraints: vec!["node.labels.zone == a".into(), "node.ip == 10.0.0.0/8".into()],
        ..Placement::default()
    });
    spec.update = Some(UpdateConfig { delay: some(), monitor: some(), ..Default::default() });
    spec.rollback = spec.update;
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    spec
}

#[test]
fn the_full_spec_is_valid() {
    let usual = Duration { seconds: 3, nanos: 7 };
    let found = ValidService::try_from(Some(full(usual, 8 << 20)));
    assert!(found.is_ok(), "or damage to it shows little: {found:?}");
}

proptest! {
    #[test]
    fn no_spec_makes_a_check_or_a_plan_panic(
        damage in corruption(), period in period(), number in number(), replicas in 0..=REPLICAS_MAX,
    ) {
        let request = wire::CreateServiceRequest { spec: Some(full(period, number)) };
        let bytes = damage.apply_to(request.encode_to_vec());
        let Ok(request) = wire::CreateServiceRequest::decode(&*bytes) else { return Ok(()) };
        let spec = request.spec.map(|mut spec| {
            match &mut spec.mode {
                Some(Mode::Replicated(replicated)) => replicated.replicas = replicas,
                Some(Mode::ReplicatedJob(job)) => job.total_completions = replicas,
                Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {}
            }
            spec
        });
        if let Some(spec) = spec {
            // A plan runs the code of the orchestrator and the scheduler.
            let _ = plan_new(&nodes(), spec);
        }
    }

    #[test]
    fn no_network_makes_a_check_panic(damage in corruption(), subnet in "[0-9a-f:./]{0,20}") {
        for subnet in [subnet, "10.9.0.0/24".to_owned()] {
            let (range, gateway) = ("10.9.0.0/25".to_owned(), "10.9.0.1".to_owned());
            let configs = vec![IpamConfig { subnet, range, gateway, ..IpamConfig::default() }];
            let ipam = Some(IpamOptions { configs, ..IpamOptions::default() });
            let annotations = Some(named("back"));
            let spec = NetworkSpec { annotations, ipam, ..NetworkSpec::default() };
            let _ = ValidNetwork::try_from(Some(spec.clone()));
            let bytes = damage.apply_to(spec.encode_to_vec());
            if let Ok(spec) = NetworkSpec::decode(&*bytes) {
                let _ = ValidNetwork::try_from(Some(spec));
            }
        }
    }

    #[test]
    fn no_settings_of_the_cluster_make_a_check_panic(
        damage in corruption(), period in period(), number in number(), rotated: bool,
    ) {
        let spec = ClusterSpec {
            annotations: Some(named("default")),
            orchestration: Some(OrchestrationConfig {
                task_history_retention_limit: number,
                ..Default::default()
            }),
            raft: Some(RaftConfig { snapshot_interval: number.unsigned_abs(), ..Default::default() }),
            dispatcher: Some(DispatcherConfig { heartbeat_period: Some(period) }),
            ca_config: Some(CaConfig { node_cert_expiry: Some(period), ..Default::default() }),
            ..ClusterSpec::default()
        };
        let bytes = damage.apply_to(spec.encode_to_vec());
        let Ok(spec) = ClusterSpec::decode(&*bytes) else { return Ok(()) };
        let rotation = KeyRotation { worker_join_token: rotated, ..KeyRotation::default() };
        let _ = cluster::update(&cluster::stored(), 1, spec, rotation);
    }
}
