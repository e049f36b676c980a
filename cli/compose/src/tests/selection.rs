//! The services that a command names: their dependencies, their replicas, and their names in the cluster.

use std::path::Path;

use crate::{
    Dependencies, Options, Project, Stack, convert, load_as_compose, project_service_name,
};

const FILE: &str = "
services:
  db: {image: a}
  api: {image: a, depends_on: [db], deploy: {replicas: 2}}
  web: {image: a, depends_on: [api], volumes: [/cache, ./old:/media/]}
  tool: {image: a, profiles: [debug]}
";

#[expect(clippy::unnecessary_wraps, reason = "a reader of files can fail")]
fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    Ok(match path.file_name().and_then(|name| name.to_str()) {
        Some("a.yml") => FILE.into(),
        Some("b.yml") => "services: {web: {volumes: [./new:/media]}}".into(),
        Some(_) | None => Vec::new(),
    })
}

fn project(files: &[&str]) -> Project<'static> {
    let files = files.iter().map(Into::into).collect();
    let options = Options { files, folder: "/p".into(), ..Default::default() };
    load_as_compose(&options, Some("p"), &read).unwrap()
}

fn selected(key: &str, dependencies: Dependencies) -> Stack {
    let mut stack = convert(project(&["a.yml"]), "p").unwrap();
    stack.select(&[key.to_owned()], dependencies);
    stack
}

fn names(stack: &Stack) -> Vec<&str> {
    stack.services.iter().map(|service| service.spec.name()).collect()
}

#[test]
fn selection_includes_indirect_dependencies() {
    assert_eq!(names(&selected("web", Dependencies::Included)), ["p_db", "p_api", "p_web"]);
    assert_eq!(names(&selected("api", Dependencies::Included)), ["p_db", "p_api"]);
}

#[test]
fn services_outside_the_selection_are_inactive_and_not_awaited() {
    let stack = selected("api", Dependencies::Excluded);

    assert_eq!(names(&stack), ["p_api"]);
    assert!(stack.services[0].depends_on.is_empty());
    assert_eq!(Vec::from_iter(&stack.inactive_services), ["p_db", "p_tool", "p_web"]);
}

#[test]
fn unknown_service_gets_advice() {
    let error = |key| project(&["a.yml"]).check_services([key]).unwrap_err().to_string();

    assert!(error("wbe").ends_with("did you mean `web`?"));
    assert!(error("tool").ends_with("--profile"));
}

#[test]
fn replicas_of_the_command_line_override_the_file_and_separate_anonymous_volumes() {
    let mut project = project(&["a.yml"]);
    project.set_replicas("api", 5).unwrap();
    project.set_replicas("web", 3).unwrap();

    let stack = convert(project, "p").unwrap();

    assert_eq!(stack.service("p_api").unwrap().spec.replicas(), Some(5));
    let mounts = &stack.service("p_web").unwrap().spec.container().unwrap().mounts;
    assert!(mounts.iter().any(|mount| mount.source.contains("{{.Task.Slot}}")));
}

#[test]
fn long_names_are_cut_and_stay_distinct() {
    let [one, other] =
        ["a", "b"].map(|end| project_service_name("sentry", &("x".repeat(70) + end)));

    assert_eq!(one.len(), 63);
    assert_ne!(one, other);
}

#[test]
fn override_replaces_a_mount_whose_target_has_a_trailing_slash() {
    let stack = convert(project(&["a.yml", "b.yml"]), "p").unwrap();

    let mounts = &stack.service("p_web").unwrap().spec.container().unwrap().mounts;
    let at_media = mounts.iter().filter(|mount| mount.target.starts_with("/media"));
    assert_eq!(Vec::from_iter(at_media.map(|mount| &mount.source)), ["/p/new"]);
}
