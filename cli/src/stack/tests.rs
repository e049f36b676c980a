//! Tests of the comparison with running services, and of the messages about a deployment.

use compose::{Options, Stack};
use protocol::wire::{Platform, ServiceSpec, container_spec::PullOptions};
use rollout::compare::updated;

use super::aftermath::is_networked;

const KEYS: &str = "image: web, ports: ['80:80', '81:81'], healthcheck: {test: 'true'}, \
                    volumes: ['/b:/b', {type: bind, source: /a, target: /a, bind: {}, consistency: cached}], \
                    deploy: {update_config: {}, replicas: 1}";

/// The spec of a service with these keys.
fn spec(keys: &str) -> ServiceSpec {
    stack(&format!("services: {{a: {{{keys}}}}}\nconfigs: {{c: {{content: x}}}}"))
        .services
        .remove(0)
        .spec
}

fn stack(text: &str) -> Stack {
    let read =
        |path: &std::path::Path| Ok(if path.ends_with(".env") { Vec::new() } else { text.into() });
    let options = Options { files: vec!["a.yml".into()], ..Options::default() };
    compose::convert(compose::load(&options, &read).unwrap(), "demo").unwrap()
}

/// The spec that Docker's command line and engine write for `KEYS`.
fn of_docker() -> ServiceSpec {
    let mut spec = spec(KEYS);
    spec.update.as_mut().unwrap().delay = Some(Default::default());
    spec.endpoint.as_mut().unwrap().ports.reverse();
    let task = spec.task.as_mut().unwrap();
    task.force_update = 3;
    task.placement.as_mut().unwrap().platforms = vec![Platform::default()];
    let container = spec.container_mut().unwrap();
    container.image = "web:latest@sha256:1".to_owned();
    container.pull_options = Some(PullOptions { registry_auth: "old".to_owned() });
    container.healthcheck.as_mut().unwrap().interval = Some(Default::default());
    (container.mounts[1].bind_options, container.mounts[1].consistency) = (None, 0);
    container.mounts.reverse();
    spec
}

#[test]
fn service_that_docker_has_written_is_unchanged() {
    assert_eq!(updated(&of_docker(), spec(KEYS)), None);
}

#[test]
fn change_outside_the_tasks_keeps_their_spec_as_it_is() {
    let running = of_docker();
    let scaled = updated(&running, spec(&KEYS.replace("replicas: 1", "replicas: 2"))).unwrap();
    assert_ne!(scaled.mode, running.mode);
    assert_eq!((&scaled.task, &scaled.endpoint), (&running.task, &running.endpoint));
}

#[test]
fn digest_stays_unless_the_image_changes() {
    let image = |keys: &str| {
        let mut spec = updated(&of_docker(), spec(keys)).unwrap();
        assert_eq!(spec.task.as_ref().unwrap().force_update, 3);
        spec.container_mut().unwrap().image.clone()
    };
    assert_eq!(image("image: web"), "web:latest@sha256:1");
    assert_eq!(image("image: 'web:2'"), "web:2");
}

#[test]
fn credentials_stay_for_the_same_registry_and_new_ones_change_nothing_else() {
    let credentials = |mut spec: ServiceSpec| spec.container_mut().unwrap().pull_options.take();
    let after = |keys: &str| credentials(updated(&of_docker(), spec(keys)).unwrap());
    assert_eq!(after("image: other"), credentials(of_docker()));
    assert_eq!(after("image: localhost/web"), None);
    let [wanted, expected] = [spec(KEYS), of_docker()].map(|mut spec| {
        spec.container_mut().unwrap().pull_options =
            Some(PullOptions { registry_auth: "new".to_owned() });
        spec
    });
    assert_eq!(updated(&of_docker(), wanted).unwrap().task, expected.task);
}

#[test]
fn message_names_ten_services() {
    assert_eq!(super::objects::listed(vec!["a"; 12]), "a, a, a, a, a, a, a, a, a, a and 2 more");
}

#[test]
fn containers_and_published_ports_depend_on_networks() {
    assert!(is_networked(&spec("image: x")) && !is_networked(&spec("image: host")));
    assert!(is_networked(&spec("image: host, ports: ['80:80']")));
}
