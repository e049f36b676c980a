//! Brings what a Compose project has on this machine into the cluster: its images, and the files that it mounts.

mod builds;
mod external_volumes;
mod image_volumes;
mod mounts;
mod pack;
mod renamed;
mod running;
#[cfg(test)]
mod tests;

use clap::Args;
use compose::{COMPOSE_LABEL, Stack};
use protocol::{
    constraint::Constraint,
    container_option::SETTING,
    features, objects,
    swarm::StackPlaces,
    wire::{Node, Service, ServiceSpec},
};
use swarm_client::{Client, Error, object::service::name};

pub(super) use self::image_volumes::{ImageVolumes, RolloutProgress, warn_of_removal};
use self::{builds::ProjectImages, mounts::MountPlan};
use super::{deploy::DeployOptions, one_writer, rights};
use crate::{image::push::Pusher, text};

#[derive(Args, Clone, Copy)]
pub(super) struct MountFlags {
    /// Send the files that a Compose project mounts, even from a node
    #[arg(long)]
    send_files: bool,
    /// Forget where a Compose project has had its bind mounts; data stays where it is
    #[arg(long)]
    reset_mounts: bool,
}

pub(super) fn is_compose(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|it| it.label(COMPOSE_LABEL).is_some())
}

/// Fails if the running services are from the other reading of the files. Those in the files count first.
pub(super) fn check_reading(stack: &Stack, running: &[Service]) -> Result<(), Error> {
    let named =
        stack.services.iter().find_map(|new| running.iter().find(|it| name(it) == new.spec.name()));
    let command = match (named.or(running.first()).map(is_compose), &stack.project_folder) {
        (Some(true), None) => "up",
        (Some(false), Some(_)) => "stack deploy",
        _ => return Ok(()),
    };
    Err(Error::Failed(format!(
        "stack {} is from `swarmctl {command}`, which reads the files differently: use that, or accept the changes above with --change-reading",
        stack.name
    )))
}

/// Whether a node could run the containers of a service, as far as it describes itself.
fn suits(node: &Node, spec: &ServiceSpec) -> bool {
    let (Some(described), Some(container)) = (&node.description, spec.container()) else {
        return false;
    };
    let (constraints, node) = (
        Constraint::parse_all(spec.constraints()).unwrap_or_default(),
        objects::Node::from(node.clone()),
    );
    features::contains(described.features(), SETTING)
        && described.engine.iter().flat_map(|it| &it.plugins).any(|it| it.name == "docker")
        && container.required_devices().all(|it| described.has_device(it))
        && constraints.iter().all(|it| it.matches(&node))
}

/// Rewrites the specs of a project, and returns the places to store if they change. A dry run builds, and sends nothing.
pub(super) async fn prepare(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    stored: Option<StackPlaces>,
    options: &DeployOptions,
    image_volumes: &mut ImageVolumes,
) -> Result<Option<StackPlaces>, Error> {
    let DeployOptions { mounts: flags, manner, .. } = *options;
    let prunes = options.prune == Some(true);
    if stack.project_folder.is_none() {
        if flags.send_files || flags.reset_mounts {
            return Err(Error::usage("--send-files and --reset-mounts need --compose"));
        }
        Box::pin(one_writer::enforce(client, stack, running, prunes)).await?;
        Box::pin(external_volumes::warn(client, stack)).await;
        return Ok(None);
    }

    Box::pin(external_volumes::check(client, stack)).await?;
    let (pusher, stored) = (Pusher::new(client, manner.quiet).await?, stored.unwrap_or_default());
    let here =
        if client.is_local() && !flags.send_files { client.node_id.clone() } else { String::new() };
    let places = if flags.reset_mounts { StackPlaces::default() } else { stored.clone() };
    let mounts = running::RunningMounts::read(client, running).await?;
    let plan = MountPlan::apply(stack, places, &here, &pusher.nodes, mounts)?;
    plan.lines.iter().for_each(text::report_line);
    text::warn(&plan.warnings);

    // The mounts are final now, and no image has been pushed yet.
    Box::pin(one_writer::enforce(client, stack, running, prunes)).await?;

    if running.is_empty() {
        Box::pin(renamed::warn(client, stack)).await;
    }

    if !stack.builds.is_empty() || !plan.fills.is_empty() {
        Box::pin(rights::check_before_push(client, stack, running)).await?;
    }

    let mut images = ProjectImages { client, pusher: &pusher, is_dry: manner.dry_run };
    Box::pin(images.build(stack, image_volumes)).await?;
    Box::pin(images.fill(stack, &plan.fills, running)).await?;
    Box::pin(image_volumes.plan(client, stack, running)).await?;
    Ok(Some(plan.places).filter(|it| *it != stored))
}
