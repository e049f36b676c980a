//! `build` and `pull`: get the images of a project ready for the next `up`. Neither changes a service. Also chooses the
//! image for `run`.

use clap::Args;
use compose::{Dependencies, Stack};
use protocol::{
    cluster_image,
    finding::{Finding, FindingCode},
    image::is_host,
    swarm::ImageRequest,
    wire::ServiceSpec,
};
use swarm_client::{Client, Error, object::task::image};

use super::SelectedServices;
use crate::{
    connection::Connection,
    image::{build_output::BuildOutput, push::Pusher, stored_name},
    service::pinning,
    stack::{
        files::ProjectFiles,
        project::{ProjectImages, PulledServices},
    },
    text,
};

/// `swarmctl build` and `pull`.
#[derive(Args)]
pub(crate) struct ProjectImageFlags {
    #[command(flatten)]
    selected: SelectedServices,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Reads the services that the command names.
fn selected_stack(selected: SelectedServices, files: ProjectFiles) -> Result<Stack, Error> {
    let keys = &selected.services.keys;
    let project = files.followed_by(selected.files).load()?;
    project.check_services(keys.iter().map(String::as_str))?;

    let name = project.name().expect("a project has a name").to_owned();
    let mut stack = compose::convert(project, &name)?;
    stack.select(keys, Dependencies::Excluded);
    Ok(stack)
}

/// Builds images, and pushes them to the cluster.
pub(super) async fn build(
    flags: ProjectImageFlags,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut stack = selected_stack(flags.selected, files)?;
    if stack.builds.is_empty() {
        let message = "nothing to build: no service has the key `build`";
        text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
        return Ok(());
    }

    let client = &mut connection.open().await?;
    let pusher = Pusher::new(client, flags.quiet).await?;
    let mut images = ProjectImages::new(client, &pusher, false);
    Box::pin(images.build(&mut stack, BuildOutput::Always)).await
}

/// Builds and pushes the image of a deployed service for `run --build`, and returns its reference.
pub(super) async fn build_for_run(
    client: &mut Client,
    files: &ProjectFiles,
    service: &str,
) -> Result<String, Error> {
    let mut stack = files.stack_without_warnings()?;
    stack.services.retain(|one| one.spec.name() == service);
    if stack.services.is_empty() || !stack.builds.contains_key(service) {
        return Err(Error::usage(format!(
            "--build needs the key `build` in service {service}; if the service has a profile, \
             activate it with --profile"
        )));
    }

    let is_quiet = true;
    let pusher = Pusher::new(client, is_quiet).await?;
    Box::pin(ProjectImages::new(client, &pusher, false).build(&mut stack, BuildOutput::Always))
        .await?;
    Ok(image(stack.services[0].spec.task.as_ref()).to_owned())
}

/// Returns a warning if the cluster has a later version of the image with which a service is deployed.
pub(super) async fn newer_image(client: &mut Client, spec: &ServiceSpec) -> Option<Finding> {
    let deployed = cluster_image::reference(image(spec.task.as_ref()))?;
    let stored = client.stored_images(ImageRequest::default()).await.ok()?;

    // Builds have no tags.
    let builds =
        stored.images.iter().filter(|one| one.name == deployed.name && one.tags.is_empty());
    let newest = builds.max_by_key(|one| one.pushed_at.map(|time| (time.seconds, time.nanos)));
    if deployed.digest == Some(newest?.digest.as_str()) {
        return None;
    }

    let message = format!(
        "this command uses the deployed image of {}, although a newer build was pushed",
        spec.name()
    );
    let remedy = "to run the current source, add --build";
    Some(FindingCode::ImageUnused.about(spec.name(), message).with_remedy(remedy))
}

/// Checks that the registries have the images, and has the next `up` follow their tags. A failed look-up does not stop
/// the others.
pub(super) async fn pull(
    flags: ProjectImageFlags,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let stack = selected_stack(flags.selected, files)?;
    let client = &mut connection.open().await?;
    let mut pulled = PulledServices::load(client, &stack.name).await?;

    let mut errors = Vec::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        let named = image(spec.task.as_ref());
        let is_built = stack
            .builds
            .values()
            .any(|build| stored_name(&build.value.image) == stored_name(named));
        if is_built || is_host(named) || pinning::has_digest(spec) {
            continue;
        }

        match pinning::look_up(client, spec).await {
            Ok(found) => {
                if !flags.quiet {
                    text::print_line(format!("{}: {}", spec.name(), found.image))?;
                }
                pulled.names.insert(spec.name().to_owned());
            }
            Err(error) => errors.push(Error::Failed(format!("cannot look up {named}: {error}"))),
        }
    }

    pulled.save()?;
    Error::combined(errors)
}
