//! Finds containers by their labels, and removes those that no task needs.

use std::{collections::BTreeSet, future::pending, rc::Rc, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::query_parameters::ListContainersOptions;
use futures_util::future::join_all;
use node_os::background::OnDemandTask;
use node_task_inputs::payload_files;
use protocol::id::TaskId;
use tokio::time::sleep;

use super::{
    NodeEngine,
    engine::answers::{self, text},
    engine::{Engine, EngineError},
    look_up,
    observed_container::{AnonymousVolumes, ObservedContainer},
    plan::{NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL},
    read,
};

/// How often a cleanup that has found no engine checks whether one has appeared.
const LATE_CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the labels that mark the containers and networks of a node.
pub(super) fn own_labels(node_id: &str) -> Vec<String> {
    vec![format!("{OWNER_LABEL}={OWNER}"), format!("{NODE_LABEL}={node_id}")]
}

/// Returns the IDs of a task's containers, running or not. There is more than one only if another
/// program has copied the labels. Without a record of the task, it needs no engine.
pub(super) async fn containers_of_task(
    node: &NodeEngine,
    task_id: &str,
) -> Result<Vec<String>, EngineError> {
    let creator = node.takeovers.creator(task_id);
    if !node.records.contains(&creator) {
        return Ok(Vec::new());
    }
    let mut labels = own_labels(&node.config.node_id);
    labels.push(format!("{TASK_LABEL}={creator}"));
    containers(&node.engine, labels, |_| true).await
}

/// Removes a container by its ID.
pub(super) async fn remove_container(
    engine: &Engine,
    id: &str,
    volumes: AnonymousVolumes,
) -> Result<(), EngineError> {
    match ObservedContainer::look(engine, id).await? {
        Some(container) => container.remove(engine, volumes).await,
        None => Ok(()),
    }
}

/// Removes what belongs to no known task. A node without records of containers succeeds without its
/// engine. That engine may have containers of a lost state directory, so `late_cleanup` waits for it.
pub(super) async fn retain(
    node: Rc<NodeEngine>,
    known: BTreeSet<TaskId>,
    late_cleanup: Rc<OnDemandTask>,
) -> Result<(), ExecutorError> {
    late_cleanup.stop();
    remove_unknown(&node, &known).await?;

    if is_engine_missing(&node) {
        late_cleanup.start(move || remove_unknown_later(node.clone(), known.clone()));
    }
    Ok(())
}

/// Whether the node would use an engine, and has none that answers.
fn is_engine_missing(node: &NodeEngine) -> bool {
    node.was_reachable.get().is_some_and(|was_reachable| !was_reachable || !node.may_have_engine())
}

/// Cleans up once the engine answers. Never returns, because its supervisor would start it again.
async fn remove_unknown_later(node: Rc<NodeEngine>, known: BTreeSet<TaskId>) {
    loop {
        sleep(LATE_CLEANUP_INTERVAL).await;
        if is_engine_missing(&node) {
            continue;
        }

        match remove_unknown(&node, &known).await {
            Ok(()) if is_engine_missing(&node) => {}
            Ok(()) => return pending().await,
            Err(error) => tracing::warn!(%error, "cleanup of unknown tasks failed, retrying"),
        }
    }
}

/// Removes everything of this node that belongs neither to a known task nor to one that runs now.
/// Tries every step and returns the first error.
async fn remove_unknown(node: &NodeEngine, known: &BTreeSet<TaskId>) -> Result<(), ExecutorError> {
    let is_known_task =
        |task: &str| known.contains(&TaskId::from(task)) || node.tasks.borrow().contains(task);
    // Containers and files have the ID of their creator, which may be gone.
    let is_known = |creator: &str| is_known_task(&node.takeovers.owner(creator));

    let files = payload_files::remove_unknown(&node.config.payload_folder, is_known);
    let sockets = node.config.socket_folder.as_ref();
    let sockets = sockets.map_or(Ok(()), |folder| payload_files::remove_unknown(folder, is_known));
    let containers = remove_unknown_containers(node, is_known).await;
    if containers.is_ok() {
        node.takeovers.retain(is_known_task);
    }

    if node.was_reachable.get() == Some(true) {
        node.log_rotation.remove_leftover_probe().await;
    }
    containers.and(files).and(sockets)
}

/// Removes the containers of unknown tasks, and those without a record. The latter were started from another
/// state directory, for example before a restore, so their files and routers are not those of this daemon.
///
/// Without any records, it succeeds if the engine is absent or known to be unreachable.
async fn remove_unknown_containers(
    node: &NodeEngine,
    is_known: impl Fn(&str) -> bool,
) -> Result<(), ExecutorError> {
    let NodeEngine { engine, networks, config, records, .. } = node;
    let recorded = records.tasks()?;
    if recorded.is_empty() && !node.may_have_engine() {
        return Ok(());
    }

    let is_unknown = |task: &str| !is_known(task) || !records.contains(task);
    let listed = containers(engine, own_labels(&config.node_id), is_unknown).await;
    let may_have_unknown = match &listed {
        Ok(ids) => !ids.is_empty(),
        // The agent repeats only a cleanup that fails, and a busy engine may answer the next one.
        Err(_) => node.was_reachable.get() == Some(true),
    };
    if recorded.is_empty() && !may_have_unknown {
        return Ok(());
    }
    let unknown = listed?;

    // Nothing here says whether a slot has adopted the anonymous volumes of such a container.
    let remove = |id| remove_container(engine, id, AnonymousVolumes::Keep);
    // Concurrently, because each container may use its whole grace period.
    let removals = join_all(unknown.iter().map(String::as_str).map(remove)).await;
    let unused = networks.remove_unused(engine, &config.node_id, &[]).await;
    removals.into_iter().chain([unused]).collect::<Result<(), _>>()?;
    recorded.iter().filter(|task| !is_known(task)).try_for_each(|task| records.remove(task))
}

/// Returns the IDs of the containers with these labels whose task `is_wanted`.
async fn containers(
    engine: &Engine,
    labels: Vec<String>,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<String>, EngineError> {
    let options = ListContainersOptions {
        all: true,
        filters: Some([("label".to_owned(), labels)].into()),
        ..ListContainersOptions::default()
    };
    let mut found = Vec::new();
    for container in read(engine, |docker| answers::list_containers(docker, options)).await? {
        let task = text(&container["Labels"][TASK_LABEL]);
        if is_wanted(task) && !is_inherited(engine, container["ImageID"].as_str(), task).await? {
            found.extend(container["Id"].as_str().map(str::to_owned));
        }
    }
    Ok(found)
}

/// Whether a container has the label of its task from its image. `docker commit` copies the labels
/// of a container to an image, and what a user starts from that is not ours.
async fn is_inherited(
    engine: &Engine,
    image: Option<&str>,
    task: &str,
) -> Result<bool, EngineError> {
    let Some(image) = image else { return Ok(false) };
    let target = format!("/images/{image}/json");
    let found = look_up(engine, &target).await?;
    Ok(found.is_some_and(|image| image["Config"]["Labels"][TASK_LABEL] == task))
}
