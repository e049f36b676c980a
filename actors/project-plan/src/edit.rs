//! The change that a step makes to the spec of its service. Making it twice gives the same spec.

use protocol::{
    container_option::{FILL_VOLUME, Instruction, UNPACK},
    swarm::{CommandStep, SentContent, ServiceStart, command_step::Action},
    wire::{ContainerSpec, SecretReference, ServiceSpec, secret_reference::Target},
};
use rollout::object::mode::scale_spec;

/// Returns the spec that a service has after a step. Fails if the service cannot have the replicas or files of the step.
pub fn edited_spec(step: &CommandStep, present: &ServiceSpec) -> Result<ServiceSpec, String> {
    let mut spec = present.clone();

    match &step.action {
        Some(Action::Stop(_)) => spec.stop(),
        Some(Action::Start(start)) => apply_start(start, &mut spec)?,
        Some(Action::Remove(_) | Action::DeleteVolume(_)) | None => {}
    }
    Ok(spec)
}

/// Undoes the stop of a service. A start may also ask for new tasks, for another number of replicas, and for newer sent files.
fn apply_start(start: &ServiceStart, spec: &mut ServiceSpec) -> Result<(), String> {
    spec.start();

    if let Some(counter) = start.force_update {
        let task = spec.task.get_or_insert_default();
        task.force_update = task.force_update.max(counter);
    }
    if let Some(replicas) = start.replicas {
        scale_spec(spec, replicas)?;
    }

    if let Some(content) = &start.sent_content
        && let Some(container) = spec.container_mut()
    {
        replace_sent_files(content, container)?;
        replace_sent_folders(content, container)?;
    }
    Ok(())
}

/// Gives a container the new versions of the sent files that it mounts already.
fn replace_sent_files(content: &SentContent, container: &mut ContainerSpec) -> Result<(), String> {
    let before = container.clone();
    container.secrets.clear();
    container.remove_option(UNPACK);

    for mounted in &before.secrets {
        let target = target_of(mounted);
        let sent = content.files.iter().find(|sent| target_of(sent) == target);
        container.secrets.push(sent.unwrap_or(mounted).clone());

        let is_packed = match sent {
            Some(_) => content.packed_targets.iter().any(|packed| packed == target),
            None => before.instructions().is_packed(target),
        };
        if is_packed {
            container.add_instruction(Instruction::Unpack { target })?;
        }
    }
    Ok(())
}

/// Gives a container the new versions of the sent folders that it mounts already.
fn replace_sent_folders(
    content: &SentContent,
    container: &mut ContainerSpec,
) -> Result<(), String> {
    let before = container.clone();
    container.remove_option(FILL_VOLUME);

    for volume in before.mounts.iter().map(|mount| mount.source.as_str()) {
        let sent_image = content.folder_images.get(volume).map(String::as_str);
        let earlier_image = before.instructions().fill_of(volume).map(|fill| fill.image);

        if let Some(image) = sent_image.or(earlier_image) {
            container.add_instruction(Instruction::FillVolume { volume, image })?;
        }
    }
    Ok(())
}

fn target_of(secret: &SecretReference) -> &str {
    secret.target.as_ref().map_or("", |Target::File(file)| &file.name)
}
