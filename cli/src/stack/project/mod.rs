//! Brings what a Compose project has on this machine into the cluster: its images, and the files that it mounts.

mod anonymous_volumes;
mod builds;
mod certificates;
mod data_facts;
mod external_volumes;
mod facts;
mod failures;
mod image_volumes;
mod local_engine;
mod missing_paths;
mod mounted_files;
mod named_images;
mod origin;
mod pack;
mod pulled;

mod sent;
mod sent_folders;
mod stale_mounts;

use std::collections::BTreeSet;

use compose::Stack;
use protocol::{
    finding::Finding,
    local_volume::is_name,
    swarm::{DataFacts, GetStackResponse, ProjectFacts, StackPlaces},
    wire::{Node, Service},
};
use rollout::{
    mounts::{ClusterSnapshot, DeployedMounts, MountPlan},
    plan::keep_one_writer,
};
use swarm_client::{Client, Error, object::service::name};

pub(super) use self::{
    builds::ProjectImages,
    certificates::check_served,
    failures::examine_tasks,
    image_volumes::{ImageVolumes, left_by_removal},
    origin::file_key,
    pulled::PulledServices,
    sent_folders::calls::{announce as announce_folder, compare as compare_folder},
};
use self::{
    data_facts::LocalData, facts::FactSources, named_images::Deployed, sent_folders::SentFolders,
};
use super::{
    objects,
    options::{DeployOptions, MountFlags},
    rights,
};
use crate::image::push::Pusher;

/// What remains to be done for a project with and after its rollout.
#[derive(Default)]
pub(super) struct PreparedProject {
    /// The places to store, if they change.
    pub(super) places: Option<StackPlaces>,
    pub(super) image_volumes: ImageVolumes,
    pub(super) sent_folders: SentFolders,
    pub(super) facts: ProjectFacts,
}

/// Whether a service is from `swarmctl up`.
pub(super) fn is_compose(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.is_of_project())
}

/// Fails if the running services are from the other reading of the files. Those in the files count first.
pub(super) fn check_reading(stack: &Stack, running: &[Service]) -> Result<(), Error> {
    let deployed = |wanted: &str| running.iter().find(|service| name(service) == wanted);
    let in_files = stack.services.iter().find_map(|service| deployed(service.spec.name()));
    let Some(example) = in_files.or(running.first()) else { return Ok(()) };
    if is_compose(example) == stack.project_folder.is_some() {
        return Ok(());
    }

    let command = if is_compose(example) { "up" } else { "stack deploy" };
    Err(Error::Failed(format!(
        "stack {} is from `swarmctl {command}`, which interprets compose files differently: keep \
         using that command, or accept the changes above with --change-reading",
        stack.name
    )))
}

/// Rewrites the specs of a project. A dry run builds, and sends nothing.
pub(super) async fn prepare(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    stored: &GetStackResponse,
    options: &DeployOptions,
    findings: &mut Vec<Finding>,
) -> Result<PreparedProject, Error> {
    let Some(folder) = stack.project_folder.clone() else {
        return prepare_plain_stack(client, stack, running, options, findings).await;
    };

    external_volumes::check(client, stack, findings).await?;
    let pusher = Pusher::new(client, options.manner.quiet).await?;
    let tasks = objects::tasks(client, running).await?;
    let deployed = Deployed { services: running, tasks: &tasks };

    let stored_places = stored.places.clone().unwrap_or_default();
    let mut places = stored_places.clone();
    let mut local = LocalData::examine(client, &folder, &mut places, options);
    let planning =
        plan_mounts(client, stack, deployed, &pusher.nodes, &places, &options.mounts, findings);
    let mut plan = planning.await?;
    local.check(stack, &mut plan.places, findings)?;

    let mut sent_folders = SentFolders::new(&plan, options)?;

    findings.extend(settle_orders(client, stack, running).await);

    if !stack.builds.is_empty() || !plan.fills.is_empty() {
        rights::check_before_push(client, stack, running).await?;
    }

    let mut images = ProjectImages::new(client, &pusher, options.manner.dry_run);
    images.build_as_asked(stack, running, options).await?;
    Box::pin(images.find_named(stack, deployed, options)).await?;
    Box::pin(images.find_mounted(stack, running, options.image_resolution())).await?;
    sent_folders.send(&mut images, stack, &plan, running).await?;
    if options.is_for_run {
        let runs = objects::runs_of(images.client, running).await?;
        sent_folders
            .check_unmounted(&objects::tasks(images.client, &[running, &runs].concat()).await?)?;
    }
    findings.append(&mut images.findings);

    let mut image_volumes = ImageVolumes::default();
    for stored in &images.used {
        image_volumes.add_image(stored);
    }
    image_volumes.plan(client, stack, running).await?;

    findings.append(&mut image_volumes.findings);

    let sources = FactSources {
        stack,
        running,
        options,
        mounts: &plan,
        sent_folders: &sent_folders,
        image_volumes: &image_volumes,
    };
    let mut facts = sources.collect(client, findings).await?;
    let data = local.into_facts(stack, stored.data.as_deref(), options);
    facts.data = Some(Box::new(DataFacts { images: image_volumes.known_paths(stack), ..data }));

    let places = Some(plan.places).filter(|places| *places != stored_places);
    Ok(PreparedProject { places, image_volumes, sent_folders, facts })
}

async fn prepare_plain_stack(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    options: &DeployOptions,
    findings: &mut Vec<Finding>,
) -> Result<PreparedProject, Error> {
    let MountFlags { send_files, reset_mounts, overwrite } = &options.mounts;
    if *send_files || *reset_mounts || !overwrite.is_empty() {
        return Err(Error::usage("--send-files, --reset-mounts and --overwrite need --compose"));
    }
    findings.extend(settle_orders(client, stack, running).await);
    external_volumes::search(client, stack, findings).await;
    Ok(PreparedProject { facts: facts::of_command(stack), ..Default::default() })
}

/// Replaces the bind mounts of a project, packs the files to send, and says what becomes of each mount.
async fn plan_mounts(
    client: &Client,
    stack: &mut Stack,
    deployed: Deployed<'_>,
    nodes: &[Node],
    stored: &StackPlaces,
    flags: &MountFlags,
    findings: &mut Vec<Finding>,
) -> Result<MountPlan, Error> {
    let has_folder = client.is_local() && !flags.send_files && !client.node_id.is_empty();
    let mounts_of =
        |service| Some((name(service).to_owned(), DeployedMounts::of(service, deployed.tasks)?));
    let new_folder_volumes = new_folder_volumes(client, stack).await?;
    let missing_paths = missing_paths::find(client, stack, has_folder, findings).await;

    let cluster = ClusterSnapshot {
        new_folder_volumes,
        nodes,
        local_node: has_folder.then_some(client.node_id.as_str()),
        places: if flags.reset_mounts { StackPlaces::default() } else { stored.clone() },
        resets_places: flags.reset_mounts,
        deployed: deployed.services.iter().filter_map(mounts_of).collect(),
    };
    let (plan, of_mounts) = stack.plan_mounts(&cluster, &missing_paths)?;
    findings.extend(of_mounts);
    sent::add_secrets(stack, &plan, findings)?;
    Ok(plan)
}

/// Returns the volumes of a project that stand for a folder of a node, and that no node has yet.
async fn new_folder_volumes(client: &Client, stack: &Stack) -> Result<BTreeSet<String>, Error> {
    let containers = stack.services.iter().filter_map(|service| service.spec.container());
    let mounts = containers.flat_map(|container| &container.mounts);
    let of_folders = mounts.filter(|mount| mount.is_folder_volume() && is_name(&mount.source));
    let names = BTreeSet::from_iter(of_folders.map(|mount| mount.source.clone()));
    if names.is_empty() {
        return Ok(names);
    }

    let answer = client.search_local_volumes(names.into_iter().collect()).await?;
    // A node that has not answered may have the volumes.
    let is_certain = answer.has_all_answers();
    Ok(answer.absent_names.into_iter().filter(|_| is_certain).collect())
}

/// Gives the specs the orders of updates that the leader's plan will, because the volumes of images and the changes
/// that a dry run shows depend on them. The mounts must be final.
async fn settle_orders(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
) -> Vec<Finding> {
    if stack.services.iter().all(|service| !service.spec.has_start_first_order()) {
        return Vec::new();
    }
    let is_required_by_default = client.is_required_by_default().await;

    let mut findings = Vec::new();
    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        let deployed = running.iter().find(|service| name(service) == spec.name());
        let deployed = deployed.and_then(|service| service.spec.as_ref());
        findings.extend(keep_one_writer(deployed, spec, is_required_by_default));
    }
    findings
}
