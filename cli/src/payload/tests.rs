//! Tests of the versions of secrets and configs, and of their pages.

use std::slice::from_ref;

use prost_types::Timestamp;
use protocol::wire::{Annotations, Driver, Meta, Secret, SecretSpec};

use super::{PayloadKind, page, versions};

/// An object whose ID is `id-` and its name. The label is that of a version, if it has one.
fn object(name: &str, shared: Option<&str>) -> Secret {
    let labels = shared.map(|shared| ("swarm.name".to_owned(), shared.to_owned()));
    let labels = labels.into_iter().collect();
    let annotations = Annotations { name: name.to_owned(), labels, ..Annotations::default() };
    let spec = SecretSpec { annotations: Some(annotations), ..SecretSpec::default() };
    Secret { id: format!("id-{name}"), spec: Some(spec), ..Secret::default() }
}

/// Two versions of `key`, and objects with similar names.
fn objects() -> Vec<Secret> {
    vec![
        object("key.10", Some("key")),
        object("key", None),
        object("key.9", Some("key")),
        object("key.77", None),
        object("key.pem", None),
    ]
}

/// The name and the label of a new version.
fn next(name: &str, objects: &[Secret]) -> (String, Option<String>) {
    let mut new = Annotations { name: name.to_owned(), ..Annotations::default() };
    versions::name_next(&mut new, objects);
    (new.name, new.labels.remove("swarm.name"))
}

#[test]
fn new_version_has_the_next_number_and_the_shared_name() {
    let check = |name: &str, objects: &[Secret], expected: &str, shared: Option<&str>| {
        let expected = (expected.to_owned(), shared.map(str::to_owned));
        assert_eq!(next(name, objects), expected, "{name}");
    };
    check("key", &[], "key", None);
    check("key", &objects()[1..2], "key.2", Some("key"));
    check("key", &objects()[2..3], "key.10", Some("key"));
    check("key", &objects(), "key.78", Some("key"));
    check("key.9", &objects(), "key.78", Some("key"));
    check("key.77", &objects(), "key.77.2", Some("key.77"));
    check("other", &objects(), "other", None);
}

#[test]
fn new_object_cannot_become_the_first_version_of_others() {
    let refused = |name: &str, objects: &[Secret]| {
        let checked = versions::check_first(PayloadKind::Secret, name, objects);
        checked.err().map(|error| error.to_string())
    };
    let later = "secret key has a later version, key.10: add --replace";
    assert_eq!(refused("key", &objects()[..1]).as_deref(), Some(later));
    assert_eq!(refused("key", &objects()[1..2]), None, "the manager refuses the same name");
    for name in ["key.77", "key.78", "other"] {
        assert_eq!(refused(name, &objects()), None, "{name}");
    }
}

#[test]
fn newest_version_is_found_by_the_shared_name_and_by_each_version() {
    let objects = objects();
    let newest = |name| versions::newest(name, &objects).map(versions::name);
    assert_eq!(newest("key"), Some("key.10"));
    assert_eq!(newest("key.77"), Some("key.77"));
    assert_eq!(newest("key.9"), None, "it is one version");
    for (id, expected) in [("id-key", "key.10"), ("id-key.9", "key.10"), ("id-key.77", "key.77")] {
        let found = versions::newest_of(id, &objects).map(versions::name);
        assert_eq!(found, Some(expected), "{id}");
    }
    assert_eq!(versions::newest_of("id-other", &objects), None);
}

#[test]
fn versions_are_requested_by_the_beginning_of_their_names() {
    for (name, shared) in [("key", "key"), ("key.2", "key"), ("a.b", "a.b"), ("a.b.3", "a.b")] {
        let filters = versions::filters(name);
        assert_eq!(filters.names, [shared]);
        assert_eq!(filters.name_prefixes, [format!("{shared}.")]);
    }
}

#[test]
fn listings_match_swarmkit() {
    let mut secret = object("key", None);
    secret.meta = Some(Meta { created_at: Some(Timestamp::default()), ..Meta::default() });
    let expected = "\
ID        Name    Driver    Created
--        ----    ------    -------
id-key    key               a long while ago
";
    assert_eq!(page::listing(PayloadKind::Secret, from_ref(&secret), false), expected);
    let driver = Driver { name: "vault".to_owned(), ..Driver::default() };
    secret.spec.as_mut().unwrap().driver = Some(driver);
    assert!(page::listing(PayloadKind::Secret, from_ref(&secret), false).contains("  vault  "));
    let configs = page::listing(PayloadKind::Config, from_ref(&secret), false);
    assert_eq!(configs.lines().next(), Some("ID        Name    Created"));
    assert_eq!(page::listing(PayloadKind::Config, from_ref(&secret), true), "id-key\n");
}

#[test]
fn page_of_a_config_ends_with_its_data() {
    let mut config = object("key.2", Some("key"));
    let created_at = Some(Timestamp { seconds: 1_000_000_000, nanos: 0 });
    config.meta = Some(Meta { created_at, ..Meta::default() });
    let head = [
        "ID                  : id-key.2\n",
        "Name                : key.2\n",
        "Labels              \n",
        "  swarm.name        : key\n",
        "Created             : 2001-09-09T01:46:40Z\n",
    ];
    let head = head.concat();
    assert_eq!(page::page(&config), head, "as for a secret");
    config.spec.as_mut().unwrap().data = b"a\tb\xff".to_vec().into();
    let expected = head + "Payload:\n\na\tb\\xff\n";
    assert_eq!(page::page(&config), expected, "the data keeps its tabs");
}
