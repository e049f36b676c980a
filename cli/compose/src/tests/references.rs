//! The keys by which the services of a project refer to each other: dependencies, hooks and build contexts.

use std::path::Path;

use protocol::facts::labels::{GROUP_LABEL, NEEDS_HEALTHY_LABEL};

use crate::{Dependencies, Diagnostic, Options, Stack, convert, load_as_compose};

fn stack(services: &str) -> Result<Stack, Diagnostic> {
    let file = format!("services: {{{services}}}");
    let read =
        |path: &Path| Ok(if path.ends_with("a.yml") { file.clone().into() } else { Vec::new() });

    let options =
        Options { files: vec!["a.yml".into()], folder: "/p".into(), ..Default::default() };
    convert(load_as_compose(&options, Some("p"), &read)?, "p")
}

#[test]
fn dependencies_for_reboots_and_restarts_become_facts() {
    let dependencies = "a: {condition: service_healthy}, b: {restart: true}";
    let stack = stack(&format!(
        "a: &a {{image: a}}, b: *a, c: {{image: c, depends_on: {{{dependencies}}}}}"
    ))
    .unwrap();

    let spec = &stack.service("p_c").unwrap().spec;
    assert_eq!(spec.label(NEEDS_HEALTHY_LABEL), Some("p_a"));
    assert_eq!(spec.facts().restarting_dependencies, ["p_b"]);
}

#[test]
fn hooks_are_selected_with_their_service_and_run_in_order() {
    let mut stack = stack("web: {image: a, pre_start: [{command: one}, {command: two}]}").unwrap();

    stack.select(&["web".to_owned()], Dependencies::Excluded);

    let second = stack.service("p_web-pre-start-2").unwrap();
    assert_eq!(second.spec.hook_owner(), Some("p_web"));
    assert!(second.spec.is_job() && second.depends_on.contains_key("p_web-pre-start-1"));
}

#[test]
fn hooks_of_an_inactive_service_are_no_orphans() {
    let stack = stack("web: {image: a, profiles: [x], pre_start: [{command: one}]}").unwrap();

    assert!(stack.inactive_services.contains("p_web-pre-start-1"));
}

#[test]
fn build_cannot_be_its_own_context() {
    let error = stack("a: {build: {additional_contexts: {base: 'service:a'}}}").unwrap_err();

    assert!(error.to_string().contains("contexts of each other"), "{error}");
}

#[test]
fn default_is_no_group() {
    let stack = stack("a: {image: a, x-swarm: {group: default}}").unwrap();

    assert_eq!(stack.services[0].spec.label(GROUP_LABEL), None);
}

#[test]
fn hook_has_the_role_of_its_service_at_the_docker_socket() {
    let deploy = "{labels: [swarm.docker-api=viewer]}";
    let web = format!("web: {{image: a, deploy: {deploy}, pre_start: [{{command: one}}]}}");

    let stack = stack(&web).unwrap();

    let hook = stack.service("p_web-pre-start-1").unwrap();
    assert_eq!(hook.spec.label("swarm.docker-api"), Some("viewer"));
}
