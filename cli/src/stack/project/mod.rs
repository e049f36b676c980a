//! Brings what a Compose project has on this machine into the cluster: its images, and the files that it mounts.

mod anonymous_paths;
mod anonymous_volumes;
mod build_arguments;
mod builds;
mod certificates;
mod changed_links;
mod compose_paths;
mod copied_folder;
mod data_facts;
pub(super) mod differences;
mod external_volumes;
mod facts;
mod failures;
mod ignored_folders;
mod image_volumes;
mod leftovers;
mod local_engine;
mod mounted_files;
mod named_images;
mod origin;
mod pack;
mod peer_names;
mod preparation;
mod pulled;
mod run_checkout;
mod sent;
mod sent_folders;
mod stale_mounts;

use std::collections::BTreeMap;

use compose::Stack;
use protocol::{
    finding::Finding,
    swarm::{DataFacts, GetStackResponse, ImagePaths, PrepareRequest, ProjectFacts},
    wire::Service,
};
use rollout::plan::keep_one_writer;
use swarm_client::{Client, Error, object::service::name};

use self::{
    anonymous_paths::AnonymousPaths, data_facts::LocalData, facts::FactSources,
    named_images::Deployed, sent_folders::SentFolders,
};
pub(super) use self::{
    build_arguments::BuildArguments,
    builds::ProjectImages,
    certificates::check_served,
    changed_links::check_links,
    external_volumes::check as check_external_volumes,
    failures::examine_failures,
    image_volumes::ImageVolumes,
    origin::{file_key, is_last_checkout},
    pulled::PulledServices,
    run_checkout::{check_run_checkout, writes_to_record},
};
use super::{
    objects,
    options::{DeployOptions, MountFlags},
    rights,
};
use crate::{accept, image::push::Pusher};

/// What remains to be done for a project with and after its rollout.
#[derive(Default)]
pub(super) struct PreparedProject {
    /// The project as written, with the answers to its first plan. `None` for a plain stack.
    pub(super) request: Option<Box<PrepareRequest>>,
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

    let command = if is_compose(example) { "`swarmctl up`" } else { "`swarmctl stack deploy`" };
    Err(Error::Failed(format!(
        "stack {} is from {command}, which interprets compose files differently: keep \
         using that command, or accept the changes above with --change-reading",
        stack.name
    )))
}

/// Prepares the deployment of a Compose project: plans its mounts, builds and pushes its images and folders, rewrites its
/// specs to use them, and collects the facts for the leader. A dry run builds, and sends nothing. A plain stack, which has no
/// project folder, only gets a few checks.
///
/// An anonymous path is a path in a container that gets a volume without a name, as with `VOLUME /data` in a Dockerfile.
/// The mounts depend on those paths, but are planned before the images are built. So the first pass assumes the paths of
/// the last deployment, and a second pass follows if the real images have other volumes, or if the nodes have reported
/// volumes of Docker Compose.
pub(super) async fn prepare(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    stored: &GetStackResponse,
    options: &DeployOptions,
    findings: &mut Vec<Finding>,
) -> Result<PreparedProject, Error> {
    if stack.project_folder.is_none() {
        return prepare_plain_stack(client, stack, running, options, findings).await;
    }

    // A second pass starts again from this state.
    let stack_as_written = Box::new(stack.clone());
    let earlier_findings_count = findings.len();
    let mut anonymous = Box::new(AnonymousPaths::new(stack, running, stored, options));

    let no_images_yet = BTreeMap::new();
    let assumed_volumes = anonymous.assign(&no_images_yet);
    assumed_volumes.apply(stack, findings);
    let mut prepared = Box::pin(prepare_project(
        client,
        stack,
        running,
        stored,
        &no_images_yet,
        options,
        findings,
    ))
    .await?;

    anonymous.take_over_from_compose(&prepared);

    let known_volumes = anonymous.assign(&no_images_yet);
    let images = Box::pin(anonymous.images(client, stack, &prepared.facts, &known_volumes)).await?;
    let needed_volumes = anonymous.assign(&images);
    anonymous.check(&needed_volumes, stack)?;
    if needed_volumes != assumed_volumes || anonymous.lacks_declared_path(&images) {
        *stack = *stack_as_written;
        findings.truncate(earlier_findings_count);
        needed_volumes.apply(stack, findings);
        prepared =
            Box::pin(prepare_project(client, stack, running, stored, &images, options, findings))
                .await?;
    }

    // The leader judges by these too whether an image takes volumes away.
    if let Some(data) = &mut prepared.facts.data {
        data.images.extend(images);
    }

    Box::pin(anonymous.add_filled_paths(client, stack, &mut prepared.facts)).await?;
    Ok(prepared)
}

/// Brings the files and images of a Compose project into the cluster, rewrites the specs in `stack` to use them, and returns
/// the facts that the leader needs for its plan. Fails if the deployment would use the wrong data or lose some.
///
/// `running` are the deployed services, and `stored` is what the leader has kept from earlier deployments. The caller has
/// already added the volumes without a name to the specs. `known_images` has what an earlier pass has found out.
async fn prepare_project(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    stored: &GetStackResponse,
    known_images: &BTreeMap<String, ImagePaths>,
    options: &DeployOptions,
    findings: &mut Vec<Finding>,
) -> Result<PreparedProject, Error> {
    let folder = stack.project_folder.clone().unwrap_or_default();

    let pusher = Pusher::new(client, &stack.name, options.manner.quiet).await?;
    let tasks = objects::tasks(client, running).await?;
    let deployed = Deployed { services: running, tasks: &tasks };

    // Refuse a copy of the project folder, and a clone that lacks deployed files.
    let local = LocalData::new(client, &folder, &stored.places, options)
        .with_read_paths(running)
        .with_covered_paths(stack, stored.data.as_deref());
    if !options.mounts.reset_mounts {
        local.check_not_copied(&tasks)?;
    }
    let ignored_folders = ignored_folders::check(stack, &local.origin, stored, options)?;

    // Search the mounted files for host names while the specs still have their local paths.
    let names_in_files = peer_names::find(stack);

    // Plan how each mounted path reaches its service: directly, as a secret, or as a folder that is sent.
    let mut request = preparation::request(stack, &local, stored, options);
    request.images.clone_from(known_images);
    let plan = Box::pin(preparation::apply(client, stack, &mut request, findings)).await?;
    if let Some(found) = request.answers.as_mut().and_then(|answers| answers.found.as_mut()) {
        compose_paths::drop_renewed(&mut found.compose_volumes, stack, options);
        origin::resolve_compose_folders(&mut found.compose_volumes);
    }
    let own_node = client.is_local().then_some(client.node_id.as_str());
    compose_paths::drop_harmless(&mut request, stored.data.as_deref(), own_node);

    external_volumes::check(client, stack, findings).await?;
    sent::add_secrets(stack, &plan, findings)?;
    Box::pin(sent::warn_of_kept_files(client, stack, &plan, findings)).await?;

    let mut sent_folders = SentFolders::new(&plan, options)?;
    let may_push = !stack.builds.is_empty() || !plan.folders.is_empty();
    if may_push {
        rights::check_before_push(client, stack, running).await?;
    }

    // Push the images, and then the folders, which travel as images too.
    let mut images = ProjectImages::new(client, &pusher, options.manner.dry_run);
    Box::pin(build_and_assign_images(&mut images, stack, deployed, options)).await?;
    sent_folders.send(&mut images, stack, &plan, running).await?;
    if options.is_for_run {
        let role_of_checkout = || run_checkout::role_of(&folder, stored);
        sent_folders.check_for_run(images.client, running, role_of_checkout).await?;
    }
    findings.append(&mut images.findings);

    // Plan the volumes that the images declare with `VOLUME`.
    let mut image_volumes = ImageVolumes::default();
    for image in &images.used {
        image_volumes.add_image(image);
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
        names_in_files: &names_in_files,
    };
    let mut facts = sources.collect(client, findings).await?;
    let data = local.into_facts(stack, stored.data.as_deref(), options);
    let declared_paths = image_volumes.known_paths(stack);
    facts.data = Some(Box::new(DataFacts { images: declared_paths, ignored_folders, ..data }));

    Ok(PreparedProject { request: Some(request), image_volumes, sent_folders, facts })
}

/// Builds the images that the flags ask for, and writes into each spec the images that its service runs and mounts.
async fn build_and_assign_images(
    images: &mut ProjectImages<'_>,
    stack: &mut Stack,
    deployed: Deployed<'_>,
    options: &DeployOptions,
) -> Result<(), Error> {
    let running = deployed.services;

    images.build_as_asked(stack, running, options).await?;
    Box::pin(images.assign_named_images(stack, deployed, options)).await?;
    Box::pin(images.assign_mounted_images(stack, running, options.image_resolution())).await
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
    findings.extend(keep_single_writers(client, stack, running).await);

    let absent = external_volumes::search(client, stack, running).await;
    accept::check(&absent, &options.acceptance.harms.codes)?;
    findings.extend(absent);

    let leaving_services = options.acceptance.service_names(&stack.name);
    let data = Some(Box::new(DataFacts { leaving_services, ..Default::default() }));
    let facts = ProjectFacts { data, ..facts::of_command(stack, options) };
    Ok(PreparedProject { facts, ..Default::default() })
}

/// Gives the services of a plain stack the order that the leader would store. Without a revision, only this does so.
async fn keep_single_writers(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
) -> Vec<Finding> {
    let mut specs = Vec::from_iter(stack.services.iter_mut().map(|service| &mut service.spec));
    specs.retain(|spec| spec.has_start_first_order());
    if specs.is_empty() {
        return Vec::new();
    }

    let is_required_by_default = client.is_required_by_default().await;
    let mut findings = Vec::new();
    for spec in specs {
        let deployed = running.iter().find(|service| name(service) == spec.name());
        let deployed = deployed.map(objects::spec_of);
        findings.extend(keep_one_writer(deployed, spec, is_required_by_default));
    }
    findings
}
