//! Named situations of backups. The checkers run in each.

use std::time::Duration;

use actors::exec::STALL_TIMEOUT;
use protocol::swarm::{
    BackupKeys, BackupSet, InitBackupsRequest, RestoreJob, restore_step::Outcome,
};

use super::{
    BackupStory, INTERVAL_SECONDS, RUN_TIME_MAX, Sighting,
    application::{MountedGroup, UNMIRRORED_VOLUME},
    calm::Trouble,
    checks::home,
    faults::{OVERDUE_TIME, to_request},
    keys,
    restic::CaptureFault,
};
use crate::run::simulate;

const SEED: u64 = 1;
const INTERVAL: Duration = Duration::from_secs(INTERVAL_SECONDS);

fn with_story(scenario: impl AsyncFnOnce(&mut BackupStory)) {
    simulate(async || scenario(&mut Box::pin(BackupStory::begin(SEED)).await).await);
}

fn failure_of(story: &BackupStory, group: &MountedGroup) -> String {
    let set = story.site().view.state::<BackupSet>(group.repository).unwrap_or_default();
    set.failed_items().map(|item| item.failure.as_str()).collect()
}

/// Returns the node of the database, whose faults may let the restore fail.
async fn begin_restore_of_shop(story: &mut BackupStory) -> String {
    let request = to_request(MountedGroup::of("shop_data").owner());
    story.call(async |leader| leader.start_restore(&request).await).await.unwrap();

    story.calm.begin(Trouble::Machine);
    home(&story.site().view, "shop_data").unwrap()
}

fn outcomes(story: &BackupStory) -> Vec<Outcome> {
    let jobs = story.site().view.all_states::<RestoreJob>();
    jobs.flat_map(|job| job.steps).map(|step| step.outcome()).collect()
}

#[test]
fn false_report_of_a_node_fails_its_backup_and_deletes_nothing() {
    with_story(async |story| {
        let liars = [
            ("shop_data", CaptureFault::InventsId),
            ("stage_data", CaptureFault::RepeatsId),
            ("blog_data", CaptureFault::CondemnsSnapshot),
            ("lone_data", CaptureFault::CondemnsInCapitals),
        ];
        for (volume, fault) in liars {
            story.disturb_capture(MountedGroup::of(volume), fault);
        }

        story.watch(2 * INTERVAL).await;
        for (volume, fault) in liars {
            assert_ne!(failure_of(story, MountedGroup::of(volume)), "", "{fault:?}");
        }

        // A repository is first cleaned when it is half a day old.
        story.set_clocks_to_night();
        story.watch(INTERVAL).await;
        story.set_clocks_to_night();
        story.watch(INTERVAL).await;
        assert!(story.sightings.contains(&Sighting::SnapshotDeleted));
    });
}

#[test]
fn restore_ends_although_leaders_fail_between_its_volumes() {
    with_story(async |story| {
        story.ambushes = 3;

        story.restore(to_request(MountedGroup::of("shop_data").owner())).await;

        story.await_writers().await;
        assert!(story.sightings.contains(&Sighting::LeaderLostDuringRestore));
    });
}

#[test]
fn restore_waits_for_a_node_that_has_not_found_the_new_leader() {
    with_story(async |story| {
        let node = begin_restore_of_shop(story).await;
        story.site_mut().world.kill(&node);
        let world = &story.site().world;
        world.cut_power(world.leader().expect("a manager leads"));
        story.watch(Duration::from_secs(12)).await;

        story.heal().await;
        story.await_restores().await;

        assert_eq!(home(&story.site().view, "shop_data"), Some(node));
        assert_eq!(outcomes(story), [Outcome::Restored; 2]);
    });
}

#[test]
fn hung_restore_does_not_delay_one_on_another_node() {
    with_story(async |story| {
        story.disturb_capture(MountedGroup::of("shop_data"), CaptureFault::Hangs);
        let hung_node = Some(begin_restore_of_shop(story).await);
        let is_elsewhere = |volume: &&str| home(&story.site().view, volume) != hung_node;
        let volume = ["blog_data", "lone_data"].into_iter().find(is_elsewhere).unwrap();

        let request = to_request(MountedGroup::of(volume).owner());
        let job = story.call(async |leader| leader.start_restore(&request).await).await.unwrap();
        story.watch(STALL_TIMEOUT / 4).await;

        let job = story.site().view.state::<RestoreJob>(&job.id).unwrap();
        assert_eq!(job.steps[0].outcome(), Outcome::Restored);
        assert!(outcomes(story).contains(&Outcome::Pending));
    });
}

#[test]
fn task_waits_after_its_restore_has_failed_between_two_volumes() {
    with_story(async |story| {
        let node = begin_restore_of_shop(story).await;
        let disk = story.site().world.disk(&node).clone();
        let has_set_aside = |_: &BackupStory| {
            disk.volumes.borrow().keys().any(|name| name.starts_with("shop_data.before"))
        };
        story.watch_until("no volume is replaced", has_set_aside).await;

        story.site_mut().world.kill(&node);
        story.await_restores().await;
        story.heal().await;
        story.watch(RUN_TIME_MAX).await;

        assert_eq!(outcomes(story)[0], Outcome::Failed);
        assert!(!story.has_writer("shop_data"));
    });
}

#[test]
fn backups_go_on_after_their_last_snapshot_has_vanished() {
    with_story(async |story| {
        let group = MountedGroup::of("blog_data");
        story.destination.contents().remove_repository(group.repository);
        story.calm.begin(Trouble::Set(group.repository));
        story.watch(2 * INTERVAL).await;

        story.heal().await;
        story.watch(OVERDUE_TIME).await;

        assert_eq!(failure_of(story, group), "");
    });
}

#[test]
fn task_runs_again_although_the_disk_hangs_during_its_stop() {
    with_story(async |story| {
        let group = MountedGroup::of(UNMIRRORED_VOLUME);
        story.disturb_capture(group, CaptureFault::Hangs);

        story.set_clocks_to_night();
        story.watch(RUN_TIME_MAX).await;
        assert!(!story.has_writer(UNMIRRORED_VOLUME));

        story.watch(STALL_TIMEOUT).await;
        assert!(story.has_writer(UNMIRRORED_VOLUME));
        assert_ne!(failure_of(story, group), "");
    });
}

#[test]
fn nothing_is_deleted_if_the_marker_vanishes_during_the_upload() {
    with_story(async |story| {
        let group = MountedGroup::of("blog_data");
        story.set_clocks_to_night();
        story.watch(4 * INTERVAL).await;
        story.begin_night().await;

        story.disturb_capture(group, CaptureFault::Hangs);
        story.watch(INTERVAL).await;
        story.hide_marker();
        story.site().journal.borrow_mut().faults.clear();
        story.watch(INTERVAL).await;

        let set = story.site().view.state::<BackupSet>(group.repository).unwrap_or_default();
        assert!(set.cleaning_failure.contains("lacks the marker"), "{set:?}");
    });
}

#[test]
fn cluster_moves_only_to_a_copy_of_the_destination_that_has_all_its_snapshots() {
    with_story(async |story| {
        let group = MountedGroup::of("blog_data");
        let move_to = async |story: &mut BackupStory, destination: &str| {
            let keys = Some(BackupKeys { destination: destination.into(), ..keys() });
            let request = InitBackupsRequest { keys, ..Default::default() };
            story.call(async |leader| leader.init(request).await).await
        };
        assert_eq!(move_to(story, "/copy").await, Ok(()));

        story.destination.contents().remove_repository(group.repository);
        story.calm.begin(Trouble::Set(group.repository));

        assert!(move_to(story, "/partial").await.unwrap_err().contains("is not complete"));
    });
}
