//! Tests of the volume manager: its decisions as tables, then the actor with a plugin.

use std::time::Duration;

use std::sync::Arc;

use actors_manager::control::logic::{explain, volume::remove};
use actors_runtime::csi::{ControllerRequest, CsiController};
use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::testing;
use prost_types::Timestamp;
use protocol::{
    csi,
    objects::{Node, Object, Task, TaskState, TaskStatus},
    swarm::ExplainRequest,
    wire::{self, volume_publish_status::State, volume_spec::VolumeAvailability},
};
use tokio::{sync::watch, task::LocalSet, time::sleep};

use super::{
    logic::{
        calls::{CallTarget, next_calls},
        changes::VolumeChange,
    },
    *,
};

/// The created volume `v` for a single node, with these states on nodes.
fn volume(states: &[(&str, State)]) -> wire::Volume {
    let status = |(node, state): &(&str, State)| wire::VolumePublishStatus {
        node_id: (*node).into(),
        state: (*state).into(),
        // Only the leader knows the ID of a node that was removed.
        csi_node_id: if *node == "removed" { "csi-removed".into() } else { String::new() },
        ..Default::default()
    };
    let spec = wire::VolumeSpec {
        annotations: Some(wire::Annotations { name: "data".into(), ..Default::default() }),
        driver: Some(wire::Driver { name: "disks".into(), ..Default::default() }),
        access_mode: Some(wire::VolumeAccessMode::default()),
        ..Default::default()
    };
    wire::Volume {
        id: "v".into(),
        spec: Some(spec),
        volume_info: Some(wire::VolumeInfo { volume_id: "made".into(), ..Default::default() }),
        publish_status: states.iter().map(status).collect(),
        ..Default::default()
    }
}

/// The nodes `a` and `b` with the plugin and `bare` without, a volume, and a task with it on each
/// of `users`.
fn view(volume: wire::Volume, users: &[&str]) -> View {
    let node = |id: &str| {
        let (plugin_name, node_id) = ("disks".into(), format!("csi-{id}"));
        let info = wire::NodeCsiInfo { plugin_name, node_id, ..Default::default() };
        let csi_info = if id == "bare" { Vec::new() } else { vec![info] };
        let description = Some(wire::NodeDescription { csi_info, ..Default::default() });
        Object::from(Node::from(wire::Node { id: id.into(), description, ..Default::default() }))
    };
    let task = |node: &&str| {
        Object::from(Task {
            id: format!("on-{node}").into(),
            node_id: (*node).into(),
            desired_state: TaskState::RUNNING,
            status: TaskStatus { state: TaskState::PREPARING, ..TaskStatus::default() },
            volumes: [wire::VolumeAttachment { id: "v".into(), ..Default::default() }].into(),
            ..Task::default()
        })
    };
    let mut tx = Transaction::begin(&View::default());
    let objects = ["a", "b", "bare"].map(node).into_iter().chain(users.iter().map(task));
    objects.chain([Volume::from(volume).into()]).for_each(|one| tx.create(one).unwrap());
    tx.seal(1, Timestamp::default()).view
}

fn target(node: &str) -> CallTarget {
    CallTarget { node_id: node.into(), csi_node_id: format!("csi-{node}") }
}

fn stored(view: &View) -> &Volume {
    view.volume(&"v".into()).expect("it exists")
}

/// The statuses after a change, as text.
fn changed(view: &View, results: &[CallResult]) -> String {
    let text = |one: &wire::VolumePublishStatus| {
        format!("[{} {:?} {}]", one.node_id, one.state(), one.message).replace(" ]", "]")
    };
    match changes::change(view, stored(view), results) {
        None => "unchanged".to_owned(),
        Some(VolumeChange::Remove) => "removed".to_owned(),
        Some(VolumeChange::Update(volume)) => volume.body.publish_status.iter().map(text).collect(),
    }
}

#[test]
fn states_and_users_select_the_calls() {
    use {PluginCall::*, State::*};
    let check = |states: &[_], users: &[&str], calls: &[PluginCall], expected: &str| {
        let view = view(volume(states), users);
        assert_eq!(next_calls(&view, stored(&view)), calls, "{states:?}");
        let changed = changed(&view, &[]);
        assert!(
            changed.contains(expected) && changed.is_empty() == expected.is_empty(),
            "{changed}"
        );
    };
    check(&[("a", PendingPublish)], &["a"], &[Publish(target("a"))], "unchanged");
    check(&[("a", PendingPublish)], &[], &[Unpublish(target("a"))], "unchanged");
    check(&[("a", Published)], &[], &[], "unchanged");
    check(&[("a", PendingNodeUnpublish)], &[], &[], "unchanged");
    check(&[("a", PendingUnpublish)], &[], &[Unpublish(target("a"))], "unchanged");
    check(&[("removed", PendingNodeUnpublish)], &[], &[Unpublish(target("removed"))], "unchanged");
    // An empty node ID would unpublish the volume from all nodes.
    check(&[("unknown", PendingNodeUnpublish)], &[], &[], "");
    check(&[("bare", PendingPublish)], &[], &[], "");
    check(&[("bare", PendingPublish)], &["bare"], &[], "node bare has no CSI plugin disks");
    let moving = [("a", PendingNodeUnpublish), ("b", PendingPublish)];
    check(&moving, &["b"], &[], "[b PendingPublish node a has not released the volume yet]");
}

#[test]
fn volume_for_several_nodes_waits_for_a_task_that_may_still_write() {
    use {
        State::*,
        wire::volume_access_mode::{Scope, Sharing},
    };
    for (sharing, state, users, waits) in [
        (Sharing::None, PendingNodeUnpublish, &["b"][..], true),
        (Sharing::None, Published, &["b"], true),
        (Sharing::OneWriter, PendingNodeUnpublish, &["b"], true),
        (Sharing::OneWriter, Published, &["b"], true),
        (Sharing::OneWriter, Published, &["a", "b"], false),
        (Sharing::OneWriter, PendingUnpublish, &["b"], false),
        (Sharing::ReadOnly, PendingNodeUnpublish, &["b"], false),
        (Sharing::All, PendingNodeUnpublish, &["b"], false),
    ] {
        let mut volume = volume(&[("a", state), ("b", PendingPublish)]);
        let mode = volume.spec.as_mut().unwrap().access_mode.as_mut().unwrap();
        mode.set_scope(Scope::MultiNode);
        mode.set_sharing(sharing);
        let view = view(volume, users);
        let publishes =
            next_calls(&view, stored(&view)).contains(&PluginCall::Publish(target("b")));
        assert_eq!(publishes, !waits, "{sharing:?} {state:?} {users:?}");
    }
}

#[test]
fn data_is_deleted_only_on_request_and_after_the_last_node() {
    for (is_made, pending_delete, states, calls, expected) in [
        (false, false, &[][..], &[PluginCall::Create][..], "unchanged"),
        (false, true, &[], &[], "removed"),
        (true, false, &[], &[], "unchanged"),
        (true, true, &[("a", State::Published)], &[], "unchanged"),
        (true, true, &[], &[PluginCall::Delete], "unchanged"),
    ] {
        let mut volume = wire::Volume { pending_delete, ..volume(states) };
        volume.volume_info.take_if(|_| !is_made);
        let view = view(volume, &[]);
        assert_eq!((&*next_calls(&view, stored(&view)), &*changed(&view, &[])), (calls, expected));
    }
}

#[test]
fn results_change_the_status_once() {
    use State::*;
    let (publish, unpublish) =
        (PluginCall::Publish(target("a")), PluginCall::Unpublish(target("a")));
    let published = || (publish.clone(), Ok(ControllerResponse::Published(BTreeMap::new())));
    let unpublished = || (unpublish.clone(), Ok(ControllerResponse::Unpublished));
    let failed = |call: &PluginCall| (call.clone(), Err(PluginError::Temporary("no".into())));
    for (state, users, result, expected) in [
        (PendingPublish, &["a"][..], published(), "[a Published]"),
        (PendingNodeUnpublish, &[], published(), "unchanged"),
        (
            PendingPublish,
            &["a"],
            failed(&publish),
            "[a PendingPublish error publishing volume: no]",
        ),
        (PendingUnpublish, &[], unpublished(), ""),
        // The scheduler has given the node another task meanwhile.
        (PendingUnpublish, &["a"], unpublished(), "[a PendingPublish]"),
        (PendingPublish, &["a"], unpublished(), "unchanged"),
        (
            PendingUnpublish,
            &[],
            failed(&unpublish),
            "[a PendingUnpublish error unpublishing volume: no]",
        ),
    ] {
        assert_eq!(changed(&view(volume(&[("a", state)]), users), &[result]), expected);
    }
}

#[test]
fn node_that_is_down_is_named_as_the_holder_of_a_volume() {
    let view = view(volume(&[("a", State::Published)]), &["a"]);
    let mut tx = Transaction::begin(&view);
    for (id, state) in
        [("a", wire::node_status::State::Down), ("b", wire::node_status::State::Ready)]
    {
        let mut node = wire::Node::from(&**view.node(&id.into()).unwrap());
        node.status.get_or_insert_default().set_state(state);
        node.description.as_mut().unwrap().hostname = format!("host-{id}");
        tx.update(Node::from(node)).unwrap();
    }
    let r#type = wire::mount::Type::Cluster.into();
    let mounts = vec![wire::Mount { r#type, source: "data".into(), ..Default::default() }];
    let container = wire::ContainerSpec { mounts, ..Default::default() };
    let runtime = Some(wire::task_spec::Runtime::Container(container));
    let spec = Arc::new(wire::TaskSpec { runtime, ..Default::default() });
    let desired_state = TaskState::RUNNING;
    tx.create(Task { id: "next".into(), spec, desired_state, ..Task::default() }).unwrap();
    let request = ExplainRequest { task_id: "next".into(), ..Default::default() };
    let nearest = explain::answer(&tx, &request).unwrap().tasks.remove(0).nearest;
    let text = format!("{nearest:?}");
    assert!(text.contains("node host-a is down and still has volume data"), "{text}");

    // With one writer, the node that is down may have only readers.
    let mut shared = stored(&tx).clone();
    let spec = Arc::make_mut(&mut shared.body).spec.as_mut().unwrap();
    let mode = spec.access_mode.as_mut().unwrap();
    mode.set_scope(wire::volume_access_mode::Scope::MultiNode);
    mode.set_sharing(wire::volume_access_mode::Sharing::OneWriter);
    tx.update(shared).unwrap();
    let text = format!("{:?}", explain::answer(&tx, &request).unwrap().tasks.remove(0).nearest);
    assert!(text.contains("the access mode or the topology of volume data"), "{text}");
}

/// A plugin that records its calls, and fails the first two of each kind. The creation of a volume
/// named `hung…` always times out, and that of `refused` is refused, like a publication
/// for the node `b`.
#[derive(Clone, Default)]
struct FlakyPlugin(watch::Sender<Vec<&'static str>>);

impl CsiController for FlakyPlugin {
    fn call(
        &self,
        request: ControllerRequest,
    ) -> LocalBoxFuture<'static, Result<ControllerResponse, PluginError>> {
        if matches!(&request, ControllerRequest::Create(create) if create.name.starts_with("hung"))
        {
            return Box::pin(async {
                sleep(Duration::from_secs(15)).await;
                Err(PluginError::Temporary("timeout".into()))
            });
        }
        if matches!(&request, ControllerRequest::Create(create) if create.name == "refused")
            || matches!(&request, ControllerRequest::Publish(call) if call.node_id == "csi-b")
        {
            self.0.send_modify(|calls| calls.push("refused"));
            return Box::pin(ready(Err(PluginError::Refused("never".into()))));
        }
        let made = csi::Volume { volume_id: "made".into(), ..Default::default() };
        let (name, response) = match request {
            ControllerRequest::Create(_) => ("create", ControllerResponse::Created(made)),
            ControllerRequest::Publish(_) => {
                ("publish", ControllerResponse::Published(BTreeMap::new()))
            }
            ControllerRequest::Unpublish(_) => ("unpublish", ControllerResponse::Unpublished),
            ControllerRequest::Delete(_) => ("delete", ControllerResponse::Deleted),
        };
        self.0.send_modify(|calls| calls.push(name));
        let count = self.0.borrow().iter().filter(|call| **call == name).count();
        Box::pin(async move {
            sleep(Duration::from_secs(1)).await;
            if count > 2 { Ok(response) } else { Err(PluginError::Temporary("busy".into())) }
        })
    }
}

/// Runs the volume manager on a paused clock.
fn run(view: View, test: impl AsyncFnOnce(&Store, &FlakyPlugin)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start(&tree, view);
        testing::wait_for_leader(&store).await;
        let plugin = FlakyPlugin::default();
        let shared: Arc<dyn CsiController> = Arc::new(plugin.clone());
        let plugins = CsiControllers::from([("disks".to_owned(), shared)]);
        ControlLoop::start(&tree, &store, &environment(), move |_| {
            VolumeManager::new(plugins.clone())
        });
        test(&store, &plugin).await;
        tree.stop().await;
    });
}

const A_WHILE: Duration = Duration::from_secs(60);

#[test]
fn volume_that_is_removed_during_its_creation_is_deleted() {
    run(view(wire::Volume { volume_info: None, ..volume(&[]) }, &[]), async |store, plugin| {
        plugin.0.subscribe().wait_for(|calls| calls.len() == 3).await.unwrap();
        assert_eq!(stored(&store.view()).body.message, "error creating volume: busy");
        store.transact(|tx| remove(tx, "v", false)).await.unwrap();
        sleep(A_WHILE).await;
        assert_eq!(*plugin.0.borrow(), [["create"; 3], ["delete"; 3]].concat());
        assert_eq!(store.view().volumes().count(), 0);
    });
}

#[test]
fn failed_publication_is_explained_and_repeated_and_a_drain_rejects_the_task() {
    run(view(volume(&[("a", State::PendingPublish)]), &["a"]), async |store, plugin| {
        plugin.0.subscribe().wait_for(|calls| calls.len() == 2).await.unwrap();
        let request = ExplainRequest { task_id: "on-a".into(), ..Default::default() };
        let reason = explain::answer(&store.view(), &request).unwrap().tasks.remove(0).reason;
        assert_eq!(reason, "waiting for volume data: error publishing volume: busy");
        sleep(A_WHILE).await;
        assert_eq!(*plugin.0.borrow(), ["publish"; 3]);
        let mut volume = stored(&store.view()).clone();
        let status = volume.status_on("a").unwrap();
        assert_eq!((status.state(), &*status.csi_node_id), (State::Published, "csi-a"));
        let spec = Arc::make_mut(&mut volume.body).spec.as_mut().unwrap();
        spec.set_availability(VolumeAvailability::Drain);
        store.transact(|tx| tx.update(volume)).await.unwrap();
        sleep(A_WHILE).await;
        let status = store.view().task(&"on-a".into()).unwrap().status.clone();
        assert_eq!(status.state, TaskState::REJECTED);
        assert_eq!(&*status.err, "attached to volume which is being drained");
    });
}

#[test]
fn calls_that_hang_do_not_starve_other_volumes() {
    let unmade = || wire::Volume { volume_info: None, ..volume(&[]) };
    run(view(unmade(), &[]), async |store, _| {
        let hung = (0..3 * CALLING_VOLUMES_MAX).map(|number| {
            let mut volume = wire::Volume { id: format!("hung{number}"), ..unmade() };
            volume.spec.as_mut().unwrap().annotations.as_mut().unwrap().name = volume.id.clone();
            Volume::from(volume)
        });
        let hung: Vec<_> = hung.collect();
        let created = store.transact(|tx| hung.into_iter().try_for_each(|one| tx.create(one)));
        created.await.unwrap();
        sleep(5 * A_WHILE).await;
        assert!(stored(&store.view()).info().is_some());
    });
}

#[test]
fn forced_removal_rejects_the_tasks_that_have_not_started() {
    // With the ID `other`, an earlier leader has removed the volume of the tasks.
    for id in ["v", "other"] {
        let states = [("a", State::Published), ("b", State::Published)];
        let view = view(wire::Volume { id: id.into(), ..volume(&states) }, &["a", "b"]);
        let mut running = Task::clone(view.task(&"on-b".into()).unwrap());
        running.status.state = TaskState::RUNNING;
        let mut tx = Transaction::begin(&view);
        tx.update(running).unwrap();
        run(tx.seal(2, Timestamp::default()).view, async |store, _| {
            sleep(A_WHILE).await;
            store.transact(move |tx| remove(tx, id, true)).await.unwrap();
            sleep(A_WHILE).await;
            let status = |task: &str| store.view().task(&task.into()).unwrap().status.clone();
            assert_eq!(status("on-a").state, TaskState::REJECTED, "{id}");
            assert_eq!(&*status("on-a").err, "attached to volume which was removed");
            assert_eq!(status("on-b").state, TaskState::RUNNING);
        });
    }
}

#[test]
fn refused_creation_is_shown_and_repeated_only_after_an_update() {
    let mut volume = wire::Volume { volume_info: None, ..volume(&[]) };
    volume.spec.as_mut().unwrap().annotations.as_mut().unwrap().name = "refused".into();
    run(view(volume, &[]), async |store, plugin| {
        sleep(10 * A_WHILE).await;
        assert_eq!(*plugin.0.borrow(), ["refused"]);
        let mut volume = stored(&store.view()).clone();
        let message = &volume.body.message;
        assert!(message.starts_with("error creating volume: never; not retried"), "{message}");
        let spec = Arc::make_mut(&mut volume.body).spec.as_mut().unwrap();
        spec.annotations.as_mut().unwrap().labels.insert("try".into(), "2".into());
        store.transact(|tx| tx.update(volume)).await.unwrap();
        sleep(10 * A_WHILE).await;
        assert_eq!(*plugin.0.borrow(), ["refused"; 2]);
        store.transact(|tx| remove(tx, "v", false)).await.unwrap();
        sleep(A_WHILE).await;
        assert_eq!(store.view().volumes().count(), 0);
    });
}

#[test]
fn refused_publication_is_explained_and_holds_up_no_other_node() {
    let mut volume = volume(&[("a", State::PendingPublish), ("b", State::PendingPublish)]);
    let mode = volume.spec.as_mut().unwrap().access_mode.as_mut().unwrap();
    mode.set_scope(wire::volume_access_mode::Scope::MultiNode);
    mode.set_sharing(wire::volume_access_mode::Sharing::All);
    run(view(volume, &["a", "b"]), async |store, plugin| {
        sleep(10 * A_WHILE).await;
        assert_eq!(*plugin.0.borrow(), ["publish", "refused", "publish", "publish"]);
        let request = ExplainRequest { task_id: "on-b".into(), ..Default::default() };
        let reason = explain::answer(&store.view(), &request).unwrap().tasks.remove(0).reason;
        assert!(reason.contains("error publishing volume: never; not retried"), "{reason}");
    });
}
