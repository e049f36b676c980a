//! The calls of operators about local volumes that transfer no data.
//!
//! A *copy* is the data of a volume on one node. A *user* of a volume is a slot (such as `db.1`) or a job that mounts
//! the volume.

use std::time::Duration;

use actors_placement::bindings::{copies, of_volume, project_paths};
use actors_sessions::{
    exec::{self, ExecBrokerHandle},
    node_calls::{NodeCallError, NodeCalls},
};
use actors_state::store::{Store, TransactError, Transaction, View};
use futures_util::future::{join, join_all};
use prost_types::Timestamp;
use protocol::{
    compose_container::CONTAINER_NAME_LABEL,
    id::TaskId,
    local_volume::DOCKER,
    swarm::{
        BindVolumeRequest, ListLocalVolumesRequest, ListLocalVolumesResponse,
        ListVolumeWarningsResponse, LocalVolume, ProjectPath, RemoveLocalVolumeRequest,
    },
};
use tokio::time::{Instant, sleep};

use super::logic::{
    backup::paths,
    backup::restore::describe_due_report,
    dropped, generations,
    group::VolumeGroup,
    image_warnings, listing, move_reports, refused, relocation, removal,
    requests::{self, CopyChoice},
    standing,
};
use crate::{
    control::{
        Error,
        logic::{service, volume_warnings},
    },
    stacks::logic::data_record,
};

/// How long a command waits for a node to list volumes.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a warning waits for a node to list volumes.
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a node is asked whether it has removed the containers of deleted tasks.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a command waits for the nodes to report or mark their copies.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);

const SURVEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What one call needs of the leader.
pub struct VolumeCalls {
    pub store: Store,
    pub broker: ExecBrokerHandle,
    pub now: Timestamp,
    pub random: super::Generators,
}

impl VolumeCalls {
    /// Returns the leader's calls to nodes.
    pub(super) fn nodes(&self) -> NodeCalls {
        self.broker.node_calls()
    }

    /// Runs a transaction, and reports a failure of the store as a refusal. If the client saw the store's own error,
    /// such as a lost leadership, it would repeat the whole call, of which some steps may be done already.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        match self.store.transact(change).await {
            Ok(value) => Ok(value),
            Err(TransactError::Aborted(error)) => Err(error),
            Err(error) => Err(refused(format!(
                "{error}: `swarmctl volume ls` shows where the volume is bound"
            ))),
        }
    }

    /// Asks a node for its copies of these volumes, and refuses the operator's command if one is missing, so that
    /// the command does not go on with only a part of the data.
    pub(super) async fn copies(
        &self,
        node: &str,
        volumes: &[String],
        paths: &[ProjectPath],
    ) -> Result<Vec<LocalVolume>, Error> {
        let found = self.find_with_paths(node, volumes, paths).await?;
        if let Some(missing) =
            paths.iter().find(|path| found.iter().all(|copy| copy.name != path.name()))
        {
            return Err(refused(format!(
                "{} does not exist: put it back, or create it",
                missing.path
            )));
        }

        if let Some(replaced) = found.iter().find(|copy| paths::lacks_data(copy)) {
            return Err(refused(paths::describe_replacement(&self.store.view(), replaced)));
        }

        for name in volumes {
            if !found.iter().any(|copy| copy.name == *name) {
                return Err(refused(format!(
                    "node {} has no volume {name}: `swarmctl volume ls` shows all copies",
                    self.store.view().node_name(node)
                )));
            }
        }
        Ok(found)
    }

    /// Asks a node which of these volumes it has. Each of its executors can have a copy.
    pub async fn find(&self, node: &str, volumes: &[String]) -> Result<Vec<LocalVolume>, Error> {
        let view = self.store.view();
        self.nodes().find_volumes(&view, node, volumes, ANSWER_TIMEOUT).await.map_err(refused)
    }

    /// As [`Self::find`], but the names of these paths stand for the paths.
    pub(super) async fn find_with_paths(
        &self,
        node: &str,
        names: &[String],
        paths: &[ProjectPath],
    ) -> Result<Vec<LocalVolume>, Error> {
        let mut found = if names.is_empty() { Vec::new() } else { self.find(node, names).await? };
        if paths.is_empty() {
            return Ok(found);
        }

        found.retain(|copy| paths.iter().all(|path| path.name() != copy.name));
        let view = self.store.view();
        found.extend(
            self.nodes()
                .find_project_paths(&view, node, paths, ANSWER_TIMEOUT)
                .await
                .map_err(refused)?,
        );
        Ok(found)
    }

    /// Lists the volumes of one node with their bindings, or those of all nodes if the ID is empty. The request names
    /// the volumes that tasks have used, because a node otherwise omits those that no task has created.
    pub async fn list(
        self,
        asked: ListLocalVolumesRequest,
    ) -> Result<ListLocalVolumesResponse, exec::Error> {
        let node_id = asked.node_id;
        let view = self.store.view();
        let request = ListLocalVolumesRequest {
            node_id: node_id.clone(),
            names: listing::known_names(&view),
            only_names: false,
            with_usage: asked.with_usage,
            with_data_paths: asked.with_data_paths,
            ..Default::default()
        };
        let mut listed = self.nodes().list_volumes(&view, request).await?;

        let only_node = if node_id.is_empty() { None } else { Some(node_id.as_str()) };
        listing::complete(&view, only_node, &mut listed.volumes);
        move_reports::add_to_listing(&view, &mut listed.volumes);
        standing::fill(&view, &mut listed);
        listed.movable_paths = relocation::movable_paths(&view, only_node);
        Ok(listed)
    }

    /// Deletes a copy and its bindings, and returns a warning if tasks had their data there. The outer error is a
    /// refusal by the leader, and the inner one comes from the call to the node.
    pub async fn remove(
        self,
        mut request: RemoveLocalVolumeRequest,
    ) -> Result<Result<Option<String>, NodeCallError>, Error> {
        let view = self.store.view();
        let name = request.name.clone();
        let node = request.node_id.clone();
        VolumeGroup::single(&view, &name, &node).check_free(&view)?;

        self.remove_old_containers(&name, &node).await?;

        // Each executor of a node can have a copy, but a binding names only the node. So the bindings stay if the
        // request removes just one of two copies.
        let names_executor = !request.executor.is_empty();
        let keeps_other_copy = names_executor && self.has_several_copies(&name, &node).await;

        // Tells the node whether tasks have used the copy, which makes it the cluster's even if no task has created it.
        request.is_adopted = listing::is_adopted(&view, &name, &node);
        if let Err(error) = self.nodes().remove_volume(&view, request).await
            && !self.is_bound_and_missing(&name, &node).await
        {
            return Ok(Err(error));
        }
        if keeps_other_copy {
            return Ok(Ok(standing::describe_protection(&view, &name)));
        }

        let warning = standing::describe_removal(&view, &name, &node);
        self.write(move |tx| {
            removal::forget_copy(tx, &name, &node)?;
            Ok(data_record::note_deleted_volume(tx, &name)?)
        })
        .await?;
        Ok(Ok(warning))
    }

    /// Whether a bound copy was deleted by other means. Its removal then only ends the bindings, for a fresh start.
    async fn is_bound_and_missing(&self, volume: &str, node: &str) -> bool {
        copies::is_bound(&self.store.view(), volume, node)
            && self.find(node, &[volume.to_owned()]).await.is_ok_and(|found| found.is_empty())
    }

    /// Waits briefly until the nodes have marked the copies of volumes that were just moved or chosen. Once a command
    /// has ended, its effect then survives the loss of all managers. The surveyor keeps trying after a timeout.
    pub(super) async fn wait_for_marks(&self, volumes: &[String]) {
        self.wait_for_survey(volumes, generations::awaits_marks, SURVEY_TIMEOUT).await;
    }

    /// Waits briefly until the ready nodes have reported their copies to a restored manager, so that a command which
    /// follows the start or the removal of a node is not refused for being early.
    pub(super) async fn wait_for_reports(&self, volumes: &[String]) {
        self.wait_for_reports_up_to(volumes, SURVEY_TIMEOUT).await;
    }

    pub(super) async fn wait_for_reports_up_to(&self, volumes: &[String], limit: Duration) {
        let is_due = |view: &View, volume: &str| describe_due_report(view, volume).is_some();
        self.wait_for_survey(volumes, is_due, limit).await;
    }

    /// Waits until `is_due` holds for none of the volumes, or the time is up.
    async fn wait_for_survey(
        &self,
        volumes: &[String],
        is_due: fn(&View, &str) -> bool,
        limit: Duration,
    ) {
        let began = Instant::now();
        let is_awaited = |volume: &String| is_due(&self.store.view(), volume);

        while began.elapsed() < limit && volumes.iter().any(is_awaited) {
            sleep(SURVEY_POLL_INTERVAL).await;
        }
    }

    /// Says which of these volumes no node has. A bound volume is not among them, because its tasks explain its absence.
    /// Warns of the copies that exist, but that tasks would ignore.
    pub async fn search(
        self,
        mut names: Vec<String>,
    ) -> Result<ListLocalVolumesResponse, exec::Error> {
        let view = self.store.view();
        names.retain(|name| of_volume(&view, name).next().is_none());
        if names.is_empty() {
            return Ok(ListLocalVolumesResponse::default());
        }

        let request = ListLocalVolumesRequest {
            names: names.clone(),
            only_names: true,
            ..Default::default()
        };
        let mut listed = self.nodes().list_volumes(&view, request).await?;

        let released =
            listed.volumes.iter().filter_map(|copy| standing::describe_ignored_copy(&view, copy));
        listed.warnings.extend(released);

        names.retain(|name| listed.volumes.iter().all(|copy| copy.name != *name));
        Ok(ListLocalVolumesResponse { absent_names: names, volumes: Vec::new(), ..listed })
    }

    /// Whether a node answers that both of its executors have a volume with this name. The process executor and the
    /// Docker executor keep separate volumes.
    async fn has_several_copies(&self, volume: &str, node: &str) -> bool {
        self.find(node, &[volume.to_owned()]).await.is_ok_and(|copies| copies.len() > 1)
    }

    /// Deletes the ended tasks whose containers keep a copy from being removed, and waits until the
    /// node has removed these containers.
    async fn remove_old_containers(&self, volume: &str, node: &str) -> Result<(), Error> {
        let view = self.store.view();
        let tasks = removal::superseded_tasks(&view, volume, node);
        if tasks.is_empty() {
            return Ok(());
        }

        // The last container of a stopped service still has its `container_name`.
        let container_name =
            |id| view.task(id)?.spec.container()?.labels.get(CONTAINER_NAME_LABEL).cloned();
        let container_names = Vec::from_iter(tasks.iter().filter_map(container_name));

        let name = volume.to_owned();
        let node_id = node.to_owned();
        self.write(move |tx| Ok(removal::delete_superseded_tasks(tx, &name, &node_id)?)).await?;

        self.wait_for_removal_of(&tasks, &container_names, volume, node).await;
        Ok(())
    }

    /// Waits until a node no longer lists any of these tasks as using a volume. A timeout or an error ends the wait
    /// silently, because the removal of the volume, which follows, reports any container that is left.
    async fn wait_for_removal_of(
        &self,
        tasks: &[TaskId],
        container_names: &[String],
        volume: &str,
        node: &str,
    ) {
        let names = [volume.to_owned()];
        let began = Instant::now();

        while began.elapsed() < ANSWER_TIMEOUT {
            let Ok(copies) = self.find(node, &names).await else { return };
            let has_named = |copy: &LocalVolume| {
                copy.containers.iter().any(|name| container_names.contains(name))
            };
            if !copies.iter().any(|copy| has_named(copy) || removal::is_kept_by(copy, tasks)) {
                return;
            }
            sleep(REMOVAL_POLL_INTERVAL).await;
        }
    }

    /// Returns the warnings about the volumes of a service, from the store and from its nodes.
    pub async fn warnings(self, service_id: &str) -> Result<ListVolumeWarningsResponse, Error> {
        let view = self.store.view();
        let service = service::get(&view, service_id)?;
        let mut warnings = volume_warnings::of_service(&view, service);
        warnings.extend(dropped::warnings(&view, service));

        let defined = volume_warnings::defined_volumes(&view, service);
        let comparisons = defined.into_iter().map(|volume| self.compare_options(&view, volume));
        let outside = super::outside_users::warnings(self.nodes(), &view, service, WARNING_TIMEOUT);
        let (other_options, outside_users) = join(join_all(comparisons), outside).await;
        warnings.extend(other_options.into_iter().flatten());
        warnings.extend(outside_users);
        warnings.extend(image_warnings::of_service(&view, service));

        Ok(ListVolumeWarningsResponse { warnings })
    }

    /// Returns a warning if the Docker engine of a node has a volume with other driver options than
    /// `defined`. A node that does not answer in time causes no warning.
    async fn compare_options(&self, view: &View, defined: LocalVolume) -> Option<String> {
        let names = [defined.name.clone()];
        let answer =
            self.nodes().find_volumes(view, &defined.node_id, &names, WARNING_TIMEOUT).await;

        let found = answer.ok()?.into_iter().find(|copy| copy.executor == DOCKER)?;
        volume_warnings::other_options(view, &defined, &found)
    }

    /// Binds the users of a volume to a copy that exists. Returns the message for the operator.
    pub async fn use_copy(self, request: BindVolumeRequest) -> Result<String, Error> {
        let view = self.store.view();
        let folder = project_paths::written_with_name(&view, &request.name)
            .or_else(|| project_paths::place_with_name(&view, &request.name, &request.node_id));
        if let Some(path) = folder {
            return self.use_folder(path, &request.node_id).await;
        }

        if let Some(message) = self.use_original(&request).await? {
            return Ok(message);
        }

        let mut choice = CopyChoice::new(&view, &request)?;
        let volumes = choice.group.volumes.clone();
        let node = &request.node_id;

        // A Docker engine cannot be asked, so the admin is trusted that it has the copies.
        if choice.can_be_verified() {
            choice.verify(&view, self.find(node, &volumes).await?)?;
        }
        let message = choice.describe(&view);

        let now = self.now;
        let mut random = self.random.fork();
        self.write(move |tx| choice.write(tx, now, &mut random)).await?;
        self.wait_for_marks(&volumes).await;
        Ok(message)
    }

    /// Gives up the data of a volume without deleting it, so that its tasks can start with an empty
    /// one. Returns the message for the operator.
    pub async fn release(self, request: BindVolumeRequest) -> Result<String, Error> {
        let before = self.store.view();
        let name = request.name.clone();
        let node = requests::node_or_main(&before, &request.node_id, &name);

        let now = self.now;
        let mut random = self.random.fork();
        self.write(move |tx| requests::release(tx, &request, now, &mut random)).await?;

        let mut clauses = vec![format!("released {name}; no data was deleted")];
        if let Some(node) = node
            && copies::is_bound(&before, &name, &node)
            && copies::stored(&self.store.view(), &name, &node)
                != copies::stored(&before, &name, &node)
        {
            clauses.push(standing::describe_release(&before, &name, &node));
        }
        Ok(clauses.join("; "))
    }
}
