//! Objects that an admin shares, and those that projects use together already.

use protocol::{
    objects::Kind,
    swarm::{ChangeSharingRequest, SharedKind},
};

use super::*;
use crate::access::logic::projects::{change_sharing, forget_volume, keep_uses};

impl World {
    fn share(&mut self, kind: SharedKind, name: &str, pattern: &str) {
        let request = ChangeSharingRequest {
            kind: kind.into(),
            name: name.into(),
            added_projects: vec![pattern.into()],
            ..Default::default()
        };

        assert_eq!(self.write(|tx| change_sharing(tx, &request)).unwrap().projects, [pattern]);
    }

    fn unshare_network(&mut self) -> Result<(), Error> {
        let request = ChangeSharingRequest {
            name: "law_net".into(),
            removed_projects: vec!["shop".into()],
            ..Default::default()
        };

        self.write(|tx| change_sharing(tx, &request)).map(drop)
    }
}

fn in_foreign_network() -> ServiceSpec {
    with_network(spec("shop", "guest"), "law_net")
}

#[test]
fn shared_network_can_be_joined_but_not_removed() {
    let mut world = World::new();
    world.assert_refuses(in_foreign_network(), "not found");

    world.share(SharedKind::SharedNetwork, "law_net", "shop");

    world.assert_allows(in_foreign_network());
    let removal = wire::RemoveNetworkRequest { network_id: "law_net".into(), ..Default::default() };
    assert!(
        world.refusal("/docker.swarmkit.v1.Control/RemoveNetwork", &removal).contains("do not own")
    );
}

#[test]
fn sharing_with_other_projects_gives_nothing() {
    let mut world = World::new();
    world.share(SharedKind::SharedNetwork, "law_net", "shop_*");

    world.assert_refuses(in_foreign_network(), "not found");
}

#[test]
fn sharing_ends_only_when_the_project_has_stopped_using_the_object() {
    let mut world = World::new();
    world.share(SharedKind::SharedNetwork, "law_net", "shop");
    world.write(|tx| create_service(tx, in_foreign_network()));
    assert!(
        world
            .unshare_network()
            .unwrap_err()
            .to_string()
            .contains("shop_guest uses network law_net")
    );

    world.write(|tx| tx.remove(Kind::Service, &"shop_guest".into())).unwrap();
    world.unshare_network().unwrap();

    world.assert_refuses(in_foreign_network(), "not found");
}

#[test]
fn sharing_does_not_pass_to_a_later_object_of_another_owner() {
    let mut world = World::new();
    world.share(SharedKind::SharedNetwork, "law_net", "shop");

    let spec = Some(wire::NetworkSpec {
        annotations: annotations("tax", "law_net"),
        ..Default::default()
    });
    world.write(|tx| tx.remove(Kind::Network, &"law_net".into())).unwrap();
    world
        .write(|tx| {
            tx.create(Network::from(wire::Network {
                id: "law_net".into(),
                spec,
                ..Default::default()
            }))
        })
        .unwrap();

    world.assert_refuses(in_foreign_network(), "not found");
}

#[test]
fn what_projects_use_together_stays_shared_after_a_removal() {
    let mut world = World::new();
    let guest = with_volume(in_foreign_network(), "law_data", None);
    world.write(|tx| create_service(tx, guest.clone()));
    world.assert_allows(guest.clone());

    world.write(|tx| {
        let removed = tx.service(&"shop_guest".into()).unwrap().clone();
        keep_uses(tx, &removed);
        tx.remove(Kind::Service, &"shop_guest".into()).unwrap();
    });

    world.assert_allows(guest);
}

#[test]
fn shared_volume_cannot_be_claimed_and_is_forgotten_with_its_data() {
    let mut world = World::new();
    world.share(SharedKind::SharedVolume, "law_data", "shop");
    let mounting = |creator| with_volume(spec("shop", "guest"), "law_data", creator);

    world.assert_allows(mounting(None));
    world.assert_refuses(mounting(Some("shop")), "declare it as external");

    world.write(|tx| forget_volume(tx, "law_data")).unwrap();
    world.assert_refuses(mounting(None), "use volume law_data");
}

#[test]
fn shared_repository_needs_no_answer_of_its_registry() {
    let mut world = World::new();
    world.share(SharedKind::SharedImage, "registry.test/law/app:9", "shop-pr-*");

    assert!(world.reach().may_use_repository("registry.test/law/app:1"));
    assert!(!world.reach().may_use_repository("registry.test/law/db:1"));
}

#[test]
fn alias_in_a_shared_network_cannot_get_the_connections_of_others() {
    let mut world = World::new();
    world.share(SharedKind::SharedNetwork, "law_net", "shop");
    let with_alias = |network: usize, alias: &str| {
        let mut spec = in_foreign_network();
        spec.task.as_mut().unwrap().networks[network].aliases.push(alias.into());
        spec
    };

    world.assert_allows(with_alias(0, "api.stripe.com"));
    world.assert_allows(with_alias(1, "web"));
    world.assert_refuses(with_alias(1, "api.stripe.com"), "in a shared network");
    world.assert_refuses(with_alias(1, "law_web"), "in a shared network");
}

#[test]
fn unbound_volume_keeps_its_owner_after_its_service() {
    let mut world = World::new();
    world.write(|tx| {
        create_service(tx, with_volume(spec("shop_a", "web"), "shop_a_data", Some("shop_a")))
    });

    world.write(|tx| {
        let removed = tx.service(&"shop_a_web".into()).unwrap().clone();
        keep_uses(tx, &removed);
        tx.remove(Kind::Service, &"shop_a_web".into()).unwrap();
    });

    world.assert_refuses(
        with_volume(spec("shop", "new"), "shop_a_data", Some("shop")),
        "take the volume name shop_a_data",
    );
}

#[test]
fn use_is_recorded_for_its_project_alone() {
    let mut world = World::new();
    world.write(|tx| create_service(tx, with_network(spec("shop-pr-1", "web"), "law_net")));
    let removed = world.view.service(&"shop-pr-1_web".into()).unwrap().clone();

    world.write(|tx| keep_uses(tx, &removed));

    let question = ChangeSharingRequest { name: "law_net".into(), ..Default::default() };
    assert_eq!(world.write(|tx| change_sharing(tx, &question)).unwrap().projects, ["shop-pr-1"]);
}

#[test]
fn secret_of_a_route_cannot_be_unshared() {
    let mut world = World::new();
    world.share(SharedKind::SharedSecret, "law_secret", "shop");
    world.write(|tx| {
        create_service(
            tx,
            with_route(spec("shop", "site"), "host=www.shop.test,tls=secret:law_secret"),
        )
    });

    let request = ChangeSharingRequest {
        kind: SharedKind::SharedSecret.into(),
        name: "law_secret".into(),
        removed_projects: vec!["shop".into()],
        ..Default::default()
    };
    assert!(
        world
            .write(|tx| change_sharing(tx, &request))
            .unwrap_err()
            .to_string()
            .contains("shop_site uses")
    );
}

#[test]
fn pushed_image_is_shared_by_its_name_without_the_prefix() {
    let mut world = World::new();
    assert!(!world.reach().may_use_image(&stored_image("law")));

    world.share(SharedKind::SharedImage, "law-web", "shop");

    assert!(world.reach().may_use_image(&stored_image("law")));
}
