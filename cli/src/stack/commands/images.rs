//! `build` and `pull`: get the images of a project ready for the next `up`. Neither changes a service.

use clap::Args;
use compose::{Dependencies, Stack};
use protocol::image::is_host;
use swarm_client::{Error, object::task::image};

use super::SelectedServices;
use crate::{
    connection::Connection,
    image::{push::Pusher, stored_name},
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
        text::warn_line("nothing to build: no service has the key `build`");
        return Ok(());
    }

    let client = &mut connection.open().await?;
    let pusher = Pusher::new(client, flags.quiet).await?;
    let mut images = ProjectImages::new(client, &pusher, false);
    Box::pin(images.build(&mut stack)).await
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
