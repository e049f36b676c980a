//! Which tasks of a snapshot have local volumes.

use protocol::wire::{
    ContainerSpec, Mount, Task, TaskSpec,
    TaskState::{Running, Shutdown, Starting},
    mount::Type,
    task_spec::Runtime,
};

use super::{seen, task};

fn mounting(kind: Type, task: Task) -> Task {
    let mount = Mount { r#type: kind.into(), source: "data".to_owned(), ..Mount::default() };
    let container = ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() };
    let spec = TaskSpec { runtime: Some(Runtime::Container(container)), ..TaskSpec::default() };

    Task { spec: Some(spec), ..task }
}

#[test]
fn tasks_with_volumes_run_and_mount_one() {
    let snapshot = seen(vec![
        mounting(Type::Volume, task("running", 1, Running, Running, "")),
        mounting(Type::Volume, task("starting", 2, Running, Starting, "")),
        mounting(Type::Volume, task("stopping", 3, Shutdown, Running, "")),
        mounting(Type::Tmpfs, task("stateless", 4, Running, Running, "")),
    ]);

    let ids = Vec::from_iter(snapshot.with_volumes().map(|task| task.id.as_str()));

    assert_eq!(ids, ["running"]);
}
