//! Lets `restart` deliver the present content of sent files and folders, as a restart under Compose shows that of its
//! bind mounts. Nothing else in the compose files is applied.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::SentContent,
    wire::{ContainerSpec, Service, list_secrets_request::Filters, secret_reference::Target},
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

/// Sends the files of the services that mount sent files, if the compose files are here. Returns what was sent, by the
/// full names of the services.
pub(super) async fn send(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    services: &[Service],
) -> Result<BTreeMap<String, SentContent>, Error> {
    let keys = keys_with_sent_content(project, services).await?;
    if keys.is_empty() {
        return Ok(BTreeMap::new());
    }

    let mut stack = files.stack_for(&keys, |_| Ok(())).map_err(|error| with_way_out(&error))?;
    stack.retain(|service| keys.contains(&service.key));
    stack.secrets = Default::default();
    stack.configs = Default::default();

    let options = DeployOptions {
        builds: BuildPolicy::Nothing,
        resolve_image: Some(ImageResolution::Never),
        is_named: files.has_project_name(),
        ..Default::default()
    };
    let staged = Box::pin(stage(&mut project.client, stack, &options)).await;

    let mut sent = BTreeMap::new();
    for spec in staged.map_err(|error| with_way_out(&error))? {
        if let Some(container) = spec.container() {
            sent.insert(spec.name().to_owned(), content_of(container));
        }
    }
    Ok(sent)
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

fn with_way_out(error: &Error) -> Error {
    Error::Failed(format!(
        "{error}; to restart without sending files, use `swarmctl service update --force NAME`"
    ))
}
