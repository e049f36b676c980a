//! A volume passes from one task to the next without having two writers, and services that share it on
//! purpose do not wait for each other.

use tests::{data::DataWorld, stories::Story};

use super::{
    REQUIRE, VOLUME, assert_complains, deploy, file, seeds, settle, volume_calls, with_world,
};

/// Runs a scenario in which `db` has started, and no task may ever write to the volume beside another.
fn with_database(scenario: impl AsyncFnOnce(&mut DataWorld)) {
    with_world(1, async |world| {
        world.expect_one_writer(VOLUME);
        deploy(world, &[("db", REQUIRE)]).await;
        scenario(world).await;
    });
}

/// Returns a file with `db` and `postgres` on one worker, each with the given volume.
fn file_with_volumes(of_db: &str, of_postgres: &str) -> String {
    let common = format!("image: db, {REQUIRE}, {}", super::node_constraint("== w1"));
    format!(
        "volumes: {{v: , w: , x: }}\nservices:
          db: {{{common}, volumes: ['{of_db}:/v']}}
          postgres: {{{common}, volumes: ['{of_postgres}:/v']}}"
    )
}

#[test]
#[ignore = "long: --include-ignored"]
fn volume_has_one_writer_under_random_renames_and_faults() {
    for seed in seeds() {
        assert_eq!(Story::Writers.failure(seed), None, "seed {seed}");
    }
}

#[test]
fn renamed_service_says_what_it_waits_for() {
    with_database(async |world| {
        world.remove_all().await.unwrap();
        world.apply(&file(&[("postgres", REQUIRE)])).await.unwrap();
        world.watch(1).await;

        assert_complains(world, "of a_db, which writes to volume a_v");
    });
}

#[test]
fn node_that_was_cut_off_stops_a_forgotten_writer_first() {
    with_database(async |world| {
        let home = world.hosts("a_db.1");
        world.kill(&home);
        world.remove_all().await.unwrap();
        world.forget_tasks().await.unwrap();
        deploy(world, &[("postgres", REQUIRE)]).await;

        world.start(&home);
        settle(world).await;

        assert_eq!(world.writers_of(VOLUME), ["a_postgres.1"]);
    });
}

#[test]
fn update_with_start_first_has_one_writer() {
    with_database(async |world| {
        let keys =
            format!("{REQUIRE}, command: [v2], deploy: {{update_config: {{order: start-first}}}}");
        deploy(world, &[("db", &keys)]).await;

        assert_eq!(world.writers_of(VOLUME), ["a_db.1"]);
    });
}

#[test]
fn volume_passes_between_two_services_that_stay() {
    with_world(1, async |world| {
        world.expect_one_writer(VOLUME);
        world.apply(&file_with_volumes("v", "w")).await.unwrap();
        settle(world).await;

        world.apply(&file_with_volumes("x", "v")).await.unwrap();
        settle(world).await;

        assert_eq!(world.writers_of(VOLUME), ["a_postgres.1"]);
    });
}

#[test]
fn services_that_swap_their_volumes_do_not_block_each_other() {
    with_world(1, async |world| {
        world.expect_one_writer(VOLUME);
        world.apply(&file_with_volumes("v", "w")).await.unwrap();
        settle(world).await;

        world.apply(&file_with_volumes("w", "v")).await.unwrap();
        settle(world).await;

        assert_eq!(world.writers_of(VOLUME), ["a_postgres.1"]);
        assert_eq!(world.writers_of("a_w"), ["a_db.1"]);
    });
}

#[test]
fn container_that_opens_a_bound_volume_causes_a_warning() {
    with_database(async |world| {
        world.disk(&world.hosts("a_db.1")).has_outside_user.set(true);
        let service = world.view().service_named("a_db").unwrap().id.clone();

        let answer = volume_calls(world).warnings(service.as_str()).await.unwrap();

        assert!(answer.warnings.concat().contains("`docker stop outsider`"), "{answer:?}");
    });
}
