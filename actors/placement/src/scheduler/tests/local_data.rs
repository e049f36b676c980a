//! Tasks go to data that no binding records: the volumes of a replica's image, those of a global service, and a stopped
//! container.

use protocol::{
    compose_project::keep_image_volumes,
    objects::Service,
    restore::INDEX_GAP,
    swarm::{
        DataUse, ProjectData, ReportedImage, RestoredFolders, ServiceImages, Sticky, VolumeRecord,
    },
    wire::service_spec::Mode,
};

use super::*;

/// A node that runs containers, changed by the test.
fn engine(id: &str, change: impl FnOnce(&mut wire::Node)) -> Node {
    node(id, |node| {
        let engine = node.description.as_mut().unwrap().engine.as_mut().unwrap();
        engine.plugins[0].name = "docker".into();
        change(node);
    })
}

fn idle(_: &mut wire::Node) {}

fn without_memory(node: &mut wire::Node) {
    node.description.as_mut().unwrap().resources.as_mut().unwrap().memory_bytes = 1;
}

/// A spec whose tasks run the image `db`, and reserve some memory.
fn spec(name: &str, mode: Mode) -> wire::ServiceSpec {
    let task = Some(wire::TaskSpec::clone(&reserving("", 0, GIB).spec));
    let mut spec = wire::ServiceSpec { task, mode: Some(mode), ..Default::default() };

    spec.annotations.get_or_insert_default().name = name.into();
    spec.container_mut().unwrap().image = "db".into();
    spec
}

/// A service whose name is also its ID.
fn service(spec: wire::ServiceSpec) -> Service {
    let id = spec.name().to_owned();
    let spec_version = Some(wire::Version { index: 1 });

    wire::Service { id, spec: Some(spec), spec_version, ..Default::default() }.into()
}

/// The pending task `t` in the first slot of a service.
fn first_task(service: &Service) -> Task {
    let spec = Arc::new(service.task_spec().unwrap().clone());

    Task { service_id: service.id.clone(), spec, ..task("t") }
}

/// The decision about the only pending task among some objects, after the test has added typed state.
fn decision_with(objects: Vec<Object>, add_state: impl FnOnce(&mut Transaction)) -> String {
    let mut tx = Transaction::begin(&with(objects));
    add_state(&mut tx);

    text(&decide_all(&mut board(tx.seal(2, NOW).view))[0])
}

/// The decision about a replica that has no earlier task, and has last run on `b`. The node `a` has room.
fn decision_for_replica(change_b: impl FnOnce(&mut wire::Node)) -> String {
    let mut spec = spec("db", Mode::Replicated(wire::ReplicatedService { replicas: 2 }));
    keep_image_volumes(&mut spec);
    let db = service(spec);
    let task = first_task(&db);

    let image = ReportedImage { name: "db".into(), paths: vec!["/data".into()], task_index: 0 };
    let slot_nodes = [(1, "b".to_owned())].into();
    let known = ServiceImages { images: vec![image], slot_nodes, ..Default::default() };

    let objects =
        vec![engine("a", idle).into(), engine("b", change_b).into(), db.into(), task.into()];
    decision_with(objects, |tx| {
        tx.put_state("db", &known).unwrap();
    })
}

#[test]
fn replica_returns_to_its_remembered_node() {
    assert_eq!(decision_for_replica(idle), "t@b");
}

#[test]
fn replica_waits_for_room_on_its_remembered_node() {
    let reason = decision_for_replica(without_memory);

    assert!(reason.contains("make room there"), "{reason}");
}

#[test]
fn replica_leaves_a_remembered_node_that_is_down_or_drained() {
    let down = |node: &mut wire::Node| node.status.as_mut().unwrap().set_state(State::Down);

    assert_eq!(decision_for_replica(down), "t@a");
    assert_eq!(decision_for_replica(drained), "t@a");
}

#[test]
fn one_shot_service_returns_to_the_node_of_its_container() {
    let mut spec = spec("seed", Mode::ReplicatedJob(Default::default()));
    spec.edit_facts(|facts| facts.project = "shop".into());
    let service_facts = spec.blank_task().service_facts;
    let seed = service(spec);
    let pending = Task { service_facts, created_index: 2, ..first_task(&seed) };

    let mut ended =
        Task { id: "ended".into(), node_id: "b".into(), created_index: 1, ..pending.clone() };
    let container = wire::ContainerStatus { container_id: "c1".into(), ..Default::default() };
    ended.status.state = TaskState::COMPLETE;
    ended.status.container = Some(Arc::new(container));

    let mut objects = Vec::from([engine("a", idle), engine("b", idle)].map(Object::from));
    objects.extend([Object::from(seed), ended.into(), pending.into()]);

    assert_eq!(decision_with(objects, |_| {}), "t@b");
}

/// The decision about the first user of a volume that another service of its project needs on `b`. The node `a` has room.
fn decision_for_first_sharer(change_b: impl FnOnce(&mut wire::Node)) -> String {
    let mut spec = spec("reader", Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
    spec.edit_facts(|facts| facts.project = "shop".into());
    spec.task.as_mut().unwrap().placement.get_or_insert_default().set_sticky(Sticky::Require);
    spec.container_mut().unwrap().mounts.push(wire::Mount {
        r#type: wire::mount::Type::Volume.into(),
        source: "data".into(),
        target: "/data".into(),
        ..Default::default()
    });
    let service_facts = spec.blank_task().service_facts;
    let reader = service(spec);
    let task = Task { service_facts, ..first_task(&reader) };

    let objects =
        vec![engine("a", idle).into(), engine("b", change_b).into(), reader.into(), task.into()];
    let constraints = vec!["node.id==b".to_owned()];
    decision_with(objects, |tx| {
        tx.put_state("data", &VolumeRecord { constraints, ..Default::default() }).unwrap();
    })
}

#[test]
fn new_volume_waits_for_the_node_that_its_other_users_need() {
    assert_eq!(decision_for_first_sharer(idle), "t@b");
    assert_eq!(decision_for_first_sharer(drained), "t@a");

    let reason = decision_for_first_sharer(without_memory);
    assert!(reason.contains("other services need its new volume there"), "{reason}");
}

/// The decision about a run of a global service whose volume `data` is on `b` and `c`. The node `a` has room, and `b` is
/// drained.
fn decision_for_global_run(change_c: impl FnOnce(&mut wire::Node)) -> String {
    let mounting = |name: &str, mode: Mode| {
        let mut spec = spec(name, mode);
        spec.container_mut().unwrap().mounts.push(wire::Mount {
            r#type: wire::mount::Type::Volume.into(),
            source: "data".into(),
            target: "/data".into(),
            ..Default::default()
        });
        service(spec)
    };
    let agent = mounting("agent", Mode::Global(Default::default()));
    let mut run = mounting("run", Mode::ReplicatedJob(Default::default()));
    run.workload_mut().runs.get_or_insert_default().source_id = "agent".into();
    let task = first_task(&run);

    let nodes = [engine("a", idle), engine("b", drained), engine("c", change_c)];
    let mut objects = Vec::from(nodes.map(Object::from));
    objects.extend([Object::from(agent), run.into(), task.into()]);

    let found_node_ids = vec!["b".to_owned(), "c".to_owned()];
    decision_with(objects, |tx| {
        tx.put_state("data", &VolumeRecord { found_node_ids, ..Default::default() }).unwrap();
    })
}

#[test]
fn run_of_a_global_service_takes_a_copy_whose_node_can_run_it() {
    assert_eq!(decision_for_global_run(idle), "t@c");
}

#[test]
fn run_of_a_global_service_waits_instead_of_starting_without_a_copy() {
    let reason = decision_for_global_run(without_memory);

    assert!(reason.contains("volume data is on host-b, which is drained"), "{reason}");
}

#[test]
fn task_without_a_volume_or_a_pin_waits_for_the_reports_after_a_restore() {
    let mut spec = spec("db", Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.insert(rollout::NAMESPACE_LABEL.into(), "shop".into());
    let db = service(spec);
    let task = first_task(&db);

    let folder = DataUse { service: "db".into(), location: "/srv/db".into(), ..Default::default() };
    let survey = RestoredFolders { is_waiting: true, ..Default::default() };
    let data =
        ProjectData { uses: vec![folder], restored_folders: Some(survey), ..Default::default() };

    let objects: Vec<Object> = vec![engine("a", idle).into(), db.into(), task.into()];
    let mut tx = Transaction::begin(&with(objects));
    tx.put_project_data("shop", Some(&data)).unwrap();

    let reason = text(&decide_all(&mut board(tx.seal(INDEX_GAP, NOW).view))[0]);

    assert!(reason.contains("so the nodes are asked"), "{reason}");
}
