//! Tests of the comparison with running services, and of references.

use compose::Options;
use protocol::wire::{
    Platform, ServiceSpec, container_spec::PullOptions, privileges::credential_spec::Source,
};

use super::{
    compare::{container_mut, updated},
    references::{PayloadVersion, StackReferences, remove_unresolved},
};
use crate::payload::PayloadKind;

const KEYS: &str = "image: web, ports: ['80:80', '81:81'], healthcheck: {test: 'true'}, \
                    volumes: ['/b:/b', {type: bind, source: /a, target: /a, bind: {}, consistency: cached}], \
                    deploy: {update_config: {}, replicas: 1}";

/// The spec of a service with these keys.
fn spec(keys: &str) -> ServiceSpec {
    let text = format!("services: {{a: {{{keys}}}}}\nconfigs: {{c: {{content: x}}}}");
    let read = |path: &std::path::Path| {
        Ok(if path.ends_with(".env") { Vec::new() } else { text.clone().into() })
    };
    let options = Options { files: vec!["a.yml".into()], ..Options::default() };
    compose::convert(compose::load(&options, &read).unwrap(), "demo")
        .unwrap()
        .services
        .remove(0)
        .spec
}

/// The spec that Docker's command line and engine write for `KEYS`.
fn of_docker() -> ServiceSpec {
    let mut spec = spec(KEYS);
    spec.update.as_mut().unwrap().delay = Some(Default::default());
    spec.endpoint.as_mut().unwrap().ports.reverse();
    let task = spec.task.as_mut().unwrap();
    task.force_update = 3;
    task.placement.as_mut().unwrap().platforms = vec![Platform::default()];
    let container = container_mut(&mut spec).unwrap();
    container.image = "web:latest@sha256:1".to_owned();
    container.pull_options = Some(PullOptions { registry_auth: "old".to_owned() });
    container.healthcheck.as_mut().unwrap().interval = Some(Default::default());
    (container.mounts[1].bind_options, container.mounts[1].consistency) = (None, 0);
    container.mounts.reverse();
    spec
}

#[test]
fn service_that_docker_has_written_is_unchanged() {
    assert_eq!(updated(&of_docker(), spec(KEYS), true), None);
}

#[test]
fn change_outside_the_tasks_keeps_their_spec_as_it_is() {
    let running = of_docker();
    let scaled =
        updated(&running, spec(&KEYS.replace("replicas: 1", "replicas: 2")), true).unwrap();
    assert_ne!(scaled.mode, running.mode);
    assert_eq!((&scaled.task, &scaled.endpoint), (&running.task, &running.endpoint));
}

#[test]
fn digest_stays_unless_the_image_changes_or_is_resolved_again() {
    let image = |keys: &str, keeps_digest| {
        let mut spec = updated(&of_docker(), spec(keys), keeps_digest).unwrap();
        assert_eq!(spec.task.as_ref().unwrap().force_update, 3);
        container_mut(&mut spec).unwrap().image.clone()
    };
    assert_eq!(image("image: web", true), "web:latest@sha256:1");
    assert_eq!(image("image: web", false), "web:latest");
    assert_eq!(image("image: 'web:2'", true), "web:2");
}

#[test]
fn credentials_stay_for_the_same_registry_and_new_ones_change_nothing_else() {
    let credentials = |mut spec: ServiceSpec| container_mut(&mut spec).unwrap().pull_options.take();
    let after = |keys: &str| credentials(updated(&of_docker(), spec(keys), true).unwrap());
    assert_eq!(after("image: other"), credentials(of_docker()));
    assert_eq!(after("image: localhost/web"), None);
    let [wanted, expected] = [spec(KEYS), of_docker()].map(|mut spec| {
        container_mut(&mut spec).unwrap().pull_options =
            Some(PullOptions { registry_auth: "new".to_owned() });
        spec
    });
    assert_eq!(updated(&of_docker(), wanted, true).unwrap().task, expected.task);
}

#[test]
fn references_get_the_ids_of_objects_that_exist() {
    let wanted = spec("image: x, configs: [c], credential_spec: {config: c}");
    let mut references = StackReferences::default();
    references.networks.insert("demo_default".to_owned(), "n1".to_owned());
    let mut resolve = |id: &str| {
        let version = PayloadVersion { id: id.to_owned(), name: "demo_c.2".to_owned() };
        references.add(PayloadKind::Config, "demo_c", version);
        let mut spec = references.resolve(&wanted);
        assert_eq!(spec.task.as_ref().unwrap().networks[0].target, "n1");
        remove_unresolved(&mut spec);
        let container = container_mut(&mut spec).unwrap().clone();
        let configs =
            container.configs.iter().map(|one| format!("{} {}", one.config_id, one.config_name));
        (
            configs.collect::<Vec<_>>(),
            container.privileges.unwrap().credential_spec.and_then(|one| one.source),
        )
    };
    assert_eq!(resolve(""), (Vec::new(), None));
    assert_eq!(
        resolve("c2"),
        (vec!["c2 demo_c.2".to_owned(); 2], Some(Source::Config("c2".to_owned())))
    );
}

#[test]
fn message_names_ten_services() {
    assert_eq!(super::objects::listed(vec!["a"; 12]), "a, a, a, a, a, a, a, a, a, a and 2 more");
}
