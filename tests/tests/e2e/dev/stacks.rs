//! `swarmd dev` with compose files, which it deploys as the stack `dev`. The examples are in
//! `docs/examples/`.

use std::fs;

use super::Dev;
use crate::{
    checks::require,
    daemon::{error_line, eventually, processes},
    docker_engine::{Engine, IMAGE},
    http_routes::await_sample,
    stacks::example,
};

#[test]
fn example_of_the_readme_answers_over_https() {
    // The example has three replicas of `web` behind the route `hello.localhost`.
    let mut dev = Dev::start(&["-c", &example("web.yml")]);
    dev.line(|line| line == "service dev_web: 3/3 running");
    await_sample(|words| dev.try_swarmctl(words));

    // The `swarmctl` that deploys the file prints the URL last, so it must end before the
    // interrupt.
    eventually("the end of the deployment", || {
        require(processes(is_deploying_client).is_empty(), "swarmctl runs")
    });
    dev.swarmctl(&["http", "ls"]);

    dev.interrupt();
    let (_, said) = dev.ended();
    assert!(said.contains("dev_web: https://hello.localhost:"), "{said}");
}

/// Whether a command line is that of the `swarmctl` that deploys the example.
fn is_deploying_client(words: &[&str]) -> bool {
    words[0].ends_with("swarmctl") && words.iter().any(|word| word.ends_with("examples/web.yml"))
}

#[test]
fn example_of_processes_runs_as_a_stack() {
    // In the example, a job prints `setup is done`, and then three greeters print `Hello, world`.
    let mut dev = Dev::start(&["-c", &example("processes.yml")]);
    dev.line(|line| {
        // This early state of a task must not clutter the output.
        assert!(!line.ends_with(": ASSIGNED"), "{line}");
        line.starts_with("dev_greeter.3 | ") && line.contains("Hello, world")
    });

    eventually("the output of both services", || {
        let logs = dev.try_swarmctl(&["stack", "logs", "dev"])?;
        require(logs.contains("setup is done") && logs.contains("Hello, world"), logs)
    });
    assert_eq!(dev.swarmctl(&["service", "ls", "-q"]).lines().count(), 2, "no sample service");

    dev.interrupt();
    let (status, _) = dev.ended();
    assert_eq!(status.code(), Some(0));
    assert!(!dev.folder().exists(), "its folder is gone");
}

#[test]
fn missing_compose_file_ends_the_cluster_with_an_error() {
    let mut dev = Dev::start(&["-c", "none.yml"]);
    let (status, said) = dev.ended();

    assert!(error_line(&said).contains("cannot deploy the stack: none.yml: cannot read"), "{said}");
    assert_eq!(status.code(), Some(1));
    assert!(!dev.folder().exists(), "its folder is gone");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn compose_project_is_built_and_reads_its_own_folder() {
    let engine = Engine::isolated();
    let folder = tempfile::tempdir().expect("a folder");

    // The script `built` gets into the image, and prints a word from the mounted file.
    let service = "{build: ., stop_signal: SIGKILL, network_mode: host, \
                   volumes: ['./mounted:/mounted:ro'], entrypoint: [sh, /built]}";
    for (name, text) in [
        ("Dockerfile", &*format!("FROM {IMAGE}\nCOPY built /")),
        ("built", "read word </mounted; echo built and $word; sleep 1000"),
        ("mounted", "mounted\n"),
        ("compose.yaml", &format!("services: {{app: {service}}}")),
    ] {
        fs::write(folder.path().join(name), text).expect("a file");
    }

    let file = folder.path().join("compose.yaml").display().to_string();
    let mut dev = Dev::start_on(&engine.host(), &["--compose", "-c", &file]);
    dev.line(|line| line.ends_with("| built and mounted"));
    dev.interrupt();
    let (status, said) = dev.ended();
    assert_eq!(status.code(), Some(0), "{said}");
}
