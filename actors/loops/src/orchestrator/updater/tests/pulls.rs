//! Updates of containers: an old task stops only when the image is on the node of its replacement, unless the old
//! task holds something without which the replacement gets no node, such as an address or a volume.

use std::{sync::Arc, time::Duration};

use actors_manager::control::logic::{
    explain,
    updates::{pause, resume},
};
use actors_placement::pull::only_pulls;
use actors_runtime::supervision::Tree;
use actors_state::reconciler::ControlLoop;
use actors_state::store::Transaction;
use protocol::{
    objects::{Node, Service, Task, TaskState},
    swarm::ExplainRequest,
    wire::{
        self, ContainerSpec, Placement, ResourceRequirements, Resources, TaskSpec, UpdateConfig,
        node_status::State,
        restart_policy::RestartCondition,
        service_spec::Mode,
        task_spec::Runtime,
        update_config::{FailureAction, UpdateOrder},
    },
};
use tokio::time::sleep;

use super::{Cluster, Fate, RUNS_IF_PLACED, act, one_by_one, report, restarted, running, updated};
use crate::orchestrator::{
    constraint_enforcer::ConstraintEnforcer,
    task::is_wanted,
    testing::{GLOBAL, change, change_node, offer, run},
};
use protocol::reason::PULLED;

const FOUR: &str = "1!:running@n1 2!:running@n1 3!:running@n2 4!:running@n2";
const COMPLETED: &str = "Completed: update completed";

/// How pulls end.
#[derive(Clone, Copy)]
enum Registry {
    Silent,
    Refuses,
    Delivers,
}

fn container() -> TaskSpec {
    let container = ContainerSpec { image: "web".to_owned(), ..Default::default() };
    TaskSpec { runtime: Some(Runtime::Container(container)), ..restarted() }
}

fn cpus(nano_cpus: i64) -> Resources {
    Resources { nano_cpus, ..Default::default() }
}

/// Two tasks fill a node.
fn reserving() -> TaskSpec {
    let resources = ResourceRequirements { reservations: Some(cpus(1)), ..Default::default() };
    TaskSpec { resources: Some(resources), ..container() }
}

async fn start(tree: &Tree, service: &Service, tasks: &str) -> Cluster {
    let cluster = Cluster::start(tree, service, tasks).await;
    let offers = ["n1", "n2"].into_iter();
    let offers = |tx: &mut _| offers.for_each(|id| change_node(tx, id, |n| offer(n, cpus(2))));
    cluster.write(offers).await;
    cluster.schedule(tree);
    ControlLoop::start(tree, &cluster.store, &cluster.environment, ConstraintEnforcer::new);
    cluster.lead(tree, cluster.environment.clone());
    cluster
}

impl Cluster {
    /// Lets the nodes pull and act. Returns the lowest and the highest number of running tasks.
    async fn pull(&self, seconds: u64, registry: Registry) -> (usize, usize) {
        let mut counts = (usize::MAX, 0);
        for _ in 0..seconds * 10 {
            let now = self.environment.clock.now();
            self.write(move |tx| {
                act(tx, now, RUNS_IF_PLACED);
                let pulling = tx.tasks().filter(|task| only_pulls(task));
                let pulling = pulling.filter(|task| task.status.state == TaskState::ASSIGNED);
                for mut task in pulling.map(|task| Task::clone(task)).collect::<Vec<_>>() {
                    match registry {
                        Registry::Silent => {}
                        Registry::Refuses => report(tx, &task, now, TaskState::REJECTED),
                        Registry::Delivers => {
                            task.status.message = PULLED.into();
                            report(tx, &task, now, TaskState::PREPARING);
                        }
                    }
                }
            })
            .await;
            let running = running(&self.store.view());
            counts = (counts.0.min(running), counts.1.max(running));
            sleep(Duration::from_millis(100)).await;
        }
        counts
    }

    /// The nodes of the new tasks that should run.
    fn new_nodes(&self) -> String {
        let view = self.store.view();
        let new = view.tasks().filter(|task| is_wanted(task) && task.spec.force_update == 0);
        let mut nodes: Vec<_> = new.map(|task| task.node_id.as_str()).collect();
        nodes.sort_unstable();
        nodes.join(" ")
    }
}

fn all_at_once(action: FailureAction) -> UpdateConfig {
    UpdateConfig { failure_action: action.into(), ..UpdateConfig::default() }
}

#[test]
fn image_that_cannot_be_pulled_stops_no_task() {
    for (action, status, tasks_max) in [
        // Further attempts are the restart delay apart.
        (FailureAction::Continue, "Updating", 4 + 4 * 6),
        (FailureAction::Pause, "Paused", 12),
        (FailureAction::Rollback, "RollbackCompleted", 12),
    ] {
        run(async |tree| {
            let cluster = start(tree, &updated(all_at_once(action), &container()), FOUR).await;
            assert_eq!(cluster.pull(20, Registry::Refuses).await, (4, 4), "{action:?}");
            assert!(cluster.status().starts_with(status), "{}", cluster.status());
            let view = cluster.store.view();
            let old = view.tasks().filter(|task| task.update_iteration == 0 && is_wanted(task));
            assert_eq!(old.count(), 4);
            assert!((8..=tasks_max).contains(&view.tasks().count()), "{}", view.tasks().count());
        });
    }
}

#[test]
fn replacements_are_placed_as_if_the_old_tasks_had_stopped() {
    let placement = Some(Placement { max_replicas: 2, ..Default::default() });
    let limited = TaskSpec { placement, ..container() };
    let start_first = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() };
    let uneven = "1!:running@n1 2!:running@n1 3!:running@n1 4!:running@n1";
    for (name, config, spec, tasks) in [
        ("room everywhere", one_by_one(), container(), FOUR),
        ("an empty node", one_by_one(), container(), uneven),
        ("an empty node, all at once", UpdateConfig::default(), container(), uneven),
        ("full nodes", one_by_one(), reserving(), FOUR),
        ("full nodes, all at once", UpdateConfig::default(), reserving(), FOUR),
        ("full nodes, new tasks first", start_first, reserving(), FOUR),
        ("replicas per node", one_by_one(), limited.clone(), FOUR),
        ("replicas per node, all at once", UpdateConfig::default(), limited, FOUR),
    ] {
        run(async |tree| {
            let cluster = start(tree, &updated(config, &spec), tasks).await;
            assert_eq!(cluster.pull(10, Registry::Silent).await, (4, 4), "{name}");
            let placed = cluster.new_nodes().matches('n').count();
            assert_eq!(placed, if config.parallelism == 0 { 4 } else { 1 }, "{name}");
            let (_, most) = cluster.pull(50, Registry::Delivers).await;
            assert_eq!((most, &*cluster.status()), (4, COMPLETED), "{name}");
            assert_eq!(cluster.new_nodes(), "n1 n1 n2 n2", "{name}");
        });
    }
}

#[test]
fn update_with_start_first_keeps_the_replicas_apart() {
    let start_first = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() };

    // If the old tasks counted, the nodes would tie, and one of these orders would end on a single node.
    for tasks in ["1!:running@n1 2!:running@n2", "1!:running@n2 2!:running@n1"] {
        run(async |tree| {
            let mut service = updated(start_first, &container());
            let replicated = wire::ReplicatedService { replicas: 2 };
            Arc::make_mut(&mut service.spec).mode = Some(Mode::Replicated(replicated));
            let cluster = start(tree, &service, tasks).await;

            cluster.pull(50, Registry::Delivers).await;

            assert_eq!(cluster.status(), COMPLETED, "{tasks}");
            assert_eq!(cluster.new_nodes(), "n1 n2", "{tasks}");
        });
    }
}

#[test]
fn replacement_that_starts_slowly_does_not_push_the_others_off_its_node() {
    let order = UpdateOrder::StartFirst.into();
    let two_at_once = UpdateConfig { order, parallelism: 2, ..UpdateConfig::default() };
    let first_is_slow: Fate = |task| match task.slot {
        1 if task.update_iteration != 0 && !task.node_id.is_empty() => "starting",
        _ => RUNS_IF_PLACED(task),
    };

    // If both tasks of the first slot counted, the nodes would tie, and one of these orders would end uneven.
    for tasks in [
        "1!:running@n1 2!:running@n2 3!:running@n1 4!:running@n2",
        "1!:running@n2 2!:running@n1 3!:running@n2 4!:running@n1",
    ] {
        run(async |tree| {
            let cluster = start(tree, &updated(two_at_once, &container()), tasks).await;

            cluster.act(50, first_is_slow).await;

            assert_eq!(cluster.new_nodes(), "n1 n1 n2 n2", "{tasks}");
        });
    }
}

#[test]
fn starting_replacement_and_its_predecessor_both_keep_their_reservations() {
    run(async |tree| {
        let order = UpdateOrder::StartFirst.into();
        let all_at_once = UpdateConfig { order, parallelism: 0, ..UpdateConfig::default() };
        let mut service = updated(all_at_once, &reserving());
        let replicated = wire::ReplicatedService { replicas: 3 };
        Arc::make_mut(&mut service.spec).mode = Some(Mode::Replicated(replicated));
        let cluster = start(tree, &service, "1!:running@n1 2!:running@n2 3!:running@n2").await;

        cluster.act(10, |task| if task.node_id.is_empty() { "new" } else { "starting" }).await;

        // Two of the new tasks have no node.
        assert_eq!(cluster.new_nodes().trim(), "n1");
    });
}

#[test]
fn global_task_pulls_in_the_room_of_its_predecessor() {
    run(async |tree| {
        let mut spec = reserving();
        spec.resources.as_mut().unwrap().reservations = Some(cpus(2));
        let mut service = updated(UpdateConfig::default(), &spec);
        Arc::make_mut(&mut service.spec).mode = Some(GLOBAL);
        let cluster = start(tree, &service, "0!:running@n1 0!:running@n2").await;
        assert_eq!(cluster.pull(5, Registry::Silent).await, (2, 2));
        cluster.pull(10, Registry::Delivers).await;
        assert_eq!((&*cluster.new_nodes(), &*cluster.status()), ("n1 n2", COMPLETED));
    });
}

#[test]
fn replacement_that_loses_its_node_is_tried_elsewhere() {
    run(async |tree| {
        let two = "1!:running@n1 2!:running@n1";
        let mut spec = container();
        spec.restart.get_or_insert_default().set_condition(RestartCondition::None);
        let cluster = start(tree, &updated(one_by_one(), &spec), two).await;
        cluster.pull(1, Registry::Silent).await;
        assert_eq!(cluster.new_nodes(), "n2");
        cluster.write(|tx| change_node(tx, "n2", |n| n.status.set_state(State::Down))).await;
        assert_eq!(cluster.pull(1, Registry::Silent).await, (2, 2));
        cluster.pull(2, Registry::Delivers).await;
        assert_eq!((&*cluster.new_nodes(), running(&cluster.store.view())), ("n1 n1", 2));
    });
}

#[test]
fn paused_update_stops_no_task_for_a_pulled_image() {
    run(async |tree| {
        let cluster = start(tree, &updated(UpdateConfig::default(), &container()), FOUR).await;
        cluster.pull(1, Registry::Silent).await;
        let now = cluster.environment.clock.now();
        cluster.write(move |tx| pause(tx, "s", now).unwrap()).await;
        assert_eq!(cluster.pull(5, Registry::Delivers).await, (4, 4));
        cluster.write(move |tx| resume(tx, "s", now).unwrap()).await;
        cluster.pull(10, Registry::Delivers).await;
        assert_eq!(cluster.status(), COMPLETED);
    });
}

const HELD_VOLUME: &str = "data";

/// A replacement that gets no node, with the status that the allocator or the scheduler gave it.
struct BlockedTask {
    state: TaskState,
    error: &'static str,
    /// The source of its mount.
    volume: &'static str,
}

/// Attaches a task to the network `a` and to [`HELD_VOLUME`].
fn attach_network_and_volume(task: &mut Task) {
    let network = Some(wire::Network { id: "a".into(), ..Default::default() });
    task.networks = [wire::NetworkAttachment { network, ..Default::default() }].into();

    let volume = wire::VolumeAttachment { source: HELD_VOLUME.into(), ..Default::default() };
    task.volumes = [volume].into();
}

/// Finds the replacement, which so far only pulls its image, and gives it the mount and the status of
/// `blocked`.
fn block_replacement(tx: &mut Transaction, blocked: &BlockedTask) {
    let id = tx.tasks().find(|task| only_pulls(task)).unwrap().id.clone();
    change(tx, id.as_str(), |task| {
        task.status.state = blocked.state;
        task.status.err = blocked.error.into();

        let spec = Arc::make_mut(&mut task.spec);
        let mount = wire::Mount { source: blocked.volume.into(), ..Default::default() };
        spec.container_mut().unwrap().mounts = vec![mount];
        // No node meets this constraint. Without it, the replacement could take over on the old task's
        // node, and would not count as blocked by the volume.
        spec.placement.get_or_insert_default().constraints = vec!["node.id==none".into()];
    });
}

/// Whether an update stops the old task while its replacement is blocked as `new` describes. The old
/// task is attached to the network `a` and has `HELD_VOLUME`.
async fn stops_old_task(tree: &Tree, new: BlockedTask) -> bool {
    let service = updated(one_by_one(), &reserving());
    // Slot 1 has the outdated (`!`) task `t1`, which runs on the node `n1`.
    let cluster = Cluster::start(tree, &service, "1!:running@n1").await;
    cluster.lead(tree, cluster.environment.clone());
    sleep(Duration::from_secs(1)).await;

    let block = move |tx: &mut Transaction| {
        change(tx, "t1", attach_network_and_volume);
        block_replacement(tx, &new);
    };
    cluster.write(block).await;
    sleep(Duration::from_secs(5)).await;

    !is_wanted(cluster.store.view().task(&"t1".into()).unwrap())
}

#[test]
fn old_task_stops_first_if_it_holds_an_address_of_the_full_network() {
    run(async |tree| {
        // `stops_old_task` attaches the old task to the network `a`.
        let error = "could not find an available IP in network a: 6 of 6";
        let new = BlockedTask { state: TaskState::NEW, error, volume: HELD_VOLUME };

        assert!(stops_old_task(tree, new).await);
    });
}

#[test]
fn old_task_stays_if_another_network_is_full() {
    run(async |tree| {
        // `stops_old_task` attaches the old task only to the network `a`.
        let error = "could not find an available IP in network b: 6 of 6";
        let new = BlockedTask { state: TaskState::NEW, error, volume: HELD_VOLUME };

        assert!(!stops_old_task(tree, new).await);
    });
}

#[test]
fn old_task_stays_while_its_network_is_being_allocated() {
    run(async |tree| {
        // The old task is attached to the network `a`, but stopping the task would not speed up the
        // allocation.
        let error = "network a not allocated yet";
        let new = BlockedTask { state: TaskState::NEW, error, volume: HELD_VOLUME };

        assert!(!stops_old_task(tree, new).await);
    });
}

#[test]
fn old_task_stops_first_if_it_holds_the_volume_that_the_new_one_needs() {
    run(async |tree| {
        let error = "cannot fulfill requested CSI volume mounts on 1 node";
        let new = BlockedTask { state: TaskState::PENDING, error, volume: HELD_VOLUME };

        assert!(stops_old_task(tree, new).await);
    });
}

#[test]
fn old_task_stays_if_the_new_one_lacks_another_volume() {
    run(async |tree| {
        let error = "cannot find volume to satisfy mount with source other";
        let new = BlockedTask { state: TaskState::PENDING, error, volume: "other" };

        assert!(!stops_old_task(tree, new).await);
    });
}

#[test]
fn old_task_stays_if_constraints_block_the_new_one() {
    run(async |tree| {
        let error = "scheduling constraints not satisfied on 2 nodes";
        let new = BlockedTask { state: TaskState::PENDING, error, volume: HELD_VOLUME };

        assert!(!stops_old_task(tree, new).await);
    });
}

#[test]
fn explanation_names_the_task_that_runs_during_the_pull_and_a_full_disk() {
    run(async |tree| {
        let cluster = start(tree, &updated(one_by_one(), &container()), "1!:running@n1").await;
        cluster.pull(1, Registry::Silent).await;
        let reason = || {
            let request = ExplainRequest { service_id: "s".into(), ..Default::default() };
            explain::answer(&cluster.store.view(), &request).unwrap().tasks.remove(0).reason
        };
        assert!(reason().ends_with("task t1 runs until the image is pulled"), "{}", reason());
        let fill = |node: &mut Node| {
            Arc::make_mut(node.description.get_or_insert_default()).set_disk_error("full".into());
        };
        let node = cluster.new_nodes();
        cluster.write(move |tx| change_node(tx, &node, fill)).await;
        assert_eq!(reason(), "the disk of its node is full or not writable: full");
    });
}

#[test]
fn outdated_task_that_only_pulls_is_not_kept_beside_its_successor() {
    run(async |tree| {
        let start_first = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() };
        // Both tasks of the slot are outdated: `t1` is stopping, and `t2` only pulls.
        let tasks = "1!:running>shutdown@n1 1!:assigned>preparing@n2";
        let cluster = start(tree, &updated(start_first, &container()), tasks).await;
        sleep(Duration::from_secs(1)).await;
        assert!(!is_wanted(cluster.store.view().task(&"t2".into()).unwrap()));
    });
}
