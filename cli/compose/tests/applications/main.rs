//! Compares projects with what `docker-compose config --format json` says about them.
//!
//! A case is a folder with Compose's flags in `args`. The case `own` comes with Compose's recorded output.
//! The cases in `$SWARM_COMPOSE_CASES/applications` need the Compose program in `SWARM_TEST_COMPOSE`.
//!
//! `ours` is the stack from the original files, `resolved` is the stack from Compose's output read as a compose
//! file, and `theirs` is the JSON of one service in that output.

mod service;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use compose::{Build, Options, Stack};
use protocol::wire::{ServiceSpec, secret_reference::Target};
use rollout::compare::canonical;
use serde_json::Value;

/// Parts of the only warnings about ignored keys that a project may cause. Overlays have no IPv6, and tasks
/// follow their dependencies only when they start.
const ALLOWED_WARNINGS: [&str; 5] = [
    "ipv6_address",
    "SELinux",
    "no service mounts it",
    "no service joins it",
    "does not restart others",
];

/// Reads a project as `swarmctl up` does. `input` is the content of the file `-`.
fn load(options: &Options, input: &str) -> Stack {
    let read = |path: &Path| if path == "-" { Ok(input.into()) } else { compose::read_file(path) };
    let project = compose::load_as_compose(options, None, &read).expect("the files are valid");

    let name = project.name().expect("a project has a name").to_owned();
    compose::convert(project, &name).expect("the project is valid")
}

/// Returns the arguments with which Compose reads a case.
fn arguments(case: &Path) -> Vec<String> {
    let text = fs::read_to_string(case.join("args")).expect("a case has flags");
    text.split_whitespace().map(str::to_owned).collect()
}

/// Returns the options that mean the same as Compose's arguments for a case.
fn options(case: &Path) -> Options {
    let mut options = Options { folder: case.to_owned(), ..Default::default() };
    for pair in arguments(case).chunks(2) {
        match pair {
            [flag, file] if flag == "-f" => options.files.push(PathBuf::from(file)),
            [flag, profile] if flag == "--profile" => options.profiles.push(profile.clone()),
            _ => {}
        }
    }
    options
}

/// Returns a spec without the details that Compose's output spells differently or leaves out.
fn comparable(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    let container = spec.container_mut().expect("a container");
    container.remove_option("device");

    for mount in &mut container.mounts {
        mount.source = mount.source.trim_end_matches('/').to_owned();
        mount.target = mount.target.trim_end_matches('/').to_owned();
        mount.bind_options = None;
    }

    for secret in &mut container.secrets {
        if let Some(Target::File(file)) = &mut secret.target {
            file.name = file.name.replace("/run/secrets/", "");
        }
    }
    canonical(&spec)
}

/// Compares a case with `config`, Compose's output for it. That output is a compose file too, in which
/// Compose has merged and interpolated everything, so it must give the same stack as the original files.
fn check(case: &Path, config: &str) {
    let options = options(case);
    let ours = load(&options, "");
    let resolved = load(&Options { files: vec!["-".into()], ..options }, config);

    assert_eq!(ours.name, resolved.name);
    check_nothing_is_lost(&ours);
    check_same_services(&ours, &resolved);
    check_same_overlays(&ours, &resolved);

    let project: Value = serde_json::from_str(config).expect("JSON");
    for (key, theirs) in service::entries(&project["services"]) {
        let name = format!("{}_{}", ours.name, key.replace('.', "-"));
        let own = ours.services.iter().find(|service| service.spec.name() == name);

        service::check(key, &project, &own.expect("the service exists").spec);
        check_same_build(&name, &ours, &resolved, theirs);
    }
}

/// Checks that no key is refused, and that only the expected ones are ignored.
fn check_nothing_is_lost(stack: &Stack) {
    assert_eq!(stack.refusals, []);

    for warning in stack.warnings.iter().map(ToString::to_string) {
        if warning.contains("ignored") {
            assert!(
                ALLOWED_WARNINGS.iter().any(|expected| warning.contains(expected)),
                "{warning}"
            );
        }
    }
}

/// Checks that the original files and Compose's output give the same specs, dependencies and order.
fn check_same_services(ours: &Stack, resolved: &Stack) {
    assert_eq!(ours.services.len(), resolved.services.len());

    for (service, expected) in ours.services.iter().zip(&resolved.services) {
        assert_eq!(comparable(&service.spec), comparable(&expected.spec));
        assert_eq!(service.depends_on, expected.depends_on);
    }
}

/// Checks that the original files and Compose's output give the same networks. All must be overlays, although
/// Compose would create bridges, so that services reach each other across nodes.
fn check_same_overlays(ours: &Stack, resolved: &Stack) {
    assert_eq!(ours.networks.len(), resolved.networks.len());

    for (network, expected) in ours.networks.iter().zip(&resolved.networks) {
        assert_eq!(network.value, expected.value);
        assert_eq!(network.value.driver_config.as_ref().expect("a driver").name, "overlay");
    }
}

/// Checks that the service `name` is built from Compose's context, with the same flags in both stacks.
fn check_same_build(name: &str, ours: &Stack, resolved: &Stack, theirs: &Value) {
    let build = ours.builds.get(name).map(|declared| &declared.value);
    let resolved_build = resolved.builds.get(name).map(|declared| &declared.value);
    assert_eq!(build.map(comparable_flags), resolved_build.map(comparable_flags));

    let context = theirs["build"]["context"].as_str();
    assert_eq!(build.map(|build| build.context.as_str()), context);
    assert_eq!(resolved_build.map(|build| build.context.as_str()), context);
}

/// Returns the flags of a build without the default Dockerfile, which only Compose's output names.
fn comparable_flags(build: &Build) -> Vec<&String> {
    build.flags.iter().filter(|flag| !flag.ends_with("/Dockerfile")).collect()
}

#[test]
fn own_project_has_the_settings_that_compose_has_recorded() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications/own");
    // The recording has `${DIR}` in place of the absolute path of the case.
    let recorded = include_str!("own/compose-config.json").replace("${DIR}", folder);

    check(folder.as_ref(), &recorded);
}

#[test]
#[ignore = "needs SWARM_TEST_COMPOSE and SWARM_COMPOSE_CASES: --include-ignored"]
fn projects_have_the_settings_that_compose_finds() {
    let folder = env::var_os("SWARM_COMPOSE_CASES").expect("SWARM_COMPOSE_CASES names a folder");
    let compose = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");

    for entry in Path::new(&folder).join("applications").read_dir().unwrap() {
        let case = entry.unwrap().path();
        if !case.is_dir() {
            continue;
        }
        println!("{}", case.display());

        let mut command = Command::new(&compose);
        command.env_clear().current_dir(&case).args(arguments(&case));
        let output = command.args(["config", "--format=json"]).output().unwrap();
        check(&case, &String::from_utf8(output.stdout).unwrap());
    }
}
