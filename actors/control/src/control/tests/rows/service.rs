//! The checks of new and updated services.

use actors_state::store::Transaction;
use prost_types::Duration;
use protocol::{
    objects::{Network, Service},
    wire::{
        self, ConfigReference, EndpointSpec, GenericResource, GenericRuntimeSpec, HealthConfig,
        Mount, NamedGenericResource, NetworkAttachmentConfig, NetworkSpec, Placement, PortConfig,
        ReplicatedJob, Resources, RestartPolicy, SecretReference, ServiceSpec,
        endpoint_spec::ResolutionMode, generic_resource, port_config::PublishMode,
        secret_reference, service_spec::Mode, task_spec::Runtime,
    },
};

use super::{NOW, Row, View, check_rows, named, row, spec, write};
use crate::control::{
    logic::service::{self, UpdateKind},
    validate::ValidService,
};

/// A request about a service, and the state of the cluster.
struct Asked {
    spec: ServiceSpec,
    has_ingress: bool,
    id: &'static str,
    direction: UpdateKind,
}

/// A valid request. It reserves a named generic resource, which no check rejects.
fn right() -> Asked {
    let kind = NamedGenericResource { kind: "gpu".to_owned(), value: "one".to_owned() };
    let resource = Some(generic_resource::Resource::NamedResourceSpec(kind));
    let mut asked =
        Asked { spec: spec(|_| {}), has_ingress: true, id: "s1", direction: UpdateKind::Update };
    reservations(&mut asked).generic = vec![GenericResource { resource }];
    asked
}

fn task(asked: &mut Asked) -> &mut wire::TaskSpec {
    asked.spec.task.get_or_insert_default()
}

fn container(asked: &mut Asked) -> &mut wire::ContainerSpec {
    match &mut task(asked).runtime {
        Some(Runtime::Container(container)) => container,
        Some(Runtime::Attachment(_) | Runtime::Generic(_)) | None => panic!("no container"),
    }
}

fn limits(asked: &mut Asked) -> &mut Resources {
    task(asked).resources.get_or_insert_default().limits.get_or_insert_default()
}

fn reservations(asked: &mut Asked) -> &mut Resources {
    task(asked).resources.get_or_insert_default().reservations.get_or_insert_default()
}

fn restart(asked: &mut Asked) -> &mut RestartPolicy {
    task(asked).restart.get_or_insert_default()
}

#[expect(clippy::unnecessary_wraps, reason = "the fields of messages are optional")]
fn negative() -> Option<Duration> {
    Some(Duration { seconds: -1, nanos: 0 })
}

fn port(number: u32, mode: PublishMode) -> PortConfig {
    PortConfig { published_port: number, publish_mode: mode.into(), ..PortConfig::default() }
}

fn publish(asked: &mut Asked, mode: ResolutionMode, ports: &[PortConfig]) {
    asked.spec.endpoint = Some(EndpointSpec { mode: mode.into(), ports: ports.to_vec() });
}

fn secret(id: &str, name: &str, file: Option<&str>) -> SecretReference {
    let target = file.map(|name| {
        let file = wire::FileTarget { name: name.to_owned(), ..Default::default() };
        secret_reference::Target::File(file)
    });
    SecretReference { secret_id: id.to_owned(), secret_name: name.to_owned(), target }
}

fn attach(asked: &mut Asked, target: &str) {
    let target = target.to_owned();
    task(asked).networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
}

/// The checks of new and updated services that do not need the store.
const ALONE: [Row<Asked>; 29] = [
    row("name", "name", |asked| asked.spec.annotations = None, "IA: meta: name must be provided"),
    row(
        "nano_cpus of limits",
        "limits.cpus",
        |asked| limits(asked).nano_cpus = 1,
        "IA: invalid cpu value 1e-09: Must be at least 0.001",
    ),
    row(
        "memory_bytes of limits",
        "limits.memory",
        |asked| limits(asked).memory_bytes = 1,
        "IA: invalid memory value 1: Must be at least 4MiB",
    ),
    row(
        "nano_cpus of reservations",
        "reservations.cpus",
        |asked| reservations(asked).nano_cpus = -5,
        "IA: invalid cpu value -5e-09: Must be at least 0.001",
    ),
    row(
        "memory_bytes of reservations",
        "reservations.memory",
        |asked| reservations(asked).memory_bytes = 2,
        "IA: invalid memory value 2: Must be at least 4MiB",
    ),
    row(
        "restart.delay",
        "restart.delay",
        |asked| restart(asked).delay = negative(),
        "IA: TaskSpec: restart-delay cannot be negative",
    ),
    row(
        "restart.window",
        "restart.window",
        |asked| restart(asked).window = negative(),
        "IA: TaskSpec: restart-window cannot be negative",
    ),
    row(
        "constraints",
        "placement",
        |asked| {
            let constraints = vec!["node.id".to_owned()];
            task(asked).placement = Some(Placement { constraints, ..Placement::default() });
        },
        "UK: constraint expected one operator from ==, !=",
    ),
    row(
        "secret references",
        "runtime.container.secrets",
        |asked| container(asked).secrets = vec![secret("", "", None)],
        "IA: malformed secret reference",
    ),
    row(
        "config references",
        "runtime.container.configs",
        |asked| container(asked).configs = vec![ConfigReference::default()],
        "IA: malformed config reference",
    ),
    row("runtime", "runtime", |asked| task(asked).runtime = None, "IA: TaskSpec: missing runtime"),
    row(
        "attachment",
        "runtime",
        |asked| task(asked).runtime = Some(Runtime::Attachment(Default::default())),
        "UI: RuntimeSpec: unimplemented runtime in service spec",
    ),
    row(
        "generic runtime",
        "runtime",
        |asked| task(asked).runtime = Some(Runtime::Generic(GenericRuntimeSpec::default())),
        "IA: Generic runtime: Invalid name \"\"",
    ),
    row(
        "templates",
        "runtime.container.env",
        |asked| container(asked).env = vec!["A={{".to_owned()],
        "IA: expanding env failed: expanding env \"A={{\": template: expansion:1: unclosed action",
    ),
    row(
        "image",
        "runtime.container.image",
        |asked| container(asked).image.clear(),
        "IA: ContainerSpec: image reference must be provided",
    ),
    row(
        "mount targets",
        "runtime.container.mounts",
        |asked| container(asked).mounts = vec![Mount::default(), Mount::default()],
        "IA: ContainerSpec: duplicate mount point: ",
    ),
    row(
        "health check, duration",
        "runtime.container.healthcheck.interval",
        |asked| {
            let interval = Some(Duration { seconds: 0, nanos: 1 });
            container(asked).healthcheck.get_or_insert_default().interval = interval;
        },
        "IA: ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
    ),
    row(
        "health check, retries",
        "runtime.container.healthcheck.retries",
        |asked| {
            let health: &mut HealthConfig = container(asked).healthcheck.get_or_insert_default();
            health.retries = -1;
        },
        "IA: ContainerSpec: Retries in HealthConfig cannot be negative",
    ),
    row("mode", "mode", |asked| asked.spec.mode = None, "IA: Unrecognized service mode"),
    row(
        "counts",
        "mode",
        |asked| {
            let total_completions = u64::MAX;
            let job = ReplicatedJob { total_completions, ..ReplicatedJob::default() };
            asked.spec.mode = Some(Mode::ReplicatedJob(job));
        },
        "IA: Total completed jobs must not be negative",
    ),
    row(
        "completions",
        "mode",
        |asked| {
            let job = ReplicatedJob { total_completions: 1_000_001, max_concurrent: 1 };
            asked.spec.mode = Some(Mode::ReplicatedJob(job));
        },
        "IA: 1000001 completions are too many: a job can have at most 1000000",
    ),
    row(
        "jobs without update config",
        "mode",
        |asked| {
            asked.spec.mode = Some(Mode::GlobalJob(Default::default()));
            asked.spec.update.get_or_insert_default();
        },
        "IA: Jobs may not have an update config",
    ),
    row(
        "update.delay",
        "update.delay",
        |asked| asked.spec.update.get_or_insert_default().delay = negative(),
        "IA: TaskSpec: update-delay cannot be negative",
    ),
    row(
        "update.monitor",
        "update.monitor",
        |asked| asked.spec.update.get_or_insert_default().monitor = negative(),
        "IA: TaskSpec: update-monitor cannot be negative",
    ),
    row(
        "update.max_failure_ratio",
        "update.ratio",
        |asked| asked.spec.update.get_or_insert_default().max_failure_ratio = 2.0,
        "IA: TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
    ),
    row(
        "update.progress_deadline",
        "update.deadline",
        |asked| asked.spec.update.get_or_insert_default().progress_deadline = negative(),
        "IA: TaskSpec: update-progress-deadline cannot be negative",
    ),
    row(
        "rollback.progress_deadline",
        "rollback",
        |asked| asked.spec.rollback.get_or_insert_default().progress_deadline = negative(),
        "IA: TaskSpec: rollback-progress-deadline cannot be negative",
    ),
    row(
        "ingress ports with DNSRR",
        "endpoint",
        |asked| publish(asked, ResolutionMode::Dnsrr, &[port(9, PublishMode::Ingress)]),
        "IA: EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
    ),
    row(
        "published ports",
        "endpoint",
        |asked| {
            let ports = [port(9, PublishMode::Ingress), port(9, PublishMode::Host)];
            publish(asked, ResolutionMode::Vip, &ports);
        },
        "IA: EndpointSpec: duplicate published ports provided",
    ),
];

const ATTACHED: Row<Asked> = row(
    "task networks",
    "networks",
    |asked| {
        asked.has_ingress = true;
        attach(asked, "n1");
    },
    "IA: Service cannot be explicitly attached to the ingress network \"ingress\"",
);

const PORTS: Row<Asked> = row(
    "ports of others",
    "endpoint",
    |asked| publish(asked, ResolutionMode::Vip, &[port(80, PublishMode::Ingress)]),
    "IA: port '80' is already in use by service 'taken' (s0) as a host-published port",
);

const REFERENCES: Row<Asked> = row(
    "secrets and configs",
    "runtime.container.secrets",
    |asked| container(asked).secrets = vec![secret("x1", "n", Some("f"))],
    "IA: secret not found: n",
);

/// A cluster with two services, the first of which publishes a port, and optionally an ingress network.
fn cluster(has_ingress: bool) -> View {
    let annotations = Some(named("ingress"));
    let network = NetworkSpec { annotations, ingress: true, ..NetworkSpec::default() };
    let network = wire::Network { id: "n1".into(), spec: Some(network), ..Default::default() };
    let service = |id: &str, name: &str, ports: &[PortConfig]| {
        let mut asked = right();
        asked.spec.annotations = Some(named(name));
        publish(&mut asked, ResolutionMode::Vip, ports);
        let service = wire::Service { id: id.into(), spec: Some(asked.spec), ..Default::default() };
        Service::from(service)
    };
    let create = |transaction: &mut Transaction| {
        if has_ingress {
            transaction.create(Network::from(network))?;
        }
        transaction.create(service("s0", "taken", &[port(80, PublishMode::Host)]))?;
        transaction.create(service("s1", "stored", &[]))
    };
    write(&View::default(), create).unwrap()
}

#[test]
fn a_new_service_is_checked_row_by_row() {
    let mut rows = Vec::from(ALONE);
    rows.extend([
        ATTACHED,
        PORTS,
        row(
            "ingress network",
            "endpoint",
            |asked| {
                asked.has_ingress = false;
                publish(asked, ResolutionMode::Vip, &[port(0, PublishMode::Ingress)]);
            },
            "FP: service needs ingress network, but no ingress network is present",
        ),
        REFERENCES,
        row(
            "name",
            "name",
            |asked| asked.spec.annotations = Some(named("Taken")),
            "AE: name conflicts with an existing object: service Taken already exists",
        ),
    ]);
    check_rows(right, &rows, |asked| {
        let valid = ValidService::try_from(Some(asked.spec))?;
        write(&cluster(asked.has_ingress), |transaction| {
            service::create(transaction, "s9".into(), &valid, NOW)
        })
    });
}

#[test]
fn an_update_is_checked_row_by_row() {
    #[expect(deprecated, reason = "the field of old clients")]
    let networks: fn(&mut Asked) =
        |asked| asked.spec.networks = vec![NetworkAttachmentConfig::default()];
    let mut rows = Vec::from(ALONE);
    rows.extend([
        ATTACHED,
        row("not found", "id", |asked| asked.id = "s7", "NF: service s7 not found"),
        PORTS,
        row(
            "spec.networks",
            "networks.old",
            networks,
            "UI: networks must be migrated to TaskSpec before being changed",
        ),
        REFERENCES,
        row(
            "mode kind",
            "mode",
            |asked| asked.spec.mode = Some(Mode::Global(Default::default())),
            "UI: service mode change is not allowed",
        ),
        row(
            "name",
            "name",
            |asked| asked.spec.annotations = Some(named("other")),
            "UI: renaming services is not supported",
        ),
        row(
            "rollback",
            "direction",
            |asked| asked.direction = UpdateKind::Rollback,
            "FP: service s1 does not have a previous spec",
        ),
    ]);
    let right = || {
        let mut asked = right();
        asked.spec.annotations = Some(named("stored"));
        asked
    };
    check_rows(right, &rows, |asked| {
        let valid = ValidService::try_from(Some(asked.spec))?;
        let Asked { id, direction, .. } = asked;
        write(&cluster(asked.has_ingress), |transaction| {
            service::update(transaction, id, 1, &valid, direction, NOW)
        })
    });
}

#[test]
fn role_for_the_docker_api_must_be_known_and_have_a_container() {
    for (role, image, error) in [
        ("viewer", "redis", None),
        ("engine", "host", None),
        ("Viewer", "redis", Some("must be viewer, full or engine")),
        ("viewer", "host", Some("needs a container")),
    ] {
        let mut asked = right();
        container(&mut asked).image = image.to_owned();
        let labels = &mut asked.spec.annotations.get_or_insert_default().labels;
        labels.insert("swarm.docker-api".to_owned(), role.to_owned());
        let found = ValidService::try_from(Some(asked.spec)).err().map(|it| it.to_string());
        assert_eq!(found.is_some(), error.is_some(), "{role} {image}: {found:?}");
        assert!(found.unwrap_or_default().contains(error.unwrap_or_default()), "{role} {image}");
    }
}

#[test]
fn role_on_the_container_alone_is_refused() {
    let mut asked = right();
    container(&mut asked).labels.insert("swarm.docker-api".to_owned(), "viewer".to_owned());
    let refused = ValidService::try_from(Some(asked.spec)).err().unwrap();
    assert!(refused.to_string().contains("deploy.labels"));
}
