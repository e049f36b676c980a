//! Tests of the flags of services, of their warnings, and of the service page.

use std::{collections::BTreeMap, time::Duration};

use clap::Parser;
use protocol::wire::{
    ContainerSpec, Service, ServiceSpec, Task, TaskState, TaskStatus,
    restart_policy::RestartCondition, service_spec::Mode, task_spec::Runtime,
};
use tonic::{Code, Status};

use super::{
    Command,
    flags::{ServiceChanges, UpdateService},
    page::page,
    warnings::warnings,
    without_lost,
};
use crate::text::Page;

#[derive(Parser)]
struct Typed {
    #[command(subcommand)]
    command: Command,
}

fn typed(words: &str) -> Command {
    let words = std::iter::once("service").chain(words.split_whitespace());
    Typed::try_parse_from(words).unwrap().command
}

pub(super) fn created(flags: &str) -> Result<ServiceSpec, String> {
    create(&format!("--name a --image host {flags}"))
}

fn create(flags: &str) -> Result<ServiceSpec, String> {
    let Command::Create(create) = typed(&format!("create {flags}")) else {
        panic!("a service is created");
    };
    create.spec().map(|(spec, ..)| spec).map_err(|error| error.to_string())
}

pub(super) fn update(flags: &str) -> UpdateService {
    let Command::Update(update) = typed(&format!("update web {flags}")) else {
        panic!("a service is updated");
    };
    update
}

fn changes(flags: &str) -> ServiceChanges {
    update(flags).changes().unwrap().1
}

fn container(spec: &ServiceSpec) -> &ContainerSpec {
    match spec.task.as_ref().unwrap().runtime.as_ref().unwrap() {
        Runtime::Container(container) => container,
        Runtime::Attachment(_) | Runtime::Generic(_) => panic!("no container"),
    }
}

#[test]
fn a_new_service_has_one_replica_and_restarts_always() {
    let spec = created("--command sleep --args 100000").unwrap();
    assert!(matches!(&spec.mode, Some(Mode::Replicated(mode)) if mode.replicas == 1));
    assert_eq!(container(&spec).command, ["sleep"]);
    assert_eq!(container(&spec).args, ["100000"]);
    let restart = spec.task.unwrap().restart.unwrap();
    assert_eq!(restart.condition(), RestartCondition::Any);
}

#[test]
fn create_needs_a_name_and_an_image() {
    for flags in ["", "--name a", "--image nginx", "--image nginx sh"] {
        assert_eq!(create(flags).unwrap_err(), "--name and --image are mandatory", "{flags}");
    }
}

#[test]
fn image_and_arguments_can_follow_the_flags() {
    let spec = create("--name a --replicas 2 nginx sh --user b -- c").unwrap();
    assert_eq!(container(&spec).image, "nginx");
    assert_eq!(container(&spec).args, ["sh", "--user", "b", "--", "c"], "no flags follow it");
    assert_eq!(container(&spec).user, "");
    let spec = create("--name a --args b nginx").unwrap();
    assert_eq!(container(&spec).args, ["b"]);
    let spec = create("--label a=b nginx").unwrap();
    assert!(spec.annotations.unwrap().name.contains('_'), "it has a random name");
    let refused = create("--name a --image b c").unwrap_err();
    assert_eq!(refused, "create command takes no arguments");
    let refused = create("--name a --args b nginx c").unwrap_err();
    assert_eq!(refused, "--args cannot be used with arguments after the image");
    let words = ["service", "create", "--name", "a", "--bogus", "nginx"];
    Typed::try_parse_from(words).err().unwrap();
}

#[test]
fn invalid_values_are_refused_with_a_reason() {
    let refuse = |flags, why: &str| assert_eq!(created(flags).unwrap_err(), why);
    refuse("--mode global --replicas 2", "--replicas can only be specified in --mode replicated");
    refuse("--restart-condition often", "invalid restart condition: often");
    refuse(
        "--restart-delay 10",
        "time: invalid duration \"10\": use a number and a unit (ns, us, ms, s, m, h or d)",
    );
    refuse("--memory-limit 0.5", "invalid memory value 0.5: Must be at least 4MiB, as in 64m");
    refuse("--constraint x", "constraint expected one operator from ==, !=");
    refuse("--update-delay -5s", "TaskSpec: update-delay cannot be negative");
    refuse("--update-order never", "--update-order value must be stop-first or start-first");
    refuse(
        "--update-on-failure x",
        "--update-failure-action or --update-on-failure value must be pause, continue or rollback",
    );
    refuse(
        "--rollback-on-failure rollback",
        "--rollback-failure-action or --rollback-on-failure value must be pause or continue",
    );
    refuse("--memory-limit abc", "invalid size: 'abc'");
    refuse("--cpu-limit 1/3", "CPU value cannot have more than 9 decimal places: 1/3");
    refuse("--label x", "malformed label: x");
    refuse("--bind /a", "bind format \"/a\" not supported");
    refuse("--volume /a:/b", "volume format \"/a:/b\" not supported");
    refuse("--npipe x", "npipe format \"x\" not supported");
    refuse("--tmpfs a", "invalid mount spec: a");
    refuse("--ulimit nofile", "invalid ulimit argument: nofile");
    refuse("--generic-resources gpu=a", "invalid argument for resource gpu");
    refuse("--secret :x", "invalid secret name provided");
    refuse("--secret x:", "invalid presentation name provided");
    refuse("--ports http", "insufficient parameters in port configuration");
}

#[test]
fn an_update_changes_only_what_is_given() {
    let before = created("--log-driver json-file --log-opt max-size=1m --env A=1").unwrap();
    let (service, changes, _) = update("--replicas 6").changes().unwrap();
    let mut after = before.clone();
    changes.apply(&mut after).unwrap();
    assert_eq!(service, "web");
    assert!(matches!(&after.mode, Some(Mode::Replicated(mode)) if mode.replicas == 6));
    assert_eq!(after.task, before.task);
}

#[test]
fn force_replaces_tasks_that_did_not_change() {
    let mut spec = created("").unwrap();
    changes("--force").apply(&mut spec).unwrap();
    assert_eq!(spec.task.unwrap().force_update, 1);
}

#[test]
fn the_page_says_why_a_service_has_no_ports() {
    let mut service = Service::default();
    assert!(!page(&service, "", &Page::default()).contains("Allocation"));
    service.allocation_error = "ingress network is missing".to_owned();
    let page = page(&service, "0/1", &Page::default());
    let line = page.lines().find(|line| line.starts_with("Allocation Error")).unwrap();
    assert!(line.ends_with(": ingress network is missing"), "{line}");
}

#[test]
fn the_page_shows_a_strategy_that_is_set() {
    let shown = |flags: &str| {
        let spec = Some(created(flags).unwrap());
        let page = page(&Service { spec, ..Service::default() }, "", &Page::default());
        page.lines().find(|line| line.starts_with("  Strategy")).map(str::to_owned)
    };
    assert_eq!(shown("--strategy default --constraint node.id==a"), None);
    let line = shown("--strategy binpack").unwrap();
    assert!(line.ends_with(": binpack"), "{line}");
}

pub(super) fn updated(before: &ServiceSpec, flags: &str) -> ServiceSpec {
    let mut spec = before.clone();
    changes(flags).apply(&mut spec).unwrap();
    spec
}

#[test]
fn mounts_are_added_and_other_lists_replaced() {
    let before = created("--bind /a:/b --env A=1,B=2 --ulimit nofile=5").unwrap();
    let after = updated(&before, "--volume /c --env B=3,A=4 --ulimit core=0:9,cpu=-1");
    let targets: Vec<_> = container(&after).mounts.iter().map(|mount| &*mount.target).collect();
    assert_eq!(targets, ["/b", "/c"]);
    assert_eq!(container(&after).env, ["B=3", "A=4"]);
    let names: Vec<_> = container(&after).ulimits.iter().map(|limit| &*limit.name).collect();
    assert_eq!(names, ["core", "cpu"]);
}

#[test]
fn empty_argument_is_kept_and_no_args_removes_all() {
    let words = ["service", "update", "web", "--args", "a", "--args", ""];
    let Command::Update(update) = Typed::try_parse_from(words).unwrap().command else {
        panic!("a service is updated");
    };
    let mut spec = created("").unwrap();
    update.changes().unwrap().1.apply(&mut spec).unwrap();
    assert_eq!(container(&spec).args, ["a", ""]);
    assert_eq!(container(&updated(&spec, "--no-args")).args, [""; 0]);
    Typed::try_parse_from(["service", "update", "web", "--args", "a", "--no-args"]).err().unwrap();
}

#[test]
fn flags_without_effect_and_endless_restarts_cause_warnings() {
    let warned = |flags: &str| {
        let before = created("").unwrap();
        let changes = changes(flags);
        let mut after = before.clone();
        changes.apply(&mut after).unwrap();
        warnings(&changes, &before, &after)
    };
    assert_eq!(
        warned("--update-delay 5s --rollback-order start-first --hostname a"),
        ["all tasks are replaced at once: to wait between them, --update-delay needs \
          --update-parallelism"]
    );
    assert_eq!(warned("--update-delay 5s --update-parallelism 2"), [""; 0]);
    let flags = "--init --open-stdin --oom-score-adj 5 --log-driver x --container-label-add a=b";
    assert_eq!(
        warned(flags),
        ["no effect on plain processes: --container-label-add, --init, --log-driver, \
          --oom-score-adj, --open-stdin"]
    );
    assert_eq!(warned(&format!("{flags} --image redis")), [""; 0], "containers obey them");
    assert_eq!(warned("--memory-limit 64m --memory-swap 32m"), [""; 0], "processes obey them");
    let flags = "--mount target=/a --read-only --dns 10.0.0.1 --cap-drop ALL --tty=false";
    assert_eq!(
        warned(flags),
        ["no task will run, plain processes cannot have: mounts other than named volumes, \
          a read-only file system, capabilities of their own, a resolver of their own"]
    );
    assert_eq!(warned(&format!("{flags} --image redis")), [""; 0], "containers have them");
    let attempts = "--restart-max-attempts 3 --restart-delay 5s --restart-window";
    assert_eq!(
        warned(&format!("{attempts} 15s")),
        ["restarts never stop: --restart-max-attempts 3 with a delay of 5s does not fit into a \
          restart window of 15s, use a window longer than 15s"]
    );
    assert_eq!(
        warned("--restart-max-attempts 1 --restart-window 5s").len(),
        1,
        "5s is the default"
    );
    let max = u64::MAX;
    assert_eq!(warned(&format!("--restart-max-attempts {max} --restart-window 1d")).len(), 1);
    for flags in [
        "--replicas 2",
        &format!("{attempts} 16s"),
        &format!("{attempts} 0s"),
        "--restart-window 1s",
        "--restart-condition none --restart-max-attempts 3 --restart-window 1s",
    ] {
        assert_eq!(warned(flags), [""; 0], "{flags}");
    }
}

#[test]
fn variable_without_a_value_gets_that_of_the_environment_or_causes_a_warning() {
    let before = created("-e PATH").unwrap();
    assert_eq!(container(&before).env, [format!("PATH={}", std::env::var("PATH").unwrap())]);
    let warned = |flags| warnings(&changes(flags), &before, &updated(&before, flags));
    assert_eq!(
        warned("--env-add SWARM_NEVER_SET"),
        [
            "the tasks do not get SWARM_NEVER_SET, which swarmctl's environment lacks: use NAME=VALUE"
        ]
    );
    assert_eq!(
        warned("--command a --entrypoint b"),
        ["--command has no effect together with --entrypoint"]
    );
}

#[test]
fn commas_separate_bind_mounts_and_their_options() {
    let long = "--mount type=bind,src=/a,dst=/b,readonly,bind-propagation=rslave \
                --mount type=bind,src=/c,dst=/d";

    assert_eq!(created("--bind /a:/b:ro,rslave,/c:/d:rw").unwrap(), created(long).unwrap());
}

#[test]
fn missing_credentials_cause_a_warning() {
    let spec = create("--name a --image a/b").unwrap();
    let warned = |flags: &str| warnings(&changes(flags), &spec, &spec);
    let expected = ["no credentials for a/b: `docker login` has stored none"];
    assert_eq!(warned("--with-registry-auth"), expected);
    assert_eq!(warned("--with-registry-auth=false"), [""; 0]);
    assert_eq!(warned("--env A=1"), [""; 0]);
}

#[test]
fn udp_ports_of_processes_in_ingress_mode_cause_a_warning() {
    let spec = create("--name a --image redis").unwrap();
    let warned = |flags: &str| {
        let (changes, mut after) = (changes(flags), spec.clone());
        changes.apply(&mut after).unwrap();
        warnings(&changes, &spec, &after)
    };
    assert_eq!(
        warned("--publish 53:53/udp --image host"),
        [
            "ports in ingress mode reach plain processes only over TCP, use mode=host for UDP and SCTP"
        ]
    );
    for flags in
        ["--publish 8080:80 --image host", "--publish 53:53/udp", "--ports http:80", "--env A=1"]
    {
        assert_eq!(warned(flags), [""; 0], "{flags}");
    }
}

#[test]
fn a_capability_is_added_or_dropped() {
    let spec = updated(&created("").unwrap(), "--add-capability CAP_A,CAP_B");
    let spec = updated(&spec, "--rm-capability CAP_B,CAP_C --add-capability CAP_A");
    assert_eq!(container(&spec).capability_add, ["CAP_A"]);
    assert_eq!(container(&spec).capability_drop, ["CAP_B", "CAP_C"]);
}

#[test]
fn references_are_read_before_a_manager_is_asked() {
    for flags in [
        "--add-secret a:b --rm-secret c --add-config d --network n",
        "--credential-spec config://a",
        "--refresh-secrets",
        "--refresh-configs",
    ] {
        let references = update(flags).changes().unwrap().2;
        assert_ne!(references, super::flags::References::default(), "{flags}");
    }
    assert_eq!(
        update("--add-config :b").changes().err().unwrap().to_string(),
        "invalid config name provided"
    );
}

#[test]
fn wait_timeout_can_be_set() {
    let check = |flags: &str, is_terminal, expected: Option<Duration>| {
        assert_eq!(update(flags).manner.wait(is_terminal), expected, "{flags}");
    };
    check("", false, None);
    check("", true, Some(Duration::from_secs(600)));
    check("--wait", false, Some(Duration::from_secs(600)));
    check("--wait=false", true, None);
    check("--wait-timeout 90s", false, Some(Duration::from_secs(90)));
    check("--wait-timeout 90s --wait=false", true, None);
    check("--wait-timeout 0", false, Some(Duration::MAX));
    check("--detach", true, None);
    check("--detach=false", false, Some(Duration::from_secs(600)));
    for (flags, must) in [("", false), ("--wait", true), ("--wait-timeout 9s", true)] {
        assert_eq!(update(flags).manner.must_wait(), must, "{flags}");
    }
    let error = Typed::try_parse_from(["service", "update", "web", "--wait-timeout", "-1s"]);
    let error = error.err().unwrap().to_string();
    assert!(error.contains("the time must not be negative"), "{error}");
}

#[test]
fn tasks_on_nodes_that_are_down_do_not_count() {
    let task = |service: &str, state: TaskState| Task {
        service_id: service.to_owned(),
        status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
        ..Task::default()
    };
    let lost = vec![
        task("a", TaskState::Running),
        task("a", TaskState::Failed),
        task("c", TaskState::Running),
    ];
    let counts = |counts: [(&str, u64); 2]| -> BTreeMap<String, u64> {
        counts.map(|(id, running)| (id.to_owned(), running)).into()
    };
    let mut counted = counts([("a", 3), ("b", 2)]);
    without_lost(&mut counted, Ok(lost)).unwrap();
    assert_eq!(counted, counts([("a", 2), ("b", 2)]));
    let refused = |code| Err(Status::new(code, "too many").into());
    without_lost(&mut counted, refused(Code::ResourceExhausted)).unwrap();
    assert_eq!(counted, counts([("a", 2), ("b", 2)]), "what the manager counts is shown");
    without_lost(&mut counted, refused(Code::Unavailable)).unwrap_err();
}
