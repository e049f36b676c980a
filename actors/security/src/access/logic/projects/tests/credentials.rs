//! Deployers read a stand-in for the credentials of a registry, and can send it back.

use protocol::image::CREDENTIALS_STAND_IN as STAND_IN;

use super::*;
use crate::access::logic::{credentials::restore, visibility::ResponseFilter};

fn credentials_of(spec: &ServiceSpec) -> &str {
    spec.container().unwrap().pull_options.as_ref().map_or("", |options| &options.registry_auth)
}

/// Returns the credentials that a new service with a stand-in and an image gets.
fn restored(image: &str, is_limited: bool) -> String {
    let world = World::new();
    let mut sent = spec("shop", "new");
    container(&mut sent).image = image.to_owned();
    container(&mut sent).pull_options =
        Some(wire::container_spec::PullOptions { registry_auth: STAND_IN.into() });

    let request = wire::CreateServiceRequest { spec: Some(sent) }.encode_to_vec();
    let reach = is_limited.then(|| world.reach());
    let message =
        restore(rpc::find(CREATE_SERVICE).unwrap(), &request, &world.view, reach.as_ref())
            .unwrap()
            .unwrap();
    credentials_of(&wire::CreateServiceRequest::decode(&*message).unwrap().spec.unwrap()).to_owned()
}

#[test]
fn deployer_reads_a_stand_in_and_everything_else() {
    let stored = wire::Service::from(&**World::new().view.service(&"shop_web".into()).unwrap());
    let response = wire::GetServiceResponse { service: Some(stored.clone()) };
    let method = rpc::find("/docker.swarmkit.v1.Control/GetService").unwrap();

    let mut filtered = Vec::new();
    ResponseFilter::of(method, Some(OperatorRole::Deployer))
        .unwrap()
        .apply(method, &response.encode_to_vec(), &mut filtered)
        .unwrap();

    let mut expected = stored;
    container(expected.spec.as_mut().unwrap()).pull_options.as_mut().unwrap().registry_auth =
        STAND_IN.into();
    assert_eq!(wire::GetServiceResponse::decode(&*filtered).unwrap().service, Some(expected));
}

#[test]
fn stand_in_becomes_the_credentials_for_the_same_repository() {
    assert_eq!(restored("registry.test/shop/app:2", true), "shop_login");
}

#[test]
fn credentials_never_go_to_another_registry() {
    assert_eq!(restored("other.test/shop/app:1", true), "");
    assert_eq!(restored("other.test/shop/app:1", false), "");
}

#[test]
fn limited_deployer_gets_no_credentials_for_a_foreign_image() {
    assert_eq!(restored("registry.test/law/app:1", true), "");
}

#[test]
fn credentials_for_the_same_repository_precede_others_of_the_registry() {
    assert_eq!(restored("registry.test/shop/app:2", false), "shop_login");
    assert_eq!(restored("registry.test/law/app:2", false), "law_login");
}

#[test]
fn registry_of_a_mounted_image_is_asked_without_the_login_for_another() {
    let mut sent = spec("shop", "new");
    container(&mut sent).pull_options =
        Some(wire::container_spec::PullOptions { registry_auth: "own".into() });
    container(&mut sent).options.push("image-mount=/tools==other.test/tools:1".into());

    let request = wire::CreateServiceRequest { spec: Some(sent) }.encode_to_vec();
    let asked = World::new().check_encoded(CREATE_SERVICE, &request).unwrap();

    assert_eq!(
        asked,
        [WantedImage { name: "other.test/tools:1".into(), registry_auth: String::new() }]
    );
}
