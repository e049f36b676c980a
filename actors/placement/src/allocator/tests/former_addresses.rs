//! The addresses of a project's removed services.

use std::sync::Arc;

use protocol::{
    facts::labels::COMPOSE_LABEL,
    objects::{Object, Service},
};

use super::{Rig, configured, service};
use crate::former_addresses::remember;

fn of_project(name: &str) -> Object {
    let mut service = service(name, &[], &["net"]);
    let annotations = Arc::make_mut(&mut service.spec).annotations.get_or_insert_default();
    annotations.labels.insert(COMPOSE_LABEL.to_owned(), "true".to_owned());
    service.into()
}

/// Returns the allocator of a new leader after `api`, which had 10.1.0.2, was removed.
fn after_removal(subnet: &str) -> Rig {
    let mut rig = Rig::new([configured("net", &[(subnet, "", "")]).into(), of_project("api")]);

    let api = Service::clone(&rig.service("api"));
    rig.commit(|tx| remember(tx, &api).unwrap());
    rig.remove(api);

    rig.restarted()
}

#[test]
fn address_waits_for_a_service_with_the_same_name() {
    let mut rig = after_removal("10.1.0.0/24");

    rig.create([of_project("other")]);
    rig.create([of_project("api")]);

    assert_eq!(rig.virtual_addresses("api"), ["net 10.1.0.2/24"]);
}

#[test]
fn full_network_gives_the_address_to_another_service() {
    let mut rig = after_removal("10.1.0.0/30");

    rig.create([of_project("other")]);

    assert_eq!(rig.virtual_addresses("other"), ["net 10.1.0.2/30"]);
}
