//! Which changes of specs leave data behind.

use protocol::{
    anonymous_volume::name_in_files,
    wire::{ContainerSpec, Mount, Service, ServiceSpec, mount::Type, task_spec::Runtime},
};

use super::{super::left_without_record, *};
use crate::planner::Running;

/// Returns a service of the project `shop`. Each mount is a volume and its target.
fn service(key: &str, mounts: &[(&str, &str)]) -> ServiceSpec {
    let mounts =
        mounts.iter().map(|(volume, target)| Mount::of_project_volume("shop", volume, target));
    let container = ContainerSpec { mounts: mounts.collect(), ..Default::default() };

    let mut spec = ServiceSpec::default();
    spec.annotations.get_or_insert_default().name = format!("shop_{key}");
    spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
    spec.edit_facts(|facts| facts.project = "shop".into());
    spec
}

fn losses(deployed: &[&ServiceSpec], wanted: &[&ServiceSpec], facts: &DataFacts) -> usize {
    let mut running = Running::new();
    for &spec in deployed {
        let service = Service { spec: Some(spec.clone()), ..Default::default() };
        running.insert(spec.name().to_owned(), service);
    }
    left_without_record(wanted, &[], facts, &running).len()
}

#[test]
fn data_may_move_to_another_path_unless_the_old_path_gets_other_data() {
    let deployed = service("db", &[("rows", "/old")]);
    let moved = service("db", &[("rows", "/new")]);
    let replaced = service("db", &[("rows", "/new"), ("empty", "/old")]);
    let images = [("shop_db".to_owned(), ImagePaths { paths: vec!["/old".into()] })].into();
    let declaring_old_path = DataFacts { images, ..Default::default() };

    assert_eq!(losses(&[&deployed], &[&moved], &DataFacts::default()), 0);
    assert_eq!(losses(&[&deployed], &[&replaced], &DataFacts::default()), 1);
    assert_eq!(losses(&[&deployed], &[&moved], &declaring_old_path), 1);
}

#[test]
fn mount_that_moves_one_level_up_or_down_leaves_data_behind() {
    let outer = service("db", &[("rows", "/app")]);
    let inner = service("db", &[("rows", "/app/data")]);

    assert_eq!(losses(&[&inner], &[&outer], &DataFacts::default()), 1);
    assert_eq!(losses(&[&outer], &[&inner], &DataFacts::default()), 1);
}

#[test]
fn service_may_drop_data_that_another_one_goes_on_writing() {
    let database = service("db", &[("rows", "/data")]);
    let backup = service("backup", &[("rows", "/data")]);
    let losses_with =
        |wanted: &[&ServiceSpec]| losses(&[&database, &backup], wanted, &DataFacts::default());

    assert_eq!(losses_with(&[&database, &service("backup", &[])]), 0);
    assert_eq!(losses_with(&[&service("db", &[]), &service("backup", &[])]), 2);
    assert_eq!(losses_with(&[&service("db", &[("empty", "/data")]), &backup]), 1);
}

#[test]
fn named_volume_below_a_folder_of_a_staying_service_stays_in_use() {
    let mut web = service("web", &[("/shop", "/app"), ("uploads", "/app/uploads")]);
    web.container_mut().unwrap().mounts[0].set_type(Type::Bind);
    let worker = service("worker", &[("uploads", "/uploads")]);

    let mut running = Running::new();
    for spec in [web, worker] {
        running.insert(spec.name().to_owned(), Service { spec: Some(spec), ..Default::default() });
    }

    let wanted = service("worker", &[]);
    let staying = ["shop_web".to_owned()];
    assert!(left_without_record(&[&wanted], &staying, &DataFacts::default(), &running).is_empty());
}

#[test]
fn only_the_owner_of_an_anonymous_volume_loses_it_to_another_mount() {
    let volume = name_in_files("shop", "db", "/data");
    let database = service("db", &[(volume.as_str(), "/data")]);
    let backup = service("backup", &[(volume.as_str(), "/data")]);
    let losses_with =
        |wanted: &[&ServiceSpec]| losses(&[&database, &backup], wanted, &DataFacts::default());

    assert_eq!(losses_with(&[&database, &service("backup", &[("own", "/data")])]), 0);
    assert_eq!(losses_with(&[&service("db", &[("own", "/data")]), &backup]), 1);
}

#[test]
fn service_with_another_image_is_no_heir_at_a_common_path() {
    let running = |key: &str, image: &str, target: &str| {
        let mut spec = service(key, &[(key, target)]);
        spec.container_mut().unwrap().image = image.into();
        spec.annotations
            .get_or_insert_default()
            .labels
            .insert(crate::NAMESPACE_LABEL.into(), "shop".into());
        spec
    };

    for (old_image, new_image, target, expected) in [
        ("redis:7", "minio/minio", "/data", 0),
        ("redis:7", "docker.io/library/redis:8", "/data", 1),
        ("swarm.invalid/shop-old", "swarm.invalid/shop-new", "/data", 1),
        ("mysql", "mariadb", "/var/lib/mysql", 1),
    ] {
        let old = running("old", old_image, target);
        let new = running("new", new_image, target);

        assert_eq!(losses(&[&old], &[&new], &DataFacts::default()), expected, "{new_image}");
    }
}

/// Returns the findings for a service with the folder `/srv` at `/data`, which gets a further mount.
fn findings_with(mount: &Mount, is_deployed: bool, facts: &DataFacts) -> Vec<Finding> {
    let mut plain = service("db", &[("/srv", "/data")]);
    plain.container_mut().unwrap().mounts[0].set_type(Type::Bind);
    let mut wanted = plain.clone();
    wanted.container_mut().unwrap().mounts.push(mount.clone());

    let spec = Some(if is_deployed { wanted.clone() } else { plain });
    let running = Running::from([("shop_db".to_owned(), Service { spec, ..Default::default() })]);
    left_without_record(&[&wanted], &[], facts, &running)
}

fn tmpfs(target: &str) -> Mount {
    Mount { r#type: Type::Tmpfs.into(), target: target.into(), ..Default::default() }
}

#[test]
fn new_mount_without_data_is_named_and_is_a_harm_over_files() {
    let read_only = Mount { readonly: true, ..Mount::of_project_volume("shop", "seed", "/data/a") };
    let with_files = DataFacts { filled_paths: vec!["/srv/a".into()], ..Default::default() };

    for mount in [read_only, tmpfs("/data/a")] {
        assert!(findings_with(&mount, false, &with_files)[0].is_harm);
        assert!(!findings_with(&mount, false, &DataFacts::default())[0].is_harm);
    }
}

#[test]
fn deployed_mount_and_file_with_settings_hide_no_data() {
    let facts = DataFacts::default();

    assert!(findings_with(&tmpfs("/data/a"), true, &facts).is_empty());
    assert!(findings_with(&tmpfs("/data/app.conf"), false, &facts).is_empty());
}

#[test]
fn advice_does_not_lead_to_a_folder_that_is_gone() {
    let mut spec = service("db", &[("/shop/data", "/data")]);
    spec.container_mut().unwrap().mounts[0].set_type(Type::Bind);
    let deployed = Service { spec: Some(spec), ..Default::default() };
    let running = Running::from([("shop_db".to_owned(), deployed)]);
    let facts = DataFacts { replaced_paths: vec!["/shop/data".into()], ..Default::default() };

    let findings = left_without_record(&[&service("db", &[])], &[], &facts, &running);

    assert!(findings[0].is_harm);
    assert!(findings[0].message.contains("/shop/data was moved"), "{findings:?}");
}
