//! Keeps a deployment from mounting a folder to which a container outside the cluster writes, as when Compose still
//! runs the same database.

use std::collections::{BTreeMap, BTreeSet};

use actors_sessions::node_calls::NodeCallError;
use actors_state::store::View;
use protocol::{
    finding::{Finding, FindingCode},
    harm, remedy,
    swarm::{LocalVolume, Preparation, PreparationRefusal, ProjectPath},
    wire::ServiceSpec,
    writers::WrittenData,
};
use rollout::{NAMESPACE_LABEL, second_writer::continuously_written};

use crate::local_volumes::is_in_operation;

/// Returns the folders to which the prepared services of a project begin to write, by the ID of their node.
pub fn new_folders(
    view: &View,
    project: &str,
    preparation: &Preparation,
) -> BTreeMap<String, Vec<ProjectPath>> {
    let mut known = BTreeSet::from_iter(specs_in_operation(view, project).flat_map(folders_of));

    let mut by_node = BTreeMap::<String, Vec<ProjectPath>>::new();
    for spec in preparation.services.iter().filter_map(|service| service.spec.as_ref()) {
        if spec.task.as_ref().is_some_and(|task| task.allows_overlap()) {
            continue;
        }

        for folder in folders_of(spec) {
            if known.insert(folder.clone()) {
                let NodeFolder { node_id, path } = folder;
                by_node.entry(node_id).or_default().push(question_for(project, path));
            }
        }
    }
    by_node
}

/// Returns the specs of the services of a project that have started, and are not stopped.
pub(super) fn specs_in_operation<'v>(
    view: &'v View,
    project: &'v str,
) -> impl Iterator<Item = &'v ServiceSpec> {
    let own =
        view.services().filter(move |service| service.spec.label(NAMESPACE_LABEL) == Some(project));
    own.filter(|service| is_in_operation(view, service)).map(|service| &*service.spec)
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct NodeFolder {
    node_id: String,
    path: String,
}

/// Returns the folders to which a service writes. A stopped service counts, because `start` checks nothing.
fn folders_of(spec: &ServiceSpec) -> Vec<NodeFolder> {
    let Some(node_id) = spec.required_node() else { return Vec::new() };
    let mut started = spec.clone();
    started.start();

    let mut folders = Vec::new();
    for data in continuously_written(&started) {
        if let WrittenData::Folder(path) = data {
            folders.push(NodeFolder { node_id: node_id.to_owned(), path });
        }
    }
    folders
}

pub(super) fn question_for(project: &str, path: String) -> ProjectPath {
    ProjectPath {
        project: project.to_owned(),
        key: path.clone(),
        path,
        is_written: true,
        ..Default::default()
    }
}

/// Adds the containers that the nodes have `found` on the new folders to a preparation, which becomes a refusal unless
/// that harm is `accepted`. A node that cannot tell may have such a container.
pub fn judge(
    view: &View,
    mut preparation: Preparation,
    found: Result<Vec<LocalVolume>, NodeCallError>,
    accepted: &[String],
) -> Preparation {
    match found {
        Ok(folders) => {
            preparation.findings.extend(folders.iter().filter_map(|folder| describe(view, folder)));
        }
        Err(error) => preparation.findings.push(describe_doubt(&error)),
    }

    let Err(refusal) = harm::check(&preparation.findings, accepted) else { return preparation };
    let refusal = PreparationRefusal { reason: refusal.to_string(), ..Default::default() };
    Preparation { refusal: Some(refusal), ..Default::default() }
}

pub(super) fn describe(view: &View, folder: &LocalVolume) -> Option<Finding> {
    let container = folder.outside_containers.first()?;
    let path = &folder.project_path.as_ref()?.path;

    let message = format!(
        "container {container}, which is outside the cluster, writes to {path} on {}, and a second \
         writer corrupts a database",
        view.node_name(&folder.node_id)
    );
    let remedy = format!(
        "first stop it there, with `docker compose down` or {}",
        remedy::docker_stop(container)
    );
    Some(FindingCode::SecondWriter.about(path, message).with_remedy(remedy).as_harm())
}

fn describe_doubt(error: &NodeCallError) -> Finding {
    let message =
        format!("cannot check whether another container writes to the new folders: {error}");

    FindingCode::SecondWriter.general(message).with_remedy("try again when it answers").as_harm()
}
