//! Which spec an automatic rollback restores, after changes through the control service. Also tests which changes
//! resume a paused update.
//!
//! The tests number the variants of a spec: a service begins with `ORIGINAL`, and is updated to `BAD`.
//! `act(5, BAD_FAILS)` plays the nodes for 5 seconds, in which the tasks of `BAD` fail. With `RUNS`, all
//! tasks run.

use actors_manager::control::{
    logic::service::{UpdateKind, to_response, update},
    validate::ValidService,
};
use actors_runtime::supervision::Tree;
use protocol::{
    objects::{Service, Task},
    wire::{
        ContainerSpec, NetworkAttachmentConfig, ReplicatedService, ServiceSpec, UpdateConfig,
        service_spec::Mode, task_spec::Runtime, update_config::FailureAction,
    },
};

use super::{Cluster, Fate, restarted};
use crate::orchestrator::{
    task::replicas,
    testing::{run, service},
    updater::rollback_target,
};

/// The tasks of odd variants fail.
const BAD: u64 = 1;

/// The variant with which every service begins.
const ORIGINAL: u64 = 0;

const RUNS: Fate = |_| "running";
const BAD_FAILS: Fate = |task| if is_bad(task) { "failed" } else { "running" };

fn is_bad(task: &Task) -> bool {
    task.spec.force_update % 2 == BAD
}

/// Returns the variant of a spec, which these tests store in `force_update`.
fn variant_of(spec: &ServiceSpec) -> u64 {
    spec.task.as_ref().unwrap().force_update
}

async fn start(tree: &Tree, parallelism: u64, tasks: &str) -> Cluster {
    let mut task = restarted();
    let container = ContainerSpec { image: "host".to_owned(), ..Default::default() };
    task.runtime = Some(Runtime::Container(container));
    let mut service = service(3, &task);
    let failure_action = FailureAction::Rollback.into();
    let config = UpdateConfig { parallelism, failure_action, ..Default::default() };
    std::sync::Arc::make_mut(&mut service.spec).update = Some(config);
    // The versions of later specs are indexes of the store, which begins at 1.
    service.spec_version = Some(0);
    let cluster = Cluster::start(tree, &service, tasks).await;
    cluster
        .write(|tx| {
            let tasks: Vec<_> = tx.tasks().cloned().collect();
            for task in tasks {
                tx.update(Task { spec_version: Some(0), ..Task::clone(&task) }).unwrap();
            }
        })
        .await;
    cluster.lead(tree, cluster.environment.clone());
    cluster
}

const THREE: &str = "1:running@n1 2:running@n1 3:running@n1";

impl Cluster {
    fn service(&self) -> Service {
        Service::clone(self.store.view().service(&"s".into()).unwrap())
    }

    async fn request(&self, change: impl FnOnce(&mut ServiceSpec) + Send + 'static) {
        let now = self.environment.clock.now();
        self.write(move |tx| {
            let stored = tx.service(&"s".into()).unwrap().clone();
            let mut spec = ServiceSpec::clone(&stored.spec);
            change(&mut spec);
            let valid = ValidService::try_from(Some(spec)).unwrap();
            update(tx, "s", stored.meta.version, &valid, UpdateKind::Update, now).unwrap();
        })
        .await;
    }

    async fn update_to_variant(&self, variant: u64) {
        self.request(move |spec| spec.task.as_mut().unwrap().force_update = variant).await;
    }

    async fn scale(&self, replicas: u64) {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas }));
        self.request(move |spec| spec.mode = mode).await;
    }

    /// Lets the bad tasks fail, and checks the variant and the replicas after the rollback.
    async fn check_rollback(&self, variant: u64, count: u64) {
        self.act(20, BAD_FAILS).await;
        assert_eq!(self.status(), "RollbackCompleted: rollback completed");
        let service = self.service();
        let restored = (service.task_spec().unwrap().force_update, replicas(&service));
        assert_eq!(restored, (variant, Some(count)));
        assert_eq!(rollback_target(&service), None);
    }
}

#[test]
fn scaling_during_an_update_neither_hides_its_failures_nor_is_undone() {
    for parallelism in [0, 1] {
        run(async |tree| {
            let cluster = start(tree, parallelism, THREE).await;
            cluster.update_to_variant(BAD).await;
            cluster.act(1, RUNS).await;
            cluster.scale(4).await;

            let previous = cluster.service().previous_spec.unwrap();
            assert_eq!(variant_of(&previous), ORIGINAL);
            cluster.check_rollback(ORIGINAL, 4).await;
        });
    }
}

#[test]
fn rollback_passes_over_updates_that_have_not_completed() {
    run(async |tree| {
        let cluster = start(tree, 1, THREE).await;
        cluster.update_to_variant(2).await;
        cluster.act(10, RUNS).await;
        for variant in [3, 4, 5] {
            cluster.update_to_variant(variant).await;
            cluster.act(1, RUNS).await;
        }
        assert_eq!(to_response(&cluster.service()).stable, None);
        cluster.change(|service| service.history = Default::default()).await;
        cluster.check_rollback(2, 3).await;
    });
}

#[test]
fn spec_that_replaces_no_task_is_stable_at_once() {
    let label = |spec: &mut ServiceSpec| {
        spec.annotations.as_mut().unwrap().labels.insert("a".to_owned(), "b".to_owned());
    };
    run(async |tree| {
        let cluster = start(tree, 1, THREE).await;
        cluster.request(label).await;
        cluster.update_to_variant(BAD).await;
        cluster.check_rollback(0, 3).await;
        assert_eq!(cluster.service().spec.annotations.as_ref().unwrap().labels.len(), 1);
    });
    run(async |tree| {
        let cluster = start(tree, 1, "").await;
        cluster.update_to_variant(2).await;
        assert_eq!(rollback_target(&cluster.service()), None, "there are no tasks");
    });
}

#[test]
fn stable_spec_is_dropped_if_three_specs_exceed_a_transaction() {
    run(async |tree| {
        let cluster = start(tree, 1, THREE).await;
        let large = "x".repeat(actors_placement::spec::SPEC_BYTES_MAX - 1024);
        let label = |spec: &mut ServiceSpec| {
            spec.annotations.as_mut().unwrap().labels.insert("a".to_owned(), large);
        };
        cluster.request(label).await;
        cluster.update_to_variant(3).await;
        assert!(rollback_target(&cluster.service()).is_some(), "it is the previous one");
        cluster.update_to_variant(5).await;
        cluster.act(5, BAD_FAILS).await;
        assert!(cluster.status().starts_with("Paused"), "{}", cluster.status());
    });
}

#[test]
fn update_pauses_if_the_stable_spec_needs_a_removed_network() {
    run(async |tree| {
        let cluster = start(tree, 1, THREE).await;
        cluster.update_to_variant(BAD).await;
        let attach = |service: &mut Service| {
            let stable = std::sync::Arc::make_mut(service.previous_spec.as_mut().unwrap());
            let network = NetworkAttachmentConfig { target: "gone".into(), ..Default::default() };
            stable.task.as_mut().unwrap().networks = vec![network];
        };
        cluster.change(attach).await;
        cluster.act(5, BAD_FAILS).await;
        let status = cluster.status();
        assert!(status.starts_with("Paused") && status.ends_with("network gone"), "{status}");
    });
}

impl Cluster {
    /// Begins an update to `variant` that reacts to failures with `action`.
    async fn update_to_with_action(&self, variant: u64, action: FailureAction) {
        self.request(move |spec| {
            spec.task.as_mut().unwrap().force_update = variant;
            spec.update.as_mut().unwrap().set_failure_action(action);
        })
        .await;
    }
}

/// A cluster whose update has paused because its first new task has failed.
async fn paused_by_failure(tree: &Tree) -> Cluster {
    let one_at_a_time = 1;
    let cluster = start(tree, one_at_a_time, THREE).await;
    cluster.update_to_with_action(BAD, FailureAction::Pause).await;
    cluster.act(5, BAD_FAILS).await;

    assert!(cluster.status().starts_with("Paused"), "{}", cluster.status());
    cluster
}

#[test]
fn scaling_and_labels_keep_the_pause_and_the_previous_spec() {
    run(async |tree| {
        let cluster = paused_by_failure(tree).await;
        let paused = cluster.status();

        cluster.scale(4).await;
        let labels = [("a".to_owned(), "b".to_owned())].into();
        cluster.request(|spec| spec.annotations.as_mut().unwrap().labels = labels).await;
        cluster.act(5, BAD_FAILS).await;

        assert_eq!(cluster.status(), paused);
        let service = cluster.service();
        let previous = service.previous_spec.unwrap();
        assert_eq!(variant_of(&previous), ORIGINAL);
        assert_eq!(previous.mode, service.spec.mode, "a rollback must not undo the scaling");
    });
}

#[test]
fn unchanged_spec_resumes_a_paused_update_as_in_docker() {
    run(async |tree| {
        let cluster = paused_by_failure(tree).await;
        let paused = cluster.status();

        cluster.request(|_unchanged| {}).await;

        assert_ne!(cluster.status(), paused);
    });
}

/// A cluster whose update to the variant `BAD` has completed although all new tasks have failed.
async fn completed_despite_failures(tree: &Tree) -> Cluster {
    let all_at_once = 0;
    let cluster = start(tree, all_at_once, THREE).await;
    cluster.update_to_with_action(BAD, FailureAction::Continue).await;
    cluster.act(20, BAD_FAILS).await;

    assert_eq!(cluster.status(), "Completed: update completed");
    cluster
}

/// Begins another update, and returns the variant to which its failure would roll back.
async fn stable_variant_of_next_update(cluster: &Cluster) -> u64 {
    // Any variant other than `ORIGINAL` and `BAD` begins a new update.
    let next_variant = 3;
    cluster.update_to_with_action(next_variant, FailureAction::Rollback).await;

    let (_version, target) = rollback_target(&cluster.service()).unwrap();
    variant_of(&target)
}

#[test]
fn completed_update_whose_tasks_keep_failing_is_not_stable() {
    run(async |tree| {
        let cluster = completed_despite_failures(tree).await;
        cluster.act(20, BAD_FAILS).await;

        assert_eq!(stable_variant_of_next_update(&cluster).await, ORIGINAL);
    });
}

#[test]
fn completed_update_becomes_stable_when_its_tasks_work_later() {
    run(async |tree| {
        let cluster = completed_despite_failures(tree).await;
        cluster.act(20, RUNS).await;

        assert_eq!(stable_variant_of_next_update(&cluster).await, BAD);
    });
}
