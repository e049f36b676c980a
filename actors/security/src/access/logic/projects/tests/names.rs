//! The names of new objects, and the requests about images and kept logs.

use protocol::{
    defaults::SHARED_NAME_LABEL,
    swarm::{
        CheckPermissionsRequest, ImageRequest, IntendedCall, KeptLogSelector, Problem, ProblemList,
        ProblemSubject,
    },
};

use super::*;

fn secret_refusal(world: &World, annotations: Option<Annotations>) -> String {
    let request = wire::CreateSecretRequest {
        spec: Some(wire::SecretSpec { annotations, ..Default::default() }),
    };

    world.refusal("/docker.swarmkit.v1.Control/CreateSecret", &request)
}

#[test]
fn new_secret_has_an_own_project_and_its_name() {
    let world = World::new();

    assert_eq!(secret_refusal(&world, annotations("shop", "shop_key")), "");
    assert!(secret_refusal(&world, annotations("law", "law_key")).contains("use project law"));
    assert!(secret_refusal(&world, annotations("shop", "law_key")).contains("begin it with shop_"));
    assert!(
        secret_refusal(&world, Some(Annotations { name: "shop_key".into(), ..Default::default() }))
            .contains("add --label")
    );
}

#[test]
fn secret_cannot_pose_as_a_version_of_a_foreign_one() {
    let mut posing = annotations("shop", "shop_key").unwrap();
    posing.labels.insert(SHARED_NAME_LABEL.into(), "law_secret".into());

    assert!(secret_refusal(&World::new(), Some(posing)).contains("law_secret"));
}

#[test]
fn push_names_an_own_project_and_moves_no_foreign_tag() {
    let world = World::new();
    let refusal = |image: StoredImage| world.refusal("/swarm.v1.ClusterImages/CommitPush", &image);
    let over_foreign = StoredImage { projects: vec!["shop".into()], ..stored_image("law") };

    assert_eq!(refusal(stored_image("shop")), "");
    assert!(refusal(stored_image("law")).contains("use project law"));
    assert!(
        refusal(StoredImage { projects: Vec::new(), ..stored_image("shop") })
            .contains("add --project")
    );
    assert!(refusal(over_foreign).contains("take the image law-web"));
}

#[test]
fn foreign_image_is_as_unknown_as_a_missing_one() {
    let world = World::new();

    for method in ["ListImages", "RemoveImage"] {
        let refusal = |name: &str| {
            let request =
                ImageRequest { image: format!("swarm.invalid/{name}"), with_users: false };
            world
                .refusal(&format!("/swarm.v1.ClusterImages/{method}"), &request)
                .replace(name, "NAME")
        };

        assert_eq!(refusal("shop-web"), "");
        assert!(!refusal("law-web").is_empty());
        assert_eq!(refusal("law-web"), refusal("missing"));
    }
}

#[test]
fn kept_logs_are_those_of_own_projects() {
    let world = World::new();
    let is_allowed = |project: &str| {
        let kept = KeptLogSelector {
            project: project.into(),
            service_names: vec!["shop_web".into()],
            slot: None,
        };
        let selector = wire::LogSelector { kept: Some(kept), ..Default::default() };
        let request = wire::SubscribeLogsRequest { selector: Some(selector), options: None };
        world.refusal("/docker.swarmkit.v1.Logs/SubscribeLogs", &request).is_empty()
    };

    assert_eq!(["shop", "law", ""].map(is_allowed), [true, false, false]);
}

#[test]
fn untagged_image_of_another_project_does_not_block_a_name() {
    let mut world = World::new();
    let squatting =
        StoredImage { name: "shop-tools".into(), tags: Vec::new(), ..stored_image("law") };
    world.write(|tx| tx.put_state(&squatting.key(), &squatting)).unwrap();

    let own = StoredImage { name: "shop-tools".into(), ..stored_image("shop") };
    assert_eq!(world.refusal("/swarm.v1.ClusterImages/CommitPush", &own), "");
}

#[test]
fn image_of_the_last_release_can_be_pushed_again_by_its_only_user() {
    let mut world = World::new();
    let old = StoredImage { projects: Vec::new(), ..stored_image("shop") };
    let running = |project| {
        let mut spec = spec(project, "app");
        container(&mut spec).image = old.pinned();
        spec
    };
    let is_allowed = |world: &World| {
        world.refusal("/swarm.v1.ClusterImages/CommitPush", &stored_image("shop")).is_empty()
    };
    world.write(|tx| tx.put_state(&old.key(), &old)).unwrap();
    assert!(!is_allowed(&world));

    world.write(|tx| create_service(tx, running("shop")));
    assert!(is_allowed(&world));

    world.write(|tx| create_service(tx, running("law")));
    assert!(!is_allowed(&world));
}

#[test]
fn question_about_a_call_is_checked_like_that_call() {
    let request = wire::RemoveServiceRequest { service_id: "law_web".into() }.encode_to_vec();
    let call = IntendedCall {
        path: "/docker.swarmkit.v1.Control/RemoveService".into(),
        request: request.into(),
    };

    assert!(
        World::new()
            .refusal("/swarm.v1.Permissions/Check", &CheckPermissionsRequest { calls: vec![call] })
            .contains("not found")
    );
}

#[test]
fn visible_view_has_only_the_objects_of_own_projects() {
    use protocol::objects::Kind;
    let view = World::new().reach().visible_view();

    let kinds =
        [Kind::Service, Kind::Task, Kind::Network, Kind::Secret, Kind::Config, Kind::Resource];
    let ids = Vec::from_iter(
        kinds.into_iter().flat_map(|kind| view.all(kind)).map(|object| object.id().to_string()),
    );
    assert_eq!(ids, ["shop_web", "shop_task", "shop_net", "shop_secret", "shop_config"]);
}

#[test]
fn removed_operator_reaches_nothing() {
    let view = World::new().view;
    let reach = Reach::of_caller(
        &view,
        &Caller::Operator { name: "gone".into(), role: OperatorRole::Deployer },
    )
    .unwrap();

    assert_eq!(reach.visible_view().services().count(), 0);
}

#[test]
fn first_tag_cannot_reserve_a_name_that_another_project_would_choose() {
    let mut world = World::new();
    let built =
        StoredImage { name: "shop-a-web".into(), tags: Vec::new(), ..stored_image("shop-a") };
    world.write(|tx| tx.put_state(&built.key(), &built)).unwrap();
    let refusal = |name: &str| {
        world.refusal(
            "/swarm.v1.ClusterImages/CommitPush",
            &StoredImage { name: name.into(), ..stored_image("shop") },
        )
    };

    assert_eq!(refusal("shop/tools"), "");
    assert!(refusal("law-staging-web").contains("begin it with shop-"));
    assert!(refusal("shop-a-web").contains("take the image"));
}

#[test]
fn problems_of_another_project_cannot_make_the_own_ones_look_healthy() {
    let subject = Some(ProblemSubject { project: "law".into(), ..Default::default() });
    let narrowed = |omitted| {
        let mut list = ProblemList {
            problems: vec![Problem { subject: subject.clone(), ..Default::default() }],
            omitted,
        };
        World::new().reach().narrow_problems(&mut list).map(|()| list)
    };

    assert_eq!(narrowed(0), Ok(ProblemList::default()));
    assert!(narrowed(1).is_err());
}
