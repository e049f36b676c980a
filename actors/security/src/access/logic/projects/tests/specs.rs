//! What the spec of a service may claim.

use protocol::{
    compose_container::{CONTAINER_NAME_LABEL, ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_KEY_LABEL},
    swarm::{
        ChangeRequest, ComposeService, DeploymentChange, PrepareRequest, RunOptions, StackService,
        StartRunRequest, change_request::Change,
    },
    wire::{UpdateServiceRequest, update_service_request::Rollback},
};

use super::*;
use crate::access::logic::projects::check_volume_names;

fn new_service() -> ServiceSpec {
    spec("shop", "new")
}

#[test]
fn service_belongs_to_the_project_in_its_label_whatever_its_name() {
    let world = World::new();
    let labelled =
        |project, name| ServiceSpec { annotations: annotations(project, name), ..new_service() };

    world.assert_allows(spec("shop-pr-7", "web"));
    world.assert_refuses(labelled("law", "shop_new"), "use project law");
    world.assert_refuses(labelled("shop", "law_web"), "begin it with shop_");
    world
        .assert_refuses(ServiceSpec { annotations: None, ..new_service() }, "outside its projects");
}

#[test]
fn name_of_a_project_that_begins_with_the_own_is_foreign() {
    let mut world = World::new();
    world.write(|tx| {
        create_service(tx, with_volume(spec("shop_a", "b"), "shop_a_data", Some("shop_a")))
    });

    world.assert_refuses(spec("shop", "a_b"), "take the service name shop_a_b");
    world.assert_refuses(
        with_volume(new_service(), "shop_a_data", Some("shop")),
        "take the volume name shop_a_data",
    );
    world.assert_refuses(
        with_volume(new_service(), "shop_a_data", None),
        "take the volume name shop_a_data",
    );
    world.assert_allows(with_volume(new_service(), "shop_a_other", Some("shop")));
}

#[test]
fn two_projects_do_not_meet_in_a_volume_even_for_an_admin() {
    let mut world = World::new();
    world.write(|tx| {
        create_service(tx, with_volume(spec("shop_a", "web"), "shop_a_b", Some("shop_a")))
    });
    let is_allowed = |creator| {
        check_volume_names(&world.view, "shop", &[with_volume(new_service(), "shop_a_b", creator)])
            .is_ok()
    };

    assert!(!is_allowed(Some("shop")));
    assert!(is_allowed(None), "an external volume is shared on purpose");
}

#[test]
fn volume_is_an_own_one_or_has_a_new_name_of_the_project() {
    let world = World::new();

    world.assert_allows(with_volume(new_service(), "shop_data", None));
    world.assert_refuses(
        with_volume(new_service(), "law_data", None),
        "swarmctl volume share law_data shop",
    );
    world.assert_refuses(
        with_volume(new_service(), "law_future", Some("shop")),
        "use volume law_future",
    );
    world.assert_refuses(with_volume(new_service(), "shop_more", Some("law")), "use project law");
}

#[test]
fn container_cannot_pose_as_one_of_another_project() {
    for label in [PROJECT_LABEL, NAMESPACE_LABEL] {
        let mut posing = new_service();
        container(&mut posing).labels.insert(label.into(), "law".into());

        World::new().assert_refuses(posing, "use project law");
    }
}

#[test]
fn container_name_of_another_project_cannot_be_taken() {
    let named = |mut spec: ServiceSpec| {
        container(&mut spec).labels.insert(CONTAINER_NAME_LABEL.into(), "postgres".into());
        spec
    };
    let mut world = World::new();
    world.assert_allows(named(new_service()));

    world.write(|tx| create_service(tx, named(spec("law", "db"))));
    world.assert_refuses(named(new_service()), "take the container name postgres");
}

#[test]
fn name_of_a_replica_of_another_project_cannot_be_taken() {
    let mut foreign = spec("law", "db");
    let labels = [(PROJECT_LABEL, "law"), (SERVICE_KEY_LABEL, "db"), (ONE_OFF_LABEL, "False")];
    container(&mut foreign).labels.extend(labels.map(|(key, value)| (key.into(), value.into())));
    let mut world = World::new();
    world.write(|tx| create_service(tx, foreign));

    let mut named = new_service();
    container(&mut named).labels.insert(CONTAINER_NAME_LABEL.into(), "law-db-2".into());

    world.assert_refuses(named, "take the container name law-db-2");
}

#[test]
fn service_cannot_depend_on_a_foreign_one() {
    let facts = ComposeService {
        project: "shop".into(),
        healthy_dependencies: vec!["law_web".into()],
        ..Default::default()
    };

    World::new()
        .assert_refuses(ServiceSpec { compose: Some(facts.into()), ..new_service() }, "law_web");
}

#[test]
fn host_is_one_that_the_projects_have_or_that_is_granted() {
    let world = World::new();

    for route in ["shop.test/api", "7.preview.test", "*.preview.test"] {
        world.assert_allows(with_route(new_service(), route));
    }
    for route in ["law.test", "law.test/admin", "free.test", "*.test"] {
        world.assert_refuses(with_route(new_service(), route), "add a route for");
    }
}

#[test]
fn wildcard_grant_does_not_give_a_host_that_another_project_has() {
    let mut world = World::new();
    world.write(|tx| create_service(tx, with_route(spec("law", "demo"), "law.preview.test")));

    world.assert_refuses(
        with_route(new_service(), "law.preview.test/login"),
        "take the host law.preview.test",
    );
}

#[test]
fn route_cannot_use_a_foreign_secret() {
    let world = World::new();

    world
        .assert_allows(with_route(new_service(), "host=shop.test,path=/a,auth=secret:shop_secret"));
    world.assert_refuses(
        with_route(new_service(), "host=shop.test,path=/a,auth=secret:law_secret"),
        "use secret law_secret",
    );
    world.assert_refuses(
        with_route(new_service(), "host=shop.test,path=/a,tls=secret:law_secret"),
        "use secret law_secret",
    );
}

#[test]
fn port_is_one_that_the_projects_have_or_that_is_granted() {
    let mut world = World::new();
    world.write(|tx| create_service(tx, with_port(spec("law", "mail"), 9001)));

    for port in [0, 8080, 9000] {
        world.assert_allows(with_port(new_service(), port));
    }
    world.assert_refuses(with_port(new_service(), 5432), "publish port 5432");
    world.assert_refuses(with_port(new_service(), 9001), "take the port 9001");
}

#[test]
fn image_of_the_cluster_is_an_own_one() {
    let world = World::new();
    let running = |image: &str| {
        let mut spec = new_service();
        container(&mut spec).image = image.to_owned();
        spec
    };

    world.assert_allows(running("swarm.invalid/shop-web"));
    world.assert_refuses(running("swarm.invalid/law-web"), "has no image");
    world.assert_refuses(running(&stored_image("law").pinned()), "has no image");
}

#[test]
fn registry_is_asked_only_about_a_repository_that_is_new_to_the_projects() {
    let unproven = |image: &str| {
        let mut spec = new_service();
        container(&mut spec).image = image.to_owned();
        let request = wire::CreateServiceRequest { spec: Some(spec) }.encode_to_vec();
        Vec::from_iter(
            World::new()
                .check_encoded(CREATE_SERVICE, &request)
                .unwrap()
                .into_iter()
                .map(|wanted| wanted.name),
        )
    };

    assert_eq!(unproven("registry.test/shop/app:2"), [""; 0]);
    assert_eq!(unproven("registry.test/law/app:1"), ["registry.test/law/app:1"]);
}

#[test]
fn run_stays_in_the_project_of_its_service() {
    let world = World::new();
    let refusal = |project: &str| {
        let options = RunOptions {
            labels: [(PROJECT_LABEL.to_owned(), project.to_owned())].into(),
            ..Default::default()
        };
        let request = StartRunRequest {
            service_id: "shop_web".into(),
            options: Some(options.into()),
            ..Default::default()
        };
        world.refusal("/swarm.v1.Updates/StartRun", &request)
    };

    assert_eq!(refusal("shop"), "");
    assert!(refusal("law").contains("outside project shop"));
}

#[test]
fn rollback_cannot_take_back_a_host_that_another_project_has_got() {
    let mut world = World::new();
    let previous_spec = Some(with_route(new_service(), "law.test"));
    let service = wire::Service {
        id: "shop_new".into(),
        spec: Some(new_service()),
        previous_spec,
        ..Default::default()
    };
    world.write(|tx| tx.create(Service::from(service)).unwrap());

    let request = UpdateServiceRequest {
        service_id: "shop_new".into(),
        spec: Some(new_service()),
        rollback: Rollback::Previous.into(),
        ..Default::default()
    };
    assert!(
        world
            .refusal("/docker.swarmkit.v1.Control/UpdateService", &request)
            .contains("take the host law.test")
    );
}

#[test]
fn run_without_options_gets_the_project_of_its_service() {
    let request = StartRunRequest {
        service_id: "shop_web".into(),
        command: vec!["true".into()],
        ..Default::default()
    };

    assert_eq!(World::new().refusal("/swarm.v1.Updates/StartRun", &request), "");
}

#[test]
fn unknown_volume_cannot_be_reserved_without_an_owner() {
    World::new()
        .assert_refuses(with_volume(new_service(), "shop_a_data", None), "use volume shop_a_data");
}

#[test]
fn container_cannot_join_the_default_bridge() {
    let mut alone = new_service();
    alone.task.as_mut().unwrap().networks.clear();
    World::new().assert_refuses(alone.clone(), "default bridge");

    container(&mut alone).disable_network();
    World::new().assert_allows(alone);
}

#[test]
fn secret_of_a_route_cannot_be_mounted() {
    let mut world = World::new();
    let certificate = Some(Annotations { name: "certificate".into(), ..Default::default() });
    let secret = wire::Secret {
        id: "certificate".into(),
        spec: Some(wire::SecretSpec { annotations: certificate, ..Default::default() }),
        ..Default::default()
    };
    world.write(|tx| {
        tx.create(Secret::from(secret)).unwrap();
        create_service(
            tx,
            with_route(spec("shop", "site"), "host=www.shop.test,tls=secret:certificate"),
        );
    });
    world.assert_allows(with_route(
        new_service(),
        "host=www.shop.test,path=/api,tls=secret:certificate",
    ));

    let mut mounting = new_service();
    container(&mut mounting)
        .secrets
        .push(wire::SecretReference { secret_id: "certificate".into(), ..Default::default() });
    world.assert_refuses(mounting, "not found");
}

#[test]
fn wildcard_does_not_get_the_other_paths_of_a_foreign_host() {
    let mut world = World::new();
    world.write(|tx| create_service(tx, with_route(spec("law", "api"), "law.preview.test/api")));
    world.assert_refuses(with_route(new_service(), "*.preview.test"), "take the host");

    world.write(|tx| create_service(tx, with_route(spec("law", "site"), "law.preview.test")));
    world.assert_allows(with_route(new_service(), "*.preview.test"));
}

#[test]
fn name_under_a_foreign_wildcard_needs_a_grant_of_that_very_wildcard() {
    let mut world = World::new();
    world.write(|tx| {
        create_service(
            tx,
            with_route(with_route(spec("law", "all"), "*.law.preview.test"), "*.preview.test"),
        )
    });

    world.assert_refuses(with_route(new_service(), "www.law.preview.test"), "take the host");
    world.assert_allows(with_route(new_service(), "pr-1.preview.test"));
}

#[test]
fn conflict_over_the_port_of_the_proxy_names_no_foreign_service() {
    let mut world = World::new();
    world.write(|tx| create_service(tx, with_port(spec("law", "proxy"), 80)));

    world.assert_refuses(
        with_route(new_service(), "shop.test/api"),
        "while another project publishes",
    );
}

#[test]
fn service_that_is_not_deployed_needs_no_grant() {
    let unselected =
        StackService { spec: Some(with_port(new_service(), 8025)), ..Default::default() };
    let project = PrepareRequest {
        project: "shop".into(),
        unselected_services: vec![unselected],
        ..Default::default()
    };
    let deployment = DeploymentChange { project: Some(project), ..Default::default() };
    let request = ChangeRequest { change: Some(Change::Deployment(Box::new(deployment))) };

    assert_eq!(World::new().refusal("/swarm.v1.Changes/Submit", &request), "");
}
