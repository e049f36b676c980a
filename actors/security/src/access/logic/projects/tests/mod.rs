//! A cluster with the projects `shop` and `law`, and a deployer who has only `shop` and its previews.

mod credentials;
mod names;
mod sharing;
mod specs;
mod table;

use std::collections::BTreeMap;

use actors_state::{
    api::{Caller, Error},
    store::{Transaction, View},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    facts::labels::NAMESPACE_LABEL,
    objects::{Config, Extension, Network, Resource, Secret, Service, Task},
    operator::{self, Operator, OperatorRole},
    rpc,
    swarm::{OperatorGrants, StoredImage, WantedImage},
    wire::{self, Annotations, ContainerSpec, Mount, ServiceSpec, mount, task_spec::Runtime},
};

use super::{Reach, RequestCheck};

const CREATE_SERVICE: &str = "/docker.swarmkit.v1.Control/CreateService";

/// Each project has a service, a task, a network, a secret, a config and a volume. The ID of each object is its name.
struct World {
    view: View,
}

#[expect(clippy::unnecessary_wraps, reason = "every spec has them as an option")]
fn annotations(project: &str, name: &str) -> Option<Annotations> {
    Some(Annotations {
        name: name.to_owned(),
        labels: project_label(project),
        ..Default::default()
    })
}

fn project_label(project: &str) -> BTreeMap<String, String> {
    [(NAMESPACE_LABEL.to_owned(), project.to_owned())].into()
}

/// Returns the spec of a service that uses nothing but the network of its project, and an image from a registry.
fn spec(project: &str, key: &str) -> ServiceSpec {
    let container =
        ContainerSpec { image: format!("registry.test/{project}/app:1"), ..Default::default() };

    let network =
        wire::NetworkAttachmentConfig { target: format!("{project}_net"), ..Default::default() };

    ServiceSpec {
        annotations: annotations(project, &format!("{project}_{key}")),
        task: Some(wire::TaskSpec {
            runtime: Some(Runtime::Container(container)),
            networks: vec![network],
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.container_mut().unwrap()
}

/// Adds a volume that the project creates, or an external one.
fn with_volume(mut spec: ServiceSpec, volume: &str, creating_project: Option<&str>) -> ServiceSpec {
    let volume_options = creating_project.map(|project| mount::VolumeOptions {
        labels: project_label(project),
        ..Default::default()
    });
    let mount = Mount {
        r#type: mount::Type::Volume.into(),
        source: volume.to_owned(),
        target: "/data".into(),
        volume_options,
        ..Default::default()
    };

    container(&mut spec).mounts.push(mount);
    spec
}

fn with_network(mut spec: ServiceSpec, id: &str) -> ServiceSpec {
    spec.task
        .as_mut()
        .unwrap()
        .networks
        .push(wire::NetworkAttachmentConfig { target: id.to_owned(), ..Default::default() });
    spec
}

fn with_route(mut spec: ServiceSpec, route: &str) -> ServiceSpec {
    spec.http.push(route.parse().unwrap());
    spec
}

fn with_port(mut spec: ServiceSpec, published_port: u32) -> ServiceSpec {
    spec.endpoint.get_or_insert_default().ports.push(wire::PortConfig {
        published_port,
        target_port: 80,
        ..Default::default()
    });
    spec
}

fn digest_of(project: &str) -> String {
    let first_letter = project.as_bytes()[0];

    format!("sha256:{first_letter:064x}")
}

fn stored_image(project: &str) -> StoredImage {
    StoredImage {
        name: format!("{project}-web"),
        digest: digest_of(project),
        tags: vec!["latest".into()],
        projects: vec![project.to_owned()],
        ..Default::default()
    }
}

fn create_service(tx: &mut Transaction, spec: ServiceSpec) {
    tx.create(Service::from(wire::Service {
        id: spec.name().to_owned(),
        spec: Some(spec),
        ..Default::default()
    }))
    .unwrap();
}

fn create_project(tx: &mut Transaction, project: &str, port: u32) {
    let name = |key: &str| format!("{project}_{key}");
    let labelled = |key: &str| annotations(project, &name(key));

    let network = Some(wire::NetworkSpec { annotations: labelled("net"), ..Default::default() });
    tx.create(Network::from(wire::Network {
        id: name("net"),
        spec: network,
        ..Default::default()
    }))
    .unwrap();
    let secret = Some(wire::SecretSpec { annotations: labelled("secret"), ..Default::default() });
    tx.create(Secret::from(wire::Secret {
        id: name("secret"),
        spec: secret,
        ..Default::default()
    }))
    .unwrap();
    let config = Some(wire::ConfigSpec { annotations: labelled("config"), ..Default::default() });
    tx.create(Config::from(wire::Config {
        id: name("config"),
        spec: config,
        ..Default::default()
    }))
    .unwrap();
    let image = stored_image(project);
    tx.put_state(&image.key(), &image).unwrap();

    let mut web = with_volume(spec(project, "web"), &name("data"), Some(project));
    container(&mut web).pull_options =
        Some(wire::container_spec::PullOptions { registry_auth: name("login") });
    create_service(tx, with_port(with_route(web, &format!("{project}.test")), port));

    let task = wire::Task {
        id: name("task"),
        service_id: name("web"),
        service_annotations: labelled("web"),
        ..Default::default()
    };
    tx.create(Task::from(task)).unwrap();
}

fn create_deployer(tx: &mut Transaction) {
    let kind = Some(Annotations { name: operator::KIND.into(), ..Default::default() });
    tx.create(Extension::from(wire::Extension {
        id: "kind".into(),
        annotations: kind,
        ..Default::default()
    }))
    .unwrap();

    let grants = OperatorGrants {
        projects: vec!["shop".into(), "shop-pr-*".into()],
        hosts: vec!["*.preview.test".into()],
        ports: vec!["9000-9009".into()],
    };
    let deployer = Operator {
        name: "ci".into(),
        role: OperatorRole::Deployer,
        public_key: "key".into(),
        grants: Some(grants),
    };
    tx.create(Resource::from(wire::Resource { id: "ci".into(), ..deployer.to_resource() }))
        .unwrap();
}

impl World {
    fn new() -> Self {
        let mut world = Self { view: View::default() };
        world.write(|tx| {
            create_project(tx, "shop", 8080);
            create_project(tx, "law", 5432);
            create_deployer(tx);
        });
        world
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut Transaction) -> T) -> T {
        let mut tx = Transaction::begin(&self.view);
        let result = change(&mut tx);

        self.view = tx.seal(self.view.index() + 1, Timestamp::default()).view;
        result
    }

    fn reach(&self) -> Reach {
        Reach::of_caller(
            &self.view,
            &Caller::Operator { name: "ci".into(), role: OperatorRole::Deployer },
        )
        .unwrap()
    }

    /// Returns the images for which a registry must still be asked.
    fn check_encoded(&self, path: &str, request: &[u8]) -> Result<Vec<WantedImage>, Error> {
        RequestCheck::of_message(&self.reach(), rpc::find(path).unwrap(), request)
    }

    /// Returns the text of the refusal, which is empty if the call is allowed.
    fn refusal(&self, path: &str, request: &impl Message) -> String {
        self.check_encoded(path, &request.encode_to_vec())
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[track_caller]
    fn assert_allows(&self, spec: ServiceSpec) {
        assert_eq!(
            self.refusal(CREATE_SERVICE, &wire::CreateServiceRequest { spec: Some(spec) }),
            ""
        );
    }

    #[track_caller]
    fn assert_refuses(&self, spec: ServiceSpec, reason: &str) {
        let refusal =
            self.refusal(CREATE_SERVICE, &wire::CreateServiceRequest { spec: Some(spec) });

        assert!(refusal.contains(reason), "{refusal:?} lacks {reason:?}");
    }
}
