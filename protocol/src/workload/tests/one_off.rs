//! What a one-off job takes from its service.

use std::collections::BTreeMap;

use crate::{
    objects::Service,
    swarm::{RunStreams, StartRunRequest, Sticky},
    wire::{self, ServiceSpec},
};

/// A service of the stack `a` with a volume and credentials. Its hostname, its alias and the host
/// of its route are all `web`.
fn web_service() -> Service {
    let labels = BTreeMap::from([
        ("traefik.enable".to_owned(), "true".to_owned()),
        ("com.docker.stack.namespace".to_owned(), "a".to_owned()),
    ]);
    let container = wire::ContainerSpec {
        image: "a.example/web".into(),
        hostname: "web".into(),
        labels: labels.clone(),
        env: vec!["A=1".into(), "B={{.Node.ID}}".into()],
        mounts: vec![wire::Mount {
            r#type: wire::mount::Type::Volume.into(),
            source: "{{.Service.Name}}-{{.Task.Slot}}".into(),
            ..Default::default()
        }],
        pull_options: Some(Default::default()),
        ..Default::default()
    };
    let networks = vec![wire::NetworkAttachmentConfig {
        target: "n".into(),
        aliases: vec!["web".into()],
        ..Default::default()
    }];

    let mut spec = ServiceSpec {
        annotations: Some(wire::Annotations { name: "a_web".into(), labels, ..Default::default() }),
        task: Some(wire::TaskSpec {
            runtime: Some(wire::task_spec::Runtime::Container(container)),
            networks,
            ..Default::default()
        }),
        ..Default::default()
    };
    spec.set_http(vec!["web".parse().unwrap()]);
    wire::Service { spec: Some(spec), ..Default::default() }.into()
}

/// The job for a request that overrides nothing.
fn plain_job() -> ServiceSpec {
    StartRunRequest::default().job_spec(&web_service())
}

#[test]
fn job_requires_the_volume_of_the_first_task_of_its_service() {
    let job = plain_job();

    // The service `a_web` mounts `{{.Service.Name}}-{{.Task.Slot}}`, and its first slot is 1.
    assert_eq!(job.container().unwrap().mounts[0].source, "a_web-1");
    assert_eq!(job.task.unwrap().sticky(), Sticky::Require);
}

#[test]
fn job_has_its_own_name_in_the_stack_as_its_alias() {
    // The job of the service `a_web` is named `a_web-run-` and the request ID, which is empty here. The
    // alias leaves out the stack `a`.
    assert_eq!(plain_job().task.unwrap().networks[0].aliases, ["web-run-"]);
}

#[test]
fn job_has_no_label_name_or_route_that_attracts_traffic() {
    let job = plain_job();
    let all_fields = format!("{job:?}");

    // `web_service` has the label `traefik.enable`, and `web` as its hostname, its alias and the host
    // of its route.
    assert!(!all_fields.contains("traefik"), "{all_fields}");
    assert!(!all_fields.contains("\"web\""), "{all_fields}");
    assert!(job.task.unwrap().http_targets.is_empty());
}

#[test]
fn requested_variable_replaces_that_of_the_service_and_is_no_template() {
    let request = StartRunRequest { env: vec!["A={{".into()], ..Default::default() };
    let job = request.job_spec(&web_service());

    // `web_service` has `A=1` and `B={{.Node.ID}}`. `B` stays, and the braces of the new `A` are
    // escaped.
    assert_eq!(job.container().unwrap().env, ["B={{.Node.ID}}", r#"A={{"{{"}}"#]);
}

#[test]
fn credentials_do_not_go_to_another_registry() {
    // `web_service` has credentials, in `pull_options`, for an image of the registry `a.example`.
    let request = StartRunRequest { image: "b.example/x".into(), ..Default::default() };
    let job = request.job_spec(&web_service());

    assert_eq!(job.container().unwrap().pull_options, None);
}

#[test]
fn job_of_a_run_has_its_streams() {
    for (input, terminal) in [(false, false), (true, false), (false, true)] {
        let streams = Some(RunStreams { input, terminal });
        let job = StartRunRequest { streams, ..Default::default() }.job_spec(&web_service());
        assert_eq!(job.container().unwrap().run_streams(), streams);
    }
}
