//! Compares the stacks of recorded cases with the requests that Docker has sent for them.
//!
//! A case is a folder with `compose.yml` and, if Docker accepts that, `expected.json`: the bodies of its
//! requests for the stack `demo`. Otherwise it has `expected.error`, and `compose-config.json` if Compose
//! accepts the file. `args` has the `-c` flags, `env` the environment. The project's own case is in `own`;
//! the variable `SWARM_COMPOSE_CASES` names a folder with more.

mod engine_api;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use compose::{Diagnostic, Options, Stack};
use serde_json::Value;

/// The fields in which a case differs on purpose, because Docker drops or misreads something there.
const DIFFERENCES: &[(&str, &[&str])] = &[
    // `tmpfs`, `security_opt` and the addresses of ports are honoured.
    ("cli-full-example", &["Mounts", "Ports", "Privileges"]),
    ("dot-env", &["Image", "com.docker.stack.image"]),
    ("interpolation-nested", &["Env"]),
    // `53/tcp` stays beside `53/udp`, health tests are not joined, and `false` overrides `true`.
    ("merge", &["Ports", "ReadOnly", "Test"]),
    ("merge-reset", &["Nameservers", "Ports"]),
    // A port with an address gets host mode.
    ("ports", &["Ports"]),
    // `restart: "no"` means what it says.
    ("restart-and-modes", &["RestartPolicy"]),
];

/// The cases that Docker accepts only because it misreads a required variable.
const REFUSED: [&str; 1] = ["interpolation-required-hyphen"];

fn find_cases(folder: &Path, found: &mut Vec<PathBuf>) {
    if folder.join("expected.json").exists() || folder.join("expected.error").exists() {
        return found.push(folder.canonicalize().expect("the folder exists"));
    }
    for entry in fs::read_dir(folder).expect("the folder of the cases is readable") {
        let path = entry.expect("its entries are readable").path();
        if path.is_dir() {
            find_cases(&path, found);
        }
    }
}

fn read(case: &Path, name: &str) -> Option<String> {
    fs::read_to_string(case.join(name)).ok()
}

fn load(case: &Path) -> Result<Stack, Diagnostic> {
    let args = read(case, "args").unwrap_or("compose.yml".to_owned());
    let environment = read(case, "env").unwrap_or_default();
    let pairs = environment.lines().filter_map(|line| line.split_once('='));
    let options = Options {
        files: args.split_whitespace().filter(|word| *word != "-c").map(PathBuf::from).collect(),
        environment: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        folder: case.to_owned(),
        ..Options::default()
    };
    compose::convert(compose::load(&options, &compose::read_file)?, "demo")
}

/// Collects the innermost fields that differ, with both values.
fn compare(field: &str, ours: &Value, theirs: &Value, found: &mut Vec<(String, String)>) {
    match (ours, theirs) {
        (Value::Object(left), Value::Object(right)) => {
            for key in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                compare(key, &ours[key], &theirs[key], found);
            }
        }
        _ if ours == theirs => {}
        _ => found.push((field.to_owned(), format!("{field}: {ours} instead of {theirs}"))),
    }
}

fn check_objects(case: &Path, name: &str, stack: &Stack, expected: &str) -> Result<(), String> {
    let expected = expected.replace("${DIR}", &case.to_string_lossy());
    let expected: Value = serde_json::from_str(&expected).expect("the recording is JSON");
    let mut found = Vec::new();
    compare("", &engine_api::of_stack(stack), &engine_api::of_recording(&expected), &mut found);
    // `DNSConfig` and `EndpointSpec` are absent if their only field is.
    let fields: BTreeSet<_> =
        found.iter().map(|(field, _)| field.replace("EndpointSpec", "Ports")).collect();
    let allowed =
        DIFFERENCES.iter().find(|(case, _)| *case == name).map_or(&[][..], |(_, all)| all);
    if !fields.iter().eq(allowed) {
        return Err(found.into_iter().map(|(_, text)| text + "\n").collect());
    }
    // Every key that Docker names as ignored is honoured, or has a warning.
    let warnings = expected["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let lists = warnings.filter_map(|line| line.strip_prefix("Ignoring unsupported options: "));
    let is_warned =
        |key: &str| stack.warnings.iter().any(|one| one.to_string().contains(&format!(".{key}: ")));
    let mut keys = lists.flat_map(|keys| keys.split(", "));
    let honoured = ["cgroup_parent", "network_mode", "restart", "security_opt"];
    let silent = keys.find(|key| !honoured.contains(key) && !is_warned(key));
    silent.map_or(Ok(()), |key| Err(format!("no warning for {key}")))
}

/// Checks that a stack has the services, images and environments that Compose has read.
fn check_compose_reading(stack: &Stack, reading: &str) -> Result<(), String> {
    let reading: Value = serde_json::from_str(reading).expect("the recording is JSON");
    let (ours, theirs) =
        (engine_api::of_stack(stack), reading["services"].as_object().expect("services"));
    if theirs.len() != stack.services.len() {
        return Err(format!("{} services instead of {}", stack.services.len(), theirs.len()));
    }
    for (key, service) in theirs {
        let own = &ours["services"][format!("demo_{key}")];
        if service["image"].is_string()
            && own["Labels"][rollout::compare::IMAGE_LABEL] != service["image"]
        {
            return Err(format!("{key}: another image than {}", service["image"]));
        }
        let variables =
            own["TaskTemplate"]["ContainerSpec"]["Env"].as_array().cloned().unwrap_or_default();
        for (name, value) in service["environment"].as_object().into_iter().flatten() {
            let line = value
                .as_str()
                .map_or(name.clone(), |value| format!("{name}={}", value.replace("$$", "$")));
            if !variables.contains(&Value::from(&*line)) {
                return Err(format!("{key}: {line} is not in {variables:?}"));
            }
        }
    }
    Ok(())
}

fn check(case: &Path) -> Result<(), String> {
    let name = case.file_name().expect("a case has a name").to_string_lossy();
    let (expected, reading) = (read(case, "expected.json"), read(case, "compose-config.json"));
    let is_valid = (expected.is_some() || reading.is_some()) && !REFUSED.contains(&&*name);
    let stack = match load(case) {
        Ok(stack) => stack,
        Err(error) => return if is_valid { Err(error.to_string()) } else { Ok(()) },
    };
    // This case has every key, in combinations that no manager accepts.
    if let Some(refusal) = stack.refusals.first().filter(|_| is_valid && name != "cli-full-example")
    {
        return Err(refusal.to_string());
    }
    let existing = read(case, "external").unwrap_or_default();
    let lacks_network =
        stack.external_networks.iter().any(|network| !existing.contains(&network.value));
    match (expected, reading) {
        (Some(expected), _) if is_valid => check_objects(case, &name, &stack, &expected),
        (None, Some(reading)) => check_compose_reading(&stack, &reading),
        _ if lacks_network || !stack.refusals.is_empty() => Ok(()),
        _ => Err("an invalid file is accepted".to_owned()),
    }
}

#[test]
fn cases_give_the_objects_of_docker() {
    let mut cases = Vec::new();
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases/own");
    for folder in [own].into_iter().chain(env::var_os("SWARM_COMPOSE_CASES").map(PathBuf::from)) {
        let before = cases.len();
        find_cases(&folder, &mut cases);
        assert!(cases.len() > before, "{} has no case", folder.display());
    }
    let failure = |case: &PathBuf| Some(format!("{}: {}", case.display(), check(case).err()?));
    let failures: Vec<_> = cases.iter().filter_map(failure).collect();
    assert!(
        failures.is_empty(),
        "{} of {} cases:\n{}",
        failures.len(),
        cases.len(),
        failures.join("\n")
    );
    println!("{} cases", cases.len());
}
