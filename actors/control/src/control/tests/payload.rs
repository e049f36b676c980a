//! Secrets and configs: their checks, their updates, and which of them can be removed.

use protocol::{
    objects::{Secret, Service},
    wire::{
        self, Annotations, ConfigReference, ConfigSpec, Driver, FileTarget, ListConfigsRequest,
        ListSecretsRequest, SecretReference, SecretSpec, UpdateConfig, UpdateStatus,
        config_reference, list_configs_request, list_secrets_request, secret_reference,
        update_config::FailureAction, update_status::UpdateState,
    },
};

use super::{NOW, View, container, named, refusal, write};
use crate::control::{
    Error, list,
    logic::{
        config, secret,
        service::{self, UpdateKind},
    },
    validate::{ValidConfig, ValidSecret, ValidService},
};

const INVALID_NAME: &str = "IA: invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the \
                            start and end character must be [a-zA-Z0-9]";

fn secret_spec(name: &str, bytes: usize) -> SecretSpec {
    let data = vec![b'x'; bytes].into();
    SecretSpec { annotations: Some(named(name)), data, ..SecretSpec::default() }
}

fn config_spec(name: &str, bytes: usize) -> ConfigSpec {
    let data = vec![b'x'; bytes].into();
    ConfigSpec { annotations: Some(named(name)), data, templating: None }
}

fn create_secret(view: &View, id: &str, spec: SecretSpec) -> Result<View, Error> {
    let valid = ValidSecret::try_from(Some(spec))?;
    write(view, |transaction| secret::create(transaction, &id.into(), valid))
}

fn create_config(view: &View, id: &str, spec: ConfigSpec) -> Result<View, Error> {
    let valid = ValidConfig::try_from(Some(spec))?;
    write(view, |transaction| config::create(transaction, &id.into(), valid))
}

/// A secret and a config, both with the name `key`.
fn keys() -> View {
    let view = create_secret(&View::default(), "s1", secret_spec("key", 3)).unwrap();
    create_config(&view, "c1", config_spec("key", 3)).unwrap()
}

/// A service whose tasks get both.
fn user(name: &str) -> ValidService {
    let file = || FileTarget { name: "key".to_owned(), ..FileTarget::default() };
    let mut spec = container(|container| {
        container.secrets = vec![SecretReference {
            secret_id: "s1".to_owned(),
            secret_name: "key".to_owned(),
            target: Some(secret_reference::Target::File(file())),
        }];
        container.configs = vec![ConfigReference {
            config_id: "c1".to_owned(),
            config_name: "key".to_owned(),
            target: Some(config_reference::Target::File(file())),
        }];
    });
    spec.annotations = Some(named(name));
    Some(spec).try_into().unwrap()
}

#[track_caller]
fn check(outcome: Result<View, Error>, expected: &str) {
    assert_eq!(outcome.map_or_else(|error| refusal(&error), |_| "done".to_owned()), expected);
}

#[test]
fn names_are_checked_and_unique() {
    let view = keys();
    let (longest, too_long) = ("a".repeat(64), "a".repeat(65));
    for (name, expected) in [
        ("", "IA: name must be provided"),
        ("-a", INVALID_NAME),
        ("a.", INVALID_NAME),
        ("a b", INVALID_NAME),
        ("é", INVALID_NAME),
        (too_long.as_str(), INVALID_NAME),
        (longest.as_str(), "done"),
        ("a", "done"),
        ("server.key_2-old", "done"),
    ] {
        check(create_secret(&view, "s2", secret_spec(name, 1)), expected);
        check(create_config(&view, "c2", config_spec(name, 1)), expected);
    }
    check(create_secret(&view, "s2", secret_spec("KEY", 1)), "AE: secret KEY already exists");
    check(create_config(&view, "c2", config_spec("KEY", 1)), "AE: config KEY already exists");
    assert_eq!(ValidSecret::try_from(None::<SecretSpec>).err(), Some(Error::incomplete()));
    assert_eq!(ValidConfig::try_from(None::<ConfigSpec>).err(), Some(Error::incomplete()));
}

#[test]
fn data_is_neither_empty_nor_too_large() {
    let secret = |bytes| create_secret(&View::default(), "s1", secret_spec("key", bytes));
    let refused = "IA: secret data must be larger than 0 and less than 512000 bytes";
    check(secret(0), refused);
    check(secret(511_999), "done");
    check(secret(512_000), refused);
    let config = |bytes| create_config(&View::default(), "c1", config_spec("key", bytes));
    let refused = "IA: config data must be larger than 0 and less than 1024000 bytes";
    check(config(0), refused);
    check(config(1_023_999), "done");
    check(config(1_024_000), refused);
}

#[test]
fn secret_drivers_are_refused() {
    let create = |driver: &str| {
        let driver = Some(Driver { name: driver.to_owned(), ..Driver::default() });
        let spec = SecretSpec { driver, ..secret_spec("key", 0) };
        create_secret(&View::default(), "s1", spec)
    };
    check(create(""), "IA: secret driver must have a name");
    check(
        create("vault"),
        "UI: secret drivers are not supported by this version of swarmd: create the secret with \
         its data",
    );
}

#[test]
fn only_labels_can_be_updated() {
    let view = keys();
    let labels = [("tier".to_owned(), "front".to_owned())];
    let labelled = |name: &str| Some(Annotations { labels: labels.clone().into(), ..named(name) });
    let only_labels = "IA: only updates to Labels are allowed";
    for (id, version, name, bytes, expected) in [
        ("s9", 1, "key", 3, "NF: secret s9 not found"),
        ("s1", 1, "other", 3, only_labels),
        ("s1", 1, "key", 4, only_labels),
        ("s1", 9, "key", 3, "UK: update out of sequence"),
        ("s1", 1, "key", 3, "done"),
        ("s1", 1, "key", 0, "done"),
    ] {
        let spec = SecretSpec { annotations: labelled(name), ..secret_spec(name, bytes) };
        let updated = write(&view, |transaction| secret::update(transaction, id, version, spec));
        if let Ok(view) = &updated {
            let stored = secret::get(view, id).unwrap().body.spec.clone();
            let expected = SecretSpec { annotations: labelled("key"), ..secret_spec("key", 3) };
            assert_eq!(stored, Some(expected));
        }
        check(updated, expected);
    }
    for (id, version, name, bytes, expected) in [
        ("c9", 2, "key", 3, "NF: config c9 not found"),
        ("c1", 2, "other", 3, only_labels),
        ("c1", 2, "key", 4, only_labels),
        ("c1", 1, "key", 3, "UK: update out of sequence"),
        ("c1", 2, "key", 0, "done"),
    ] {
        let spec = ConfigSpec { annotations: labelled(name), ..config_spec(name, bytes) };
        let updated = write(&view, |transaction| config::update(transaction, id, version, spec));
        if let Ok(view) = &updated {
            let stored = config::get(view, id).unwrap().body.spec.clone();
            let expected = ConfigSpec { annotations: labelled("key"), ..config_spec("key", 3) };
            assert_eq!(stored, Some(expected));
        }
        check(updated, expected);
    }
}

#[test]
fn responses_contain_the_data_of_configs_only() {
    let view = keys();
    let shown = secret::to_response(secret::get(&view, "s1").unwrap());
    assert_eq!(shown.spec, Some(secret_spec("key", 0)));
    let shown = wire::Config::from(&**config::get(&view, "c1").unwrap());
    assert_eq!(shown.spec, Some(config_spec("key", 3)));
}

#[test]
fn payloads_in_use_cannot_be_removed() {
    let view = keys();
    let remove_secret =
        |view: &View, id| write(view, |transaction| secret::remove(transaction, id));
    let remove_config =
        |view: &View, id| write(view, |transaction| config::remove(transaction, id));
    check(remove_secret(&view, ""), "IA: secret ID must be provided");
    check(remove_config(&view, ""), "IA: config ID must be provided");
    check(remove_secret(&view, "s9"), "NF: could not find secret s9");
    check(remove_config(&view, "c9"), "NF: could not find config c9");
    check(remove_secret(&view, "s1"), "done");
    check(remove_config(&view, "c1"), "done");
    let create = |view: &View, id: &str, name: &str| {
        write(view, |transaction| service::create(transaction, id.into(), &user(name), NOW))
    };
    let view = create(&view, "x1", "web").unwrap();
    check(remove_secret(&view, "s1"), "IA: secret 'key' is in use by the following service: web");
    let view = create(&view, "x2", "db").unwrap();
    let both = "in use by the following services: web, db";
    check(remove_secret(&view, "s1"), &format!("IA: secret 'key' is {both}"));
    check(remove_config(&view, "c1"), &format!("IA: config 'key' is {both}"));
}

#[test]
fn payloads_to_which_an_update_can_return_cannot_be_removed() {
    let change = |status: Option<UpdateState>, action: FailureAction| {
        let mut spec = container(|_| {});
        spec.update = Some(UpdateConfig { failure_action: action.into(), ..Default::default() });
        write(&keys(), |transaction| {
            service::create(transaction, "x1".into(), &user("web"), NOW)?;
            let mut updated = Service::clone(service::get(transaction, "x1")?);
            updated.previous_spec = Some(std::mem::replace(&mut updated.spec, spec.into()));
            (updated.previous_spec_version, updated.spec_version) = (Some(0), Some(1));
            updated.update_status =
                status.map(|state| UpdateStatus { state: state.into(), ..Default::default() });
            Ok::<_, Error>(transaction.update(updated)?)
        })
    };
    let in_use = "IA: secret 'key' is in use by the following service: web";
    for (status, action, expected) in [
        (Some(UpdateState::Updating), FailureAction::Rollback, in_use),
        (Some(UpdateState::Paused), FailureAction::Rollback, in_use),
        (Some(UpdateState::Updating), FailureAction::Pause, "done"),
        (Some(UpdateState::Completed), FailureAction::Rollback, "done"),
        (None, FailureAction::Rollback, "done"),
    ] {
        let view = change(status, action).unwrap();
        check(write(&view, |transaction| secret::remove(transaction, "s1")), expected);
    }
}

#[test]
fn rollback_to_a_removed_secret_is_refused() {
    let view = keys();
    let create =
        write(&view, |transaction| service::create(transaction, "x1".into(), &user("web"), NOW));
    let view = create.unwrap();
    let free = ValidService::try_from(Some(container(|_| {}))).unwrap();
    let update = |view: &View, kind: UpdateKind| {
        let version = service::get(view, "x1").unwrap().meta.version;
        write(view, |transaction| service::update(transaction, "x1", version, &free, kind, NOW))
    };
    let view = update(&view, UpdateKind::Update).unwrap();
    check(update(&view, UpdateKind::Rollback), "done");
    let view = write(&view, |transaction| secret::remove(transaction, "s1")).unwrap();
    check(update(&view, UpdateKind::Rollback), "IA: secret not found: key");
}

#[test]
fn lists_match_any_name_filter_and_hide_internal_secrets() {
    let view = create_secret(&keys(), "s2", secret_spec("Token", 1)).unwrap();
    let own = wire::Secret { id: "s3".to_owned(), internal: true, ..wire::Secret::default() };
    let view = write(&view, |transaction| transaction.create(Secret::from(own))).unwrap();
    let secrets = |change: fn(&mut list_secrets_request::Filters)| {
        let mut filters = list_secrets_request::Filters::default();
        change(&mut filters);
        let found = list::secrets(&view, &ListSecretsRequest { filters: Some(filters) });
        found.into_iter().map(|secret| secret.id.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(secrets(|_| {}), ["s1", "s2"]);
    assert_eq!(secrets(|wanted| wanted.names = vec!["TOKEN".to_owned()]), ["s2"]);
    let either = secrets(|wanted| {
        wanted.names = vec!["token".to_owned()];
        wanted.id_prefixes = vec!["s1".to_owned()];
    });
    assert_eq!(either, ["s1", "s2"]);
    let labelled = secrets(|wanted| wanted.labels = [("tier".to_owned(), String::new())].into());
    assert!(labelled.is_empty());
    let name_prefixes = vec!["k".to_owned()];
    let filters = Some(list_configs_request::Filters { name_prefixes, ..Default::default() });
    assert_eq!(list::configs(&view, &ListConfigsRequest { filters }).len(), 1);
}
