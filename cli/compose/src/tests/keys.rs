//! Keys that Docker refuses or drops. The recorded cases cover those that it applies.

use protocol::wire::{
    ReplicatedJob, ReplicatedService, restart_policy::RestartCondition, service_spec::Mode,
};

use super::{Folder, assert_has, name, objects, service};
use crate::Condition;

#[test]
fn keys_of_compose_mean_the_same_as_those_of_docker() {
    for (compose, docker) in [
        ("scale: '2'", "deploy: {replicas: 2}"),
        (
            "cpus: 0.5\nmem_limit: 67108864\npids_limit: '9'",
            "deploy: {resources: {limits: {cpus: '0.5', memory: 64m, pids: 9}}}",
        ),
        ("mem_reservation: 8m", "deploy: {resources: {reservations: {memory: 8m}}}"),
        ("ports: [{target: 80, published: '8080-8081'}]", "ports: ['8080:80', '8081:80']"),
        ("ports: ['0.0.0.0:80:80', '[::]:80:80']", "ports: ['80:80']"),
        ("environment: {A: true}\nlabels: {b: False}", "environment: [A=true]\nlabels: [b=false]"),
        ("extra_hosts: {h: [10.0.0.1, '::1']}", "extra_hosts: ['h=10.0.0.1', 'h=[::1]']"),
        ("command: null\nentrypoint: null", ""),
        ("entrypoint: ''\ncommand: a b", "entrypoint: [a, b]"),
        (
            "tmpfs: /a:size=1m,mode=700",
            "volumes: [{type: tmpfs, target: /a, tmpfs: {size: 1m, mode: 0700}}]",
        ),
        ("network_mode: host", "networks: [h]\n^networks: {h: {external: true, name: host}}"),
        (
            "secrets: [{source: s, mode: '0440'}]\n^secrets: {s: {external: true}}",
            "secrets: [{source: s, mode: 288}]\n^secrets: {s: {external: {name: s}}}",
        ),
    ] {
        assert_eq!(
            objects(&service(compose).stack()),
            objects(&service(docker).stack()),
            "{compose}"
        );
    }
}

#[test]
fn swap_limit_of_a_process_causes_no_warning() {
    let process = "{image: host, command: a, mem_limit: 8m, memswap_limit: 12m}";

    let stack = Folder::of(format!("services: {{a: {process}}}")).stack();

    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);
}

#[test]
fn keys_that_a_spec_can_express_are_honoured() {
    let folder = service(
        "restart: 'no'\ngroup_add: [mail]\ndns_opt: [use-vc]\noom_score_adj: -5\nplatform: linux/arm64\n\
         mem_limit: 8m\nmemswap_limit: 12m\nmem_swappiness: 0\nlabel_file: labels\n\
         security_opt: ['no-new-privileges:true', 'seccomp:p.json']\nports: [{target: 80, name: http}]\n\
         volumes: [{type: bind, source: d, target: /d, bind: {create_host_path: true}}, 'C:\\d:C:\\e']",
    );
    let folder = folder.with("p.json", "{}").with("labels", "a=b");
    let (task, container) = (folder.task(), folder.container());
    assert_eq!(folder.warnings(), [""; 0]);
    assert_eq!(task.restart.unwrap().condition(), RestartCondition::None);
    assert_eq!(task.placement.unwrap().platforms[0].architecture, "arm64");
    let resources = task.resources.unwrap();
    assert_eq!((resources.swap_bytes, resources.memory_swappiness), (Some(4 << 20), Some(0)));
    assert_eq!((&*container.groups[0], container.oom_score_adj), ("mail", -5));
    assert_eq!(container.dns_config.unwrap().options, ["use-vc"]);
    assert_eq!(container.labels["a"], "b");
    let privileges = container.privileges.unwrap();
    assert!(privileges.no_new_privileges && privileges.seccomp.unwrap().profile == "{}");
    assert!(container.mounts[0].bind_options.unwrap().createmountpoint);
    assert_eq!([&container.mounts[0].source, &container.mounts[1].source], ["/app/d", "C:\\d"]);
    assert_eq!(folder.spec().endpoint.unwrap().ports[0].name, "http");
}

#[test]
fn images_get_their_short_name_and_a_tag() {
    for (written, sent) in [
        ("docker.io/library/redis", "redis:latest"),
        ("localhost:5000/a", "localhost:5000/a:latest"),
        ("a@sha256:1", "a@sha256:1"),
    ] {
        assert_eq!(
            Folder::of(format!("services: {{a: {{image: '{written}'}}}}")).container().image,
            sent
        );
    }
    assert_eq!(Folder::of("services: {a: {build: .}}").container().image, "demo-a:latest");
}

#[test]
fn payloads_come_from_files_variables_and_content() {
    let folder =
        service("^secrets: {a: {file: s}, b: {environment: V}}\n^configs: {c: {content: 'x $V'}}");
    let stack = folder.with("s", b"\xff\r\n").variable("V", "v").stack();
    let data: Vec<_> =
        stack.secrets.own.iter().chain(&stack.configs.own).map(|one| &one.value.data[..]).collect();
    assert_eq!(data, [&b"\xff\r\n"[..], b"v", b"x v"]);
}

#[test]
fn network_has_its_gateway_and_range() {
    let ipam = "{config: [{subnet: 10.9.0.0/24, gateway: 10.9.0.9, ip_range: 10.9.0.0/25}]}";
    let stack =
        service(&format!("^networks: {{default: {{enable_ipv6: true, ipam: {ipam}}}}}")).stack();
    let (spec, config) =
        (&stack.networks[0].value, &stack.networks[0].value.ipam.as_ref().unwrap().configs[0]);
    assert_eq!(
        (spec.ipv6_enabled, &*config.gateway, &*config.range),
        (true, "10.9.0.9", "10.9.0.0/25")
    );
}

#[test]
fn services_follow_their_dependencies() {
    let folder = service(
        "depends_on: {c: {condition: service_healthy}, z: {condition: service_healthy, required: false}}\n\
         ^  b: {image: x}\n^  c: {image: x, depends_on: {d: {condition: service_completed_successfully}}}\n\
         ^  d: {image: x, depends_on: [b]}",
    );
    let stack = folder.stack();
    let order: Vec<_> = stack
        .services
        .iter()
        .map(|one| (name(&one.spec), one.depends_on.values().collect::<Vec<_>>()))
        .collect();
    let expected = [
        ("demo_b", vec![]),
        ("demo_d", vec![&Condition::Started]),
        ("demo_c", vec![&Condition::Completed]),
        ("demo_a", vec![&Condition::Healthy]),
    ];
    assert_eq!(order, expected);
    let job = Mode::ReplicatedJob(ReplicatedJob { max_concurrent: 1, total_completions: 1 });
    assert_eq!(stack.services[1].spec.mode, Some(job));
    assert_eq!(
        stack.services[0].spec.mode,
        Some(Mode::Replicated(ReplicatedService { replicas: 1 }))
    );
    assert_has(&folder.warnings().concat(), "services.d: runs as a job");
    let global = folder.then("b.yml", "services: {d: {deploy: {mode: global}}}");
    assert_has(&global.error(), "use replicated-job");
}

#[test]
fn profiles_select_services() {
    let folder = service("^  b: {image: x, profiles: [debug], env_file: b.env}");
    assert_eq!(folder.stack().services.len(), 1, "the missing file of b does not matter");
    assert_has(&folder.warnings()[0], "services.b: left out without --profile debug");
    let mut folder = folder.with("b.env", "").with(".env", "COMPOSE_PROFILES=x,debug");
    assert_eq!(folder.stack().services.len(), 2);
    folder.options.profiles = vec!["debgu".to_owned()];
    assert_has(&folder.warnings()[0], "no service has the profile debgu: did you mean `debug`?");
    folder.options.profiles = vec!["*".to_owned()];
    assert_eq!(folder.stack().services.len(), 2);
}

#[test]
fn reference_names_every_key_of_a_service() {
    let page = include_str!("../../../../docs/reference/compose.md");
    let sources = [
        include_str!("../convert/container.rs"),
        include_str!("../convert/deploy.rs"),
        include_str!("../convert/mounts.rs"),
        include_str!("../convert/networks.rs"),
        include_str!("../convert/ports.rs"),
        include_str!("../convert/resources.rs"),
        include_str!("../convert/service.rs"),
    ];
    let taken = sources.iter().flat_map(|source| source.split(".take(\"").skip(1));
    let taken = taken.filter_map(|rest| rest.split('"').next());
    let texts = include_str!("../convert/ignored.rs").split('"').skip(1).step_by(2);
    let keys: Vec<_> = taken.chain(texts.filter(|text| !text.contains(' '))).collect();
    assert!(keys.len() > 80, "the search is wrong");
    keys.iter().for_each(|key| assert_has(page, &format!("`{key}`")));
}

#[test]
fn comments_in_a_command_are_skipped() {
    let container =
        service("entrypoint: 'e # f'\ncommand: |\n  a#b '#c' \\#d # it's\n  g").container();
    assert_eq!(container.command, ["e"]);
    assert_eq!(container.args, ["a#b", "#c", "#d", "g"]);
    assert_eq!(crate::notation::words("a #b").unwrap(), ["a", "#b"], "flags have no comments");
}

#[test]
fn image_host_of_a_registry_is_no_process() {
    for image in ["docker.io/library/host", "library/host:latest"] {
        let folder = service("").then("b.yml", format!("services: {{a: {{image: '{image}'}}}}"));
        assert!(!protocol::image::is_host(&folder.container().image), "{image}");
    }
}

#[test]
fn settings_come_from_x_swarm_and_from_labels() {
    let spec =
        service("x-swarm: {progress_deadline: 2m}\ndeploy: {labels: {swarm.strategy: binpack}}")
            .spec();

    let values: Vec<_> =
        protocol::settings::SERVICE.iter().filter_map(|setting| setting.get(&spec)).collect();
    assert_eq!(values, ["binpack", "120s"]);
}

#[test]
fn progress_deadline_keeps_the_default_of_one_update_at_a_time() {
    let spec = service("x-swarm: {progress_deadline: 2m}").spec();
    // The deadline is a field of `spec.update`, so it creates that message, in which a parallelism of 0 would mean
    // all tasks at once.
    assert_eq!(spec.update.unwrap().parallelism, 1);
}

#[test]
fn wrong_or_misplaced_setting_is_refused_with_advice() {
    for (lines, expected) in [
        ("x-swarm: {stratgy: spread}", "did you mean `strategy`?"),
        ("x-swarm: {strategy: x}", "x-swarm.strategy: must be spread"),
        ("x-swarm: {progress_deadline: 1s, update_progress_deadline: 2s}", "the same meaning"),
        ("x-swarm: {progress_deadline: 1s}\ndeploy: {mode: global-job}", "no effect on a job"),
        ("deploy: {x-swarm: {strategy: spread}}", "out of `deploy`"),
    ] {
        assert_has(&service(lines).error(), expected);
    }
}
