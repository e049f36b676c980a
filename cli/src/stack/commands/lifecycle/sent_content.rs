//! Lets `start` and `restart` deliver the present content of sent files and folders, as Compose shows that of its
//! bind mounts. Nothing else in the compose files is applied.

use std::collections::{BTreeMap, BTreeSet};

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::SentContent,
    wire::{
        ContainerSpec, SecretReference, Service, ServiceSpec, list_secrets_request::Filters,
        secret_reference::Target,
    },
};
use swarm_client::{Error, payload::PayloadKind};

use crate::stack::{
    commands::target::DeployedProject,
    files::ProjectFiles,
    images::ImageResolution,
    objects::{self, spec_of},
    options::{BuildPolicy, DeployOptions},
    staging::stage,
};
use crate::{stack::project::is_last_checkout, text};

/// Uploads the present content of local files before a start. A service with a bind mount such as `./nginx.conf`
/// may mount a copy that `up` has stored in the cluster, and would otherwise start with the old content.
///
/// Returns the new copies by the full names of the services. Returns an empty map if none of `services` is in the
/// compose files and mounts such a copy. It also does, with a warning, if the project was last deployed from another
/// checkout (another copy of the project folder), whose files may be newer than these.
pub(super) async fn send(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    services: &[Service],
) -> Result<BTreeMap<String, SentContent>, Error> {
    let keys = keys_with_sent_content(project, services).await?;
    if keys.is_empty() {
        return Ok(BTreeMap::new());
    }

    let mut stack =
        files.stack_for(&keys, |_| Ok(())).map_err(|error| with_remedy(&error, &project.name))?;
    if !is_from_last_checkout(project, &stack).await? {
        let message =
            "no files are sent, because the project was last deployed from another checkout";
        let finding = FindingCode::FolderUnsent.about(&project.name, message);
        text::findings::print(&[
            finding.with_remedy("to deploy the files of this one, run `swarmctl up`")
        ]);
        return Ok(BTreeMap::new());
    }

    // `stage` uploads all that a stack needs, without deploying it. Leave it only the mounted files of these services:
    // no secrets, configs, builds or look-ups of images.
    stack.retain(|service| keys.contains(&service.key));
    stack.secrets = Default::default();
    stack.configs = Default::default();

    let options = DeployOptions {
        builds: BuildPolicy::Nothing,
        resolve_image: Some(ImageResolution::Never),
        is_named: files.has_project_name(),
        is_for_restart: true,
        ..Default::default()
    };
    let staged = Box::pin(stage(&mut project.client, stack, &options)).await;
    let staged = staged.map_err(|error| with_remedy(&error, &project.name))?;
    text::findings::print(&staged.file_changes);

    let mut sent = BTreeMap::new();
    for spec in staged.specs {
        let Some(container) = spec.container() else { continue };
        sent.insert(spec.name().to_owned(), content_of(container));

        if let Some(deployed) = project.named(spec.name()) {
            text::findings::print(&replaced_files(spec_of(deployed), container));
        }
    }
    Ok(sent)
}

/// Whether these files have deployed the project. Another checkout may be older, and would undo the last deployment.
async fn is_from_last_checkout(
    project: &mut DeployedProject,
    stack: &Stack,
) -> Result<bool, Error> {
    let record = objects::stored_stack(&mut project.client, &project.name).await?.data;

    // A project that was last deployed before release 0.5 has no recorded origin.
    let Some(last) = record.and_then(|record| record.origin) else { return Ok(true) };
    Ok(stack.project_folder.as_ref().is_some_and(|folder| is_last_checkout(folder, &last)))
}

/// Names the sent files of a staged container that the deployed service has in another version.
fn replaced_files(deployed: &ServiceSpec, staged: &ContainerSpec) -> Vec<Finding> {
    let present = deployed.container().map_or(&[][..], |container| &container.secrets);
    let mut findings = Vec::new();

    for secret in &staged.secrets {
        let Some(Target::File(file)) = &secret.target else { continue };
        let is_older = |old: &SecretReference| {
            let has_same_target =
                matches!(&old.target, Some(Target::File(other)) if other.name == file.name);
            has_same_target && old.secret_id != secret.secret_id
        };

        if present.iter().any(is_older) {
            let message = format!("Replacing {} in {}", file.name, deployed.name());
            findings.push(FindingCode::FolderChanged.about(deployed.name(), message));
        }
    }
    findings
}

/// Returns the content of a staged container, all of whose secrets are sent files.
fn content_of(container: &ContainerSpec) -> SentContent {
    let instructions = container.instructions();
    let mut content = SentContent { files: container.secrets.clone(), ..Default::default() };

    for Target::File(file) in container.secrets.iter().filter_map(|secret| secret.target.as_ref()) {
        if instructions.is_packed(&file.name) {
            content.packed_targets.push(file.name.clone());
        }
    }
    for fill in instructions.volume_fills() {
        content.folder_images.insert(fill.volume.to_owned(), fill.image.to_owned());
    }
    content
}

async fn keys_with_sent_content(
    project: &mut DeployedProject,
    services: &[Service],
) -> Result<Vec<String>, Error> {
    let filters = Filters { labels: objects::label(&project.name), ..Default::default() };
    let mut sent_ids = BTreeSet::new();

    for secret in project.client.payloads(PayloadKind::Secret, filters).await? {
        if secret.spec.unwrap_or_default().annotations.unwrap_or_default().is_sent_file() {
            sent_ids.insert(secret.id);
        }
    }

    let has_sent_content = |container: &ContainerSpec| {
        container.instructions().volume_fills().next().is_some()
            || container.secrets.iter().any(|secret| sent_ids.contains(&secret.secret_id))
    };
    let receivers = services
        .iter()
        .filter(|service| spec_of(service).container().is_some_and(has_sent_content));

    let keys = receivers.map(|service| project.key_of(service).to_owned());
    Ok(keys.filter(|key| project.defined_keys.contains(key)).collect())
}

/// Adds to an error how to go on without sending files.
fn with_remedy(error: &Error, project: &str) -> Error {
    Error::Failed(format!(
        "{error}; to go on without sending files, run the command with `-p {project}` in a folder \
         without compose files"
    ))
}
