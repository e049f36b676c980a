//! A move that loses its client, its leader or a disk, or is cancelled.

use actors::{control::Error, exec::STALL_TIMEOUT};
use protocol::swarm::{CancelMoveRequest, MoveProgress, VolumeMove, volume_move::Phase};
use tests::data::NODES;
use tokio::sync::mpsc;

use super::*;

/// The two nodes of a move.
struct Route {
    source: String,
    target: &'static str,
}

impl Route {
    /// Deploys `db`, and selects another node for it.
    async fn of_new_database(world: &mut DataWorld) -> Self {
        let source = deploy(world, &[("db", REQUIRE)]).await;
        let target = NODES.into_iter().find(|node| *node != source).expect("three workers");
        Self { source, target }
    }

    fn request(&self) -> BindVolumeRequest {
        bind_to(self.target)
    }
}

/// Begins a move, and drops its call when the copy begins.
async fn lose_client(world: &mut DataWorld, request: BindVolumeRequest) {
    let (progress, mut reports) = mpsc::channel::<MoveProgress>(1);
    let copy_begins = async {
        while reports.recv().await.is_some_and(|report| !report.message.starts_with("copying")) {}
    };

    tokio::select! {
        biased;
        outcome = volume_calls(world).move_volume(request, progress) => panic!("too early: {outcome:?}"),
        () = copy_begins => {}
    }
}

/// Leaves a move of `db` in the phase `COPYING`, without a client.
async fn unattended_move(world: &mut DataWorld) -> Route {
    let route = Route::of_new_database(world).await;
    lose_client(world, route.request()).await;
    route
}

async fn run_to_end(world: &mut DataWorld, request: BindVolumeRequest) -> Result<(), Error> {
    let (unread_progress, _) = mpsc::channel(1);
    volume_calls(world).move_volume(request, unread_progress).await
}

/// Checks what `volume ls` says about moves.
async fn assert_listed(world: &mut DataWorld, expected: &str) {
    let copies = volume_calls(world).list(Default::default()).await.expect("a leader").volumes;
    assert!(copies.iter().any(|copy| copy.last_move.contains(expected)), "{copies:?}");
}

fn phases(world: &DataWorld) -> Vec<Phase> {
    world.view().all_states::<VolumeMove>().map(|stored| stored.phase()).collect()
}

#[test]
fn move_survives_its_client() {
    with_world(1, async |world| {
        let route = unattended_move(world).await;

        assert_eq!(settled_host(world).await, route.target);
    });
}

#[test]
fn repeated_request_follows_the_same_move() {
    with_world(1, async |world| {
        let route = unattended_move(world).await;

        run_to_end(world, route.request()).await.unwrap();

        assert_eq!(phases(world), [Phase::Moved]);
    });
}

#[test]
fn listing_and_waiting_task_show_the_move() {
    with_world(1, async |world| {
        let Route { source, target } = unattended_move(world).await;

        assert_listed(world, &format!("is being moved from {source} to {target} (copying)")).await;
        assert_complains(world, &format!("is being moved to {target}"));
    });
}

#[test]
fn cancelled_move_stops_copying_and_restarts_the_task_at_the_source() {
    with_world(1, async |world| {
        let route = unattended_move(world).await;

        let request = CancelMoveRequest { name: VOLUME.into(), ..Default::default() };
        volume_calls(world).cancel_move(request).await.unwrap();

        assert_eq!(settled_host(world).await, route.source);
        assert!(world.disk(route.target).volumes.borrow().is_empty());
    });
}

#[test]
fn new_leader_aborts_the_move_and_records_why() {
    with_world(1, async |world| {
        let route = unattended_move(world).await;

        crash_leader(world);

        assert_eq!(settled_host(world).await, route.source);
        assert_listed(world, "the leader has changed").await;
    });
}

#[test]
fn hung_disk_holds_the_task_only_for_a_limited_time() {
    with_world(1, async |world| {
        let route = unattended_move(world).await;

        world.disk(route.target).is_hung.set(true);
        world.watch(STALL_TIMEOUT.as_secs()).await;

        assert_eq!(settled_host(world).await, route.source);
        assert_listed(world, "no progress").await;
    });
}
