//! The steps of `node replace` and `cluster rebuild`, and what must hold after them.

use std::time::Duration;

use actors::{
    control::logic::node,
    environment::testing::BEGINNING,
    store::{View, ViewBuilder},
};
use prost::Message;
use protocol::{
    restore::{INDEX_GAP, mark_rehearsal, mark_restored},
    state::BACKUP_SETTINGS_KEY,
    swarm::{
        BackupSettings, BackupStanding, RestoreRequest, RunBackupsRequest, restore_request::Scope,
    },
    wire::{StoreSnapshot, node_status::State},
};
use rand::RngExt;
use tokio::time::Instant;

use super::{
    BackupStory, INTERVAL_SECONDS, RUN_TIME_MAX, Sighting, WAIT_TIMEOUT, application,
    calm::Trouble, checks::home, destination::ClusterName, site::Site,
};
use crate::data::{DataWorld, NODES};

/// The blank servers of the rebuilt cluster.
const NEW_NODES: [&str; 2] = ["w4", "w5"];

/// Long enough for a cluster to begin and end a run of each set.
const TURN_TIME: Duration = Duration::from_secs(INTERVAL_SECONDS + RUN_TIME_MAX.as_secs());

impl BackupStory {
    /// Loses the node of a database, restores its data on other nodes while leaders fail, and lets the node return.
    pub(super) async fn replace_node(&mut self) {
        self.await_writers().await;
        let home_of = |story: &Self, volume| home(&story.site().view, volume).unwrap_or_default();
        let lost = NODES.into_iter().find(|node| *node == home_of(self, "shop_data"));
        let lost = lost.expect("a worker has the database");
        let volumes =
            Vec::from_iter(application::volumes().filter(|one| home_of(self, one) == lost));

        self.lose_node(lost).await;
        self.ambushes = self.random.random_range(0..=3);
        self.restore(request(Scope::LostNodeId(lost.to_owned()))).await;
        for volume in &volumes {
            assert_ne!(home_of(self, volume), lost, "restores: {volume} stays on a lost node");
        }

        // The client may be lost before it removes the node.
        self.await_writers().await;
        if self.random.random() {
            self.remove_node(lost).await;
        }

        self.heal().await;
        self.watch(TURN_TIME).await;
        for volume in &volumes {
            let is_open = self.site().world.disk(lost).is_open(volume);
            assert!(!is_open, "restores: {lost} has returned, and still writes to {volume}");
            assert_ne!(home_of(self, volume), lost, "restores: {volume} goes back to its old copy");
        }
    }

    /// Cuts a worker off or kills it, and waits until it is down.
    async fn lose_node(&mut self, lost: &'static str) {
        self.calm.begin(Trouble::Machine);
        self.site_mut().lost_nodes.insert(lost);
        self.site_mut().world.kill(lost);
        if self.random.random() {
            self.site().world.crash_tasks(lost);
        }

        let is_down = |story: &Self| {
            let node = story.site().view.node(&lost.into());
            node.is_some_and(|node| node.status.state() == State::Down)
        };
        self.watch_until("convergence: a lost node is not down", is_down).await;
    }

    async fn remove_node(&mut self, id: &'static str) {
        let end = Instant::now() + WAIT_TIMEOUT;

        while self.site().view.node(&id.into()).is_some() {
            assert!(Instant::now() < end, "convergence: {id} cannot be removed");

            let world = &self.site().world;
            let now = world.now();
            world.write(move |tx| node::remove(tx, id, true, &Default::default(), now)).await.ok();
            self.tick().await;
        }
    }

    /// Rebuilds the cluster from the destination while the original one still runs, and lets the new one take over, unless
    /// it is a rehearsal.
    pub(super) async fn rebuild_cluster(&mut self, is_rehearsal: bool) {
        self.start_rebuilt_cluster(is_rehearsal).await;

        self.restore(request(Scope::AllLostData(true))).await;
        self.await_writers().await;

        // The original cluster deletes snapshots tonight, which the rebuilt one may still list.
        self.begin_night().await;
        self.watch(Duration::from_secs(INTERVAL_SECONDS)).await;

        let all_sets = RunBackupsRequest::default();
        let run = self.call(async |leader| leader.request_runs(&all_sets).await).await;
        assert!(run.is_err(), "writer: a restored cluster accepts a run by hand");
        self.assert_writer(ClusterName::Original);

        if is_rehearsal {
            self.call(async |leader| leader.take_over().await).await.ok();
            self.assert_writer(ClusterName::Original);
            self.sightings.insert(Sighting::Rehearsed);
        } else {
            self.take_over().await;
        }
    }

    async fn start_rebuilt_cluster(&mut self, is_rehearsal: bool) {
        let seed = self.random.random();
        let saved = self.destination.contents().newest_state.clone().expect("the state is saved");
        let objects = as_restored(&saved, is_rehearsal);
        let storage = self.destination.storage_for(ClusterName::Rebuilt);
        let seconds = self.site().now() / 1000 + 1 - BEGINNING;

        // The checkers of the original cluster run meanwhile.
        let mut starting = Box::pin(DataWorld::restored(seed, storage.clone(), objects, seconds));
        let world = loop {
            tokio::select! {
                biased;
                world = &mut starting => break world,
                () = self.tick() => {}
            }
        };
        let mut site = Site::new(ClusterName::Rebuilt, world, storage);
        site.lost_nodes.extend(NODES);
        self.sites.push(site);
        self.tick().await;

        for node in NEW_NODES {
            self.site_mut().add_worker(node).await;
        }
        for node in NODES {
            self.remove_node(node).await;
        }
        self.watch(Duration::from_secs(5)).await;
    }

    async fn take_over(&mut self) {
        let patience = Duration::from_millis(self.random.random_range(0..800));
        self.call_within(patience, async |leader| leader.take_over().await).await.ok();

        let repeated = self.call(async |leader| leader.take_over().await).await;
        repeated.expect("writer: a restored cluster can take over");
        self.assert_writer(ClusterName::Rebuilt);

        // Each cluster would now delete the snapshots that it has let expire.
        self.begin_night().await;
        self.watch(RUN_TIME_MAX).await;
        self.back_up_by_hand().await;

        let original = self.sites[0].view.state::<BackupSettings>(BACKUP_SETTINGS_KEY);
        let standing = original.unwrap_or_default().standing();
        assert_eq!(standing, BackupStanding::Superseded, "writer: the original cluster");
        self.sightings.insert(Sighting::TakenOver);
    }

    fn assert_writer(&self, expected: ClusterName) {
        let writer = self.destination.contents().writer();
        assert_eq!(writer, Some(expected), "writer: the marker has the wrong cluster");
    }
}

fn request(scope: Scope) -> RestoreRequest {
    RestoreRequest { scope: Some(scope), ..Default::default() }
}

/// Returns the objects with which `swarmd restore` lets a manager begin.
fn as_restored(saved: &View, is_rehearsal: bool) -> View {
    let mut builder = ViewBuilder::default();

    for field in saved.encode_fields() {
        let mut objects = StoreSnapshot::decode(&*field).expect("the store has encoded it");
        mark_restored(&mut objects);
        if is_rehearsal {
            mark_rehearsal(&mut objects);
        }
        builder.add_fields(&objects).expect("the objects are valid");
    }
    builder.finish(saved.index() + INDEX_GAP)
}
