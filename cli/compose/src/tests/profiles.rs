//! What the services of inactive profiles mean for the others.

use protocol::wire::service_spec::Mode;

use super::service;

#[test]
fn stack_names_its_inactive_services() {
    let stack = service("^  b: {image: x, profiles: [debug]}").stack();
    assert_eq!(Vec::from_iter(stack.inactive_services), ["demo_b"]);
}

#[test]
fn secret_of_only_inactive_services_is_not_read() {
    let folder = service(
        "secrets: [both]\n^  b: {image: x, profiles: [debug], secrets: [both, own]}\n\
         ^secrets: {both: {content: x}, own: {file: none}, unused: {content: x}}",
    );
    let keys: Vec<_> =
        folder.stack().secrets.own.iter().map(|one| one.place.key.to_string()).collect();
    assert_eq!(keys, ["secrets.both", "secrets.unused"]);
}

#[test]
fn service_that_an_inactive_one_awaits_is_a_job() {
    let folder = service(
        "^  b: {image: x, profiles: [p], depends_on: {a: {condition: service_completed_successfully}}}",
    );
    assert!(matches!(folder.spec().mode, Some(Mode::ReplicatedJob(_))));
}
