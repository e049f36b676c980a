//! What a deployer may and may not ask for.
//!
//! In `view()`, a deployer may change the service `web`. Only admins may change the service
//! `agent`, which mounts a device of its node.

use actors_state::store::{Transaction, View};
use proptest::prelude::*;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    facts::labels::PRE_START_LABEL,
    objects::{Network, Service, Task, Volume},
    rpc::{RPCS, find},
    swarm::{
        ExecInput, ExecStart, HookVolumes, PauseRequest, PlanRequest, StableSpec, StartRunRequest,
        exec_input::Input,
    },
    wire::{
        self, ContainerSpec, Driver, Mount, ServiceSpec, TaskSpec, mount, privileges,
        task_spec::Runtime,
    },
};

use crate::access::logic::deployer::{DeployerLimits, check};

type Change = fn(&mut TaskSpec, &mut ContainerSpec);

fn spec(change: Change) -> ServiceSpec {
    let (mut task, mut container) =
        (TaskSpec::default(), ContainerSpec { image: "nginx".into(), ..Default::default() });
    change(&mut task, &mut container);
    task.runtime.get_or_insert(Runtime::Container(container));
    ServiceSpec { task: Some(task), ..Default::default() }
}

#[expect(clippy::unnecessary_wraps, reason = "every field with a driver is optional")]
fn driver(name: &str, options: &[&str]) -> Option<Driver> {
    Some(Driver {
        name: name.into(),
        options: options.iter().map(|it| ((*it).into(), "x".into())).collect(),
    })
}

fn volume(source: &str, driver_config: Option<Driver>) -> Vec<Mount> {
    let volume_options = Some(mount::VolumeOptions { driver_config, ..Default::default() });
    vec![Mount {
        r#type: mount::Type::Volume.into(),
        source: source.into(),
        volume_options,
        ..Default::default()
    }]
}

fn attached(target: &str) -> Vec<wire::NetworkAttachmentConfig> {
    vec![wire::NetworkAttachmentConfig { target: target.into(), ..Default::default() }]
}

/// `web` is a deployer's. `agent` binds a volume to the root. `former` did so before, and `pending` and `updating`
/// would after an automatic rollback.
fn view() -> View {
    let mut tx = Transaction::begin(&View::default());
    let annotations =
        |name: &str| Some(wire::Annotations { name: name.into(), ..Default::default() });
    for name in ["host", "overlay", "macvlan"] {
        let spec = wire::NetworkSpec {
            annotations: annotations(name),
            driver_config: driver(name, &[]),
            ..Default::default()
        };
        tx.create(Network::from(wire::Network {
            id: name.into(),
            spec: Some(spec),
            ..Default::default()
        }))
        .unwrap();
    }
    let (plain, bound) = (
        spec(|_, _| {}),
        spec(|_, it| it.mounts = volume("root-{{.Node.ID}}", driver("local", &["device"]))),
    );
    for (id, spec, previous_spec, stable) in [
        ("web", &plain, None, None),
        ("agent", &bound, None, None),
        ("former", &plain, Some(bound.clone()), None),
        ("updating", &plain, Some(bound.clone()), Some(StableSpec::default().into())),
        (
            "moved",
            &spec(|_, it| it.mounts = volume("own", None)),
            Some(spec(|task, it| {
                (task.networks, it.mounts) = (attached("removed"), volume("own", None))
            })),
            None,
        ),
        ("grouped", &spec(|_, it| it.mounts = volume("group:g", None)), None, None),
        (
            "pending",
            &plain,
            None,
            Some(StableSpec { workload: None, spec: Some(bound.clone()), version: 1 }.into()),
        ),
    ] {
        let spec = Some(ServiceSpec { annotations: annotations(id), ..spec.clone() });
        tx.create(Service::from(wire::Service {
            id: id.into(),
            spec,
            previous_spec,
            stable,
            ..Default::default()
        }))
        .unwrap();
    }
    let member = wire::VolumeSpec {
        annotations: annotations("member"),
        group: "g".into(),
        ..Default::default()
    };
    let member = wire::Volume { id: "v".into(), spec: Some(member), ..Default::default() };
    tx.create(Volume::from(member)).unwrap();
    for (id, service, spec) in
        [("web.1", "web", &plain), ("agent.1", "agent", &bound), ("former.old", "former", &bound)]
    {
        let task = wire::Task {
            id: id.into(),
            service_id: service.into(),
            spec: spec.task.clone(),
            ..Default::default()
        };
        tx.create(Task::from(task)).unwrap();
    }
    tx.seal(7, Timestamp::default()).view
}

/// Checks a request. An empty `expected` means that it is allowed.
#[track_caller]
fn assert_verdict(method: &str, request: impl Message, expected: &str) {
    let rpc = RPCS.iter().find(|rpc| rpc.path.ends_with(method)).expect("a method");
    let found =
        check("ci", rpc, &request.encode_to_vec(), &view()).err().map(|error| error.to_string());
    assert!(
        found
            .as_ref()
            .map_or(expected.is_empty(), |it| !expected.is_empty() && it.contains(expected)),
        "{expected}: {found:?}"
    );
}

/// Changes of a spec, each with a part of its error.
const SPECS: &[(Change, &str)] = &[
    (|task, it| (task.networks, it.mounts) = (attached("overlay"), volume("data", None)), ""),
    (
        |task, it| {
            (task.log_driver, it.capability_drop) =
                (driver("local", &["max-size"]), vec!["ALL".into()])
        },
        "",
    ),
    (|_, it| it.privileges.get_or_insert_default().no_new_privileges = true, ""),
    (|_, container| container.options = vec!["shm-size=1".into()], ""),
    (|_, container| container.options = vec!["device=/dev/fuse".into()], "use device"),
    (|_, container| container.options = vec!["gpus=1".into()], "use gpus"),
    (|_, container| container.options = vec!["privileged=true".into()], "use privileged"),
    (|_, container| container.options = vec!["runtime=a".into()], "use runtime"),
    (|_, container| container.options = vec!["pid=host".into()], "use pid"),
    (|_, container| container.options = vec!["ipc=host".into()], "use ipc"),
    (|_, container| container.options = vec!["cgroup-parent=a".into()], "use cgroup-parent"),
    // A volume that the image of the service `agent` declares.
    (
        |_, container| container.mounts = volume("agent.1.agent_data", None),
        "only admins may change",
    ),
    (|_, it| it.image = "host".into(), "host processes"),
    (|_, it| it.image = String::new(), "host processes"),
    (
        |_, it| {
            it.mounts = vec![Mount { source: "/var/run/docker.sock".into(), ..Default::default() }]
        },
        "bind mounts",
    ),
    (|_, it| it.mounts = vec![Mount { r#type: 99, ..Default::default() }], "bind mounts"),
    (|_, it| it.mounts = volume("data", driver("", &["device"])), "volume drivers"),
    (|_, it| it.mounts = volume("data", driver("nfs", &[])), "volume drivers"),
    (|_, it| it.mounts = volume("../etc", None), "a path"),
    (|_, it| it.mounts = volume("{{.Service.Name}}", None), "a template"),
    (|_, it| it.mounts = volume("root-n1", None), "only admins may change"),
    (|_, it| it.mounts = volume("member", None), "only admins may change"),
    (|task, _| task.networks = attached("host"), "the host network"),
    (|task, _| task.networks = attached("macvlan"), "the host network"),
    (|_, it| it.capability_add = vec!["CAP_SYS_ADMIN".into()], "added capabilities"),
    (
        |_, it| {
            it.privileges.get_or_insert_default().seccomp =
                Some(privileges::SeccompOpts { mode: 1, ..Default::default() })
        },
        "security options",
    ),
    (
        |_, it| {
            it.privileges.get_or_insert_default().apparmor =
                Some(privileges::AppArmorOpts { mode: 1 })
        },
        "security options",
    ),
    (
        |_, it| {
            it.privileges.get_or_insert_default().selinux_context.get_or_insert_default().disable =
                true
        },
        "security options",
    ),
    (|_, it| it.sysctls = [("kernel.x".into(), "1".into())].into(), "sysctls"),
    (|_, it| it.oom_score_adj = -1000, "OOM score"),
    (|_, it| it.labels = [("swarm.executor".into(), "x".into())].into(), "container labels"),
    (|task, _| task.log_driver = driver("syslog", &[]), "log driver"),
    (|task, _| task.runtime = Some(Runtime::Generic(Default::default())), "a runtime other"),
];

#[test]
fn unknown_network_can_be_planned_but_not_used() {
    let spec = Some(spec(|task, _| task.networks = attached("container:other")));
    assert_verdict("/Plan", PlanRequest { spec: spec.clone(), ..Default::default() }, "");
    assert_verdict("/CreateService", wire::CreateServiceRequest { spec }, "the host network");
}

#[test]
fn spec_has_only_listed_fields() {
    for (change, expected) in SPECS {
        let spec = Some(spec(*change));
        assert_verdict(
            "/CreateService",
            wire::CreateServiceRequest { spec: spec.clone() },
            expected,
        );
        let service_version = Some(wire::Version { index: 7 });
        let update = wire::UpdateServiceRequest {
            service_id: "web".into(),
            service_version,
            spec,
            rollback: 0,
        };
        assert_verdict(
            "/Plan",
            PlanRequest { spec: update.spec.clone(), ..Default::default() },
            expected,
        );
        assert_verdict("/UpdateService", update, expected);
    }
}

#[test]
fn services_with_access_to_their_nodes_cannot_be_changed_or_entered() {
    for (id, index, rollback, expected) in [
        ("agent", 7, 0, "service agent, which has volume drivers"),
        ("pending", 7, 0, "service pending until an update"),
        ("updating", 7, 0, "service updating until an update"),
        ("former", 7, 0, ""),
        ("moved", 7, 0, ""),
        ("former", 7, 1, "cannot use volume drivers"),
        ("web", 8, 0, "out of sequence"),
    ] {
        let (service_version, spec) = (Some(wire::Version { index }), Some(spec(|_, _| {})));
        assert_verdict(
            "/UpdateService",
            wire::UpdateServiceRequest { service_id: id.into(), service_version, spec, rollback },
            expected,
        );
    }
    // The ID is the first field of all these requests.
    for method in ["/RemoveService", "/Pause", "/Resume", "/Rebalance"] {
        for (id, expected) in [("web", ""), ("agent", "service agent"), ("", "not found")] {
            assert_verdict(method, PauseRequest { service_id: id.into() }, expected);
        }
    }
    for (id, expected) in
        [("web.1", ""), ("agent.1", "service agent"), ("former.old", "task former.old")]
    {
        let input = Some(Input::Start(ExecStart { task_id: id.into(), ..Default::default() }));
        assert_verdict("Exec/Run", ExecInput { input }, expected);
        assert_verdict("/RemoveTask", wire::RemoveTaskRequest { task_id: id.into() }, expected);
    }
}

#[test]
fn only_plain_overlays_and_secrets_can_be_created() {
    for (driver_config, ingress, expected) in [
        (driver("overlay", &["encrypted"]), false, ""),
        (None, true, "ingress"),
        (driver("macvlan", &[]), false, "other than overlays"),
        (driver("overlay", &["parent"]), false, "options"),
    ] {
        let spec = Some(wire::NetworkSpec { driver_config, ingress, ..Default::default() });
        assert_verdict("/CreateNetwork", wire::CreateNetworkRequest { spec }, expected);
    }
    for (id, expected) in [("overlay", ""), ("macvlan", "no overlay")] {
        assert_verdict(
            "/RemoveNetwork",
            wire::RemoveNetworkRequest { network_id: id.into(), name: "overlay".into() },
            expected,
        );
    }
    let spec = Some(wire::SecretSpec { driver: driver("vault", &[]), ..Default::default() });
    assert_verdict("/CreateSecret", wire::CreateSecretRequest { spec }, "secret driver");
    assert_verdict("/UpdateNode", (), "make this call");
}

proptest! {
    #[test]
    fn no_message_panics(mut noise in any::<Vec<u8>>(), at in any::<prop::sample::Index>(), rpc in prop::sample::select(RPCS)) {
        let (view, create) = (view(), find("/docker.swarmkit.v1.Control/CreateService").unwrap());
        check("ci", &rpc, &noise, &view).ok();
        let spec = Some(spec(|task, it| (task.networks, it.mounts) = (attached("overlay"), volume("data", None))));
        let mut message = wire::CreateServiceRequest { spec }.encode_to_vec();
        let at = at.index(message.len());
        message[at] = noise.pop().unwrap_or_default();
        check("ci", create, &message, &view).ok();
    }
}

/// Returns a plain spec that a deployer may use, with one service label added.
fn spec_with_label(key: &str, value: &str) -> ServiceSpec {
    let mut spec = spec(|_, _| {});
    spec.annotations.get_or_insert_default().labels.insert(key.into(), value.into());
    spec
}

/// Whether a deployer may send a request to the method whose path ends with `method`.
pub(super) fn is_allowed(method: &str, request: &impl Message, view: &View) -> bool {
    let rpc = RPCS.iter().find(|rpc| rpc.path.ends_with(method)).expect("a method");
    check("ci", rpc, &request.encode_to_vec(), view).is_ok()
}

/// The leader turns this label into the container's field `options`, in which a deployer may set `shm-size`
/// but not `privileged`. The request must be refused with an error that names `privileged`.
#[test]
fn label_gives_no_option_that_the_field_would_not() {
    let spec = spec_with_label("swarm.container-options", "shm-size=1;privileged=true");
    assert_verdict("/CreateService", wire::CreateServiceRequest { spec: Some(spec) }, "privileged");
}

/// Returns a view in which `agent`, a service of admins, serves the hosts `a.b` and `*.c`, the
/// second with the certificate in the secret `key`.
fn view_with_routes_of_admin() -> View {
    let mut tx = Transaction::begin(&view());
    let mut agent = Service::clone(tx.service(&"agent".into()).unwrap());
    let routes = protocol::http::read_routes("a.b/x;host=*.c,tls=secret:key").unwrap();
    std::sync::Arc::make_mut(&mut agent.spec).http = routes;

    tx.update(agent).unwrap();
    View::clone(&tx)
}

/// The leader turns the label `swarm.http` into the field `http`, so a route in either could take requests
/// from an admin's service.
#[test]
fn hosts_of_admins_are_protected_in_the_field_and_in_the_label() {
    let view = view_with_routes_of_admin();
    // The admin's service has the hosts `a.b` and `*.c`. Only `c.b` overlaps neither.
    for (route, is_free) in [("a.b/y", false), ("*.b", false), ("a.c", false), ("c.b", true)] {
        let in_field = ServiceSpec { http: vec![route.parse().unwrap()], ..spec(|_, _| {}) };
        let in_label = spec_with_label("swarm.http", route);

        for spec in [in_field, in_label] {
            let request = wire::CreateServiceRequest { spec: Some(spec) };
            assert_eq!(is_allowed("/CreateService", &request, &view), is_free, "{route}");
        }
    }
}

#[test]
fn deployer_cannot_add_a_version_to_the_certificate_of_an_admin() {
    let view = view_with_routes_of_admin();
    let may_create = |name: &str| {
        let mut request = wire::CreateSecretRequest::default();
        request.spec.get_or_insert_default().annotations.get_or_insert_default().name = name.into();
        is_allowed("/CreateSecret", &request, &view)
    };

    // The admin's certificate is in the secret `key`, whose versions are named `key.SUFFIX`.
    assert!(!may_create("key.2"));
    assert!(may_create("keys"));
}

/// Returns the request for a run of the stored version of a service.
fn run_of(service_id: &str) -> StartRunRequest {
    let service_version = view().service(&service_id.into()).unwrap().meta.version;
    StartRunRequest { service_id: service_id.into(), service_version, ..Default::default() }
}

#[test]
fn deployer_can_run_its_service_with_another_image() {
    let request = StartRunRequest { image: "other".into(), ..run_of("web") };
    assert!(is_allowed("/StartRun", &request, &view()));
}

#[test]
fn deployer_cannot_run_its_service_as_a_host_process() {
    // The image `host` runs the command directly on the node, outside any container.
    let request = StartRunRequest { image: "host".into(), ..run_of("web") };
    assert!(!is_allowed("/StartRun", &request, &view()));
}

#[test]
fn deployer_cannot_run_a_service_of_admins() {
    assert!(!is_allowed("/StartRun", &run_of("agent"), &view()));
}

#[test]
fn deployer_cannot_share_the_image_volumes_of_an_admin_with_a_hook() {
    let may_create_hook_of = |service: &str| {
        let mut hook = spec(|_, _| {});
        hook.annotations
            .get_or_insert_default()
            .labels
            .insert(PRE_START_LABEL.into(), service.into());
        hook.compose.get_or_insert_default().hook_volumes = Some(HookVolumes::default());

        is_allowed("/CreateService", &wire::CreateServiceRequest { spec: Some(hook) }, &view())
    };

    assert!(may_create_hook_of("web"));
    assert!(!may_create_hook_of("agent"));
}

#[test]
fn deployer_cannot_hide_the_owner_of_a_hook_behind_a_fact() {
    let mut hook = spec(|_, _| {});
    hook.edit_facts(|facts| {
        facts.hook_owner = "web".into();
        facts.hook_volumes = Some(HookVolumes::default());
    });
    hook.annotations.get_or_insert_default().labels.insert(PRE_START_LABEL.into(), "agent".into());

    let request = wire::CreateServiceRequest { spec: Some(hook) };
    assert!(!is_allowed("/CreateService", &request, &view()));
}

/// An admin could write that version between the check and the run, so an unchecked spec would run.
#[test]
fn deployer_cannot_run_a_future_version_of_its_service() {
    let mut request = run_of("web");
    request.service_version += 1;
    assert!(!is_allowed("/StartRun", &request, &view()));
}

#[test]
fn lockout_by_a_previous_spec_names_the_option_and_the_way_out() {
    let mut current = spec(|_, container| container.mounts = volume("data", None));
    current.annotations.get_or_insert_default().name = "db".into();
    let mut previous = current.clone();
    previous.container_mut().unwrap().options = vec!["privileged=true".into()];
    let service = wire::Service {
        id: "id".into(),
        spec: Some(current.clone()),
        previous_spec: Some(previous),
        ..Default::default()
    };
    let mut tx = Transaction::begin(&View::default());
    tx.create(Service::from(service)).unwrap();

    let error = DeployerLimits::new(&tx).check_planned("id", current).unwrap_err().to_string();

    assert!(error.contains("a rollback of service db would restore privileged"), "{error}");
    assert!(error.contains("swarmctl service update db --force"), "{error}");
}
