//! What a deployer may do with the secrets, configs and networks that services use.

use actors_state::store::{Transaction, View};
use protocol::{
    defaults::SHARED_NAME_LABEL,
    objects::{Config, Network, Secret, Service},
    wire::{self, task_spec::Runtime},
};

use super::deployer::is_allowed;

/// The image of host processes, which only admins may use.
const OF_ADMIN: &str = "host";

fn annotations(name: &str, shared_name: Option<&str>) -> wire::Annotations {
    let label = shared_name.map(|shared| (SHARED_NAME_LABEL.to_owned(), shared.to_owned()));
    wire::Annotations {
        name: name.into(),
        labels: label.into_iter().collect(),
        ..Default::default()
    }
}

fn config(name: &str, shared_name: Option<&str>) -> wire::ConfigSpec {
    wire::ConfigSpec { annotations: Some(annotations(name, shared_name)), ..Default::default() }
}

fn secret(name: &str, shared_name: Option<&str>) -> wire::SecretSpec {
    wire::SecretSpec { annotations: Some(annotations(name, shared_name)), ..Default::default() }
}

fn service(image: &str, config_id: &str, network: &str) -> wire::ServiceSpec {
    let container = wire::ContainerSpec {
        image: image.into(),
        configs: vec![wire::ConfigReference { config_id: config_id.into(), ..Default::default() }],
        secrets: vec![wire::SecretReference { secret_id: "key".into(), ..Default::default() }],
        ..Default::default()
    };
    let attachment = wire::NetworkAttachmentConfig { target: network.into(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let task = Some(wire::TaskSpec { runtime, networks: vec![attachment], ..Default::default() });

    wire::ServiceSpec { annotations: Some(annotations("agent", None)), task, ..Default::default() }
}

/// Returns a view whose only service uses the config `site.2` and the secret `key`. Its previous spec has the config
/// and the network `old`. The ID of each object is its name.
fn view(image: &str) -> View {
    let mut tx = Transaction::begin(&View::default());
    for (name, shared) in
        [("site.2", Some("site")), ("site.3", Some("site")), ("old", None), ("free", None)]
    {
        let spec = Some(config(name, shared));
        let stored = wire::Config { id: name.into(), spec, ..Default::default() };
        tx.create(Config::from(stored)).unwrap();
    }
    for name in ["old", "new"] {
        let mut stored = wire::Network { id: name.into(), ..Default::default() };
        stored.spec.get_or_insert_default().annotations = Some(annotations(name, None));
        tx.create(Network::from(stored)).unwrap();
    }
    let key =
        wire::Secret { id: "key".into(), spec: Some(secret("key", None)), ..Default::default() };
    tx.create(Secret::from(key)).unwrap();

    let agent = wire::Service {
        id: "agent".into(),
        spec: Some(service(image, "site.2", "new")),
        previous_spec: Some(service(image, "old", "old")),
        ..Default::default()
    };
    tx.create(Service::from(agent)).unwrap();
    View::clone(&tx)
}

fn may_update(name: &str, shared_name: Option<&str>, index: u64) -> bool {
    let request = wire::UpdateConfigRequest {
        config_id: name.into(),
        config_version: Some(wire::Version { index }),
        spec: Some(config(name, shared_name)),
    };
    is_allowed("/UpdateConfig", &request, &view(OF_ADMIN))
}

#[test]
fn deployer_cannot_add_a_version_to_a_config_of_an_admin() {
    for (name, shared_name, expected) in [
        ("site.4", Some("site"), false),
        ("site.x", Some("site.2"), false),
        ("SITE.4", None, false),
        ("site", None, false),
        ("site.conf", None, true),
        ("key.2", Some("key"), true),
    ] {
        let request = wire::CreateConfigRequest { spec: Some(config(name, shared_name)) };
        assert_eq!(is_allowed("/CreateConfig", &request, &view(OF_ADMIN)), expected, "{name}");
    }
}

#[test]
fn deployer_replaces_only_the_secrets_of_services_that_it_may_change() {
    let request = wire::CreateSecretRequest { spec: Some(secret("key.2", Some("key"))) };

    assert!(is_allowed("/CreateSecret", &request, &view("nginx")));
    assert!(!is_allowed("/CreateSecret", &request, &view(OF_ADMIN)));
}

#[test]
fn deployer_cannot_add_or_hide_a_version_by_its_label() {
    assert!(!may_update("free", Some("site"), 1));
    assert!(!may_update("site.3", None, 1));
    assert!(may_update("free", None, 1));
}

#[test]
fn deployer_can_compare_the_data_of_a_config_of_an_admin() {
    assert!(may_update("site.2", Some("site"), u64::MAX));
}

#[test]
fn deployer_cannot_remove_the_next_or_the_previous_config_of_an_admin() {
    for (id, expected) in [("site.3", false), ("old", false), ("free", true)] {
        let request = wire::RemoveConfigRequest { config_id: id.into() };
        assert_eq!(is_allowed("/RemoveConfig", &request, &view(OF_ADMIN)), expected, "{id}");
    }
}

#[test]
fn deployer_cannot_remove_the_network_that_the_rollback_of_an_admin_needs() {
    let request = wire::RemoveNetworkRequest { network_id: "old".into(), ..Default::default() };

    assert!(is_allowed("/RemoveNetwork", &request, &view("nginx")));
    assert!(!is_allowed("/RemoveNetwork", &request, &view(OF_ADMIN)));
}
