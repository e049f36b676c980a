//! Lets `restart` deliver the present content of sent files and folders, as a restart under Compose shows that of its
//! bind mounts. Nothing else in the compose files is applied.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    compose_project::SENT_FILE_LABEL,
    container_option::{FILL_VOLUME, Instruction, UNPACK},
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
    objects,
    options::{BuildPolicy, DeployOptions},
    staging::stage,
    transition::spec_of,
};

/// The containers that `up` would deploy, by the names of their services. All their secrets are sent files.
#[derive(Default)]
pub(super) struct SentContent(BTreeMap<String, ContainerSpec>);

impl SentContent {
    /// Sends the files of those services that have got any, if the compose files are here.
    pub(super) async fn send(
        project: &mut DeployedProject,
        files: &ProjectFiles,
        services: &[Service],
    ) -> Result<Self, Error> {
        let keys = keys_with_sent_content(project, services).await?;
        if keys.is_empty() {
            return Ok(Self::default());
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
        let specs = Box::pin(stage(&mut project.client, stack, &options))
            .await
            .map_err(|error| with_way_out(&error))?;

        Ok(Self(
            specs
                .iter()
                .filter_map(|spec| Some((spec.name().to_owned(), spec.container()?.clone())))
                .collect(),
        ))
    }

    /// Gives a deployed spec the new content of the files and folders that it mounts already.
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), String> {
        let Some(new) = self.0.get(spec.name()) else { return Ok(()) };
        let Some(container) = spec.container_mut() else { return Ok(()) };
        let old = container.clone();

        container.secrets.clear();
        container.remove_option(UNPACK);
        for secret in &old.secrets {
            let target = target_of(secret);
            let sent = new.secrets.iter().find(|sent| target_of(sent) == target);
            container.secrets.push(sent.unwrap_or(secret).clone());

            let origin = if sent.is_some() { new } else { &old };
            if origin.instructions().is_packed(target) {
                container.add_instruction(Instruction::Unpack { target })?;
            }
        }

        container.remove_option(FILL_VOLUME);
        for volume in old.mounts.iter().map(|mount| mount.source.as_str()) {
            if let Some(fill) =
                new.instructions().fill_of(volume).or(old.instructions().fill_of(volume))
            {
                container.add_instruction(Instruction::FillVolume { volume, image: fill.image })?;
            }
        }
        Ok(())
    }
}

async fn keys_with_sent_content(
    project: &mut DeployedProject,
    services: &[Service],
) -> Result<Vec<String>, Error> {
    let mut labels = objects::label(&project.name);
    labels.insert(SENT_FILE_LABEL.to_owned(), true.to_string());
    let sent_files = project
        .client
        .payloads(PayloadKind::Secret, Filters { labels, ..Default::default() })
        .await?;
    let sent_ids = BTreeSet::from_iter(sent_files.into_iter().map(|secret| secret.id));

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

fn target_of(secret: &SecretReference) -> &str {
    secret.target.as_ref().map_or("", |Target::File(file)| &file.name)
}

fn with_way_out(error: &Error) -> Error {
    Error::Failed(format!(
        "{error}; to restart without sending files, use `swarmctl service update --force NAME`"
    ))
}
