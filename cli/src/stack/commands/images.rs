//! `build`, `pull` and `push`: get the images of a project ready. None of them changes a service.

use std::collections::BTreeSet;

use clap::Args;
use compose::{Build, Dependencies, Stack};
use protocol::{
    finding::FindingCode,
    image::is_host,
    wire::{ContainerSpec, ServiceSpec},
};
use rollout::compare::named_image;
use swarm_client::{Error, object::task::image};

use super::{SelectedServices, up::PullPolicy};
use crate::{
    connection::Connection,
    image::{build_output::BuildOutput, builder::Builder, push::Pusher, stored_name},
    service::pinning,
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
        project::{BuildArguments, ProjectImages, PulledServices},
    },
    text,
};

/// The flags that all three commands have.
#[derive(Args)]
struct ImageSelection {
    #[command(flatten)]
    selected: SelectedServices,
    /// Include the dependencies of the named services
    #[arg(long, visible_alias = "with-dependencies")]
    include_deps: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// `swarmctl build`.
#[derive(Args)]
pub(crate) struct BuildProject {
    #[command(flatten)]
    selection: ImageSelection,
    /// Set a build argument; `up` keeps it until the next `build` or `up --build`
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// Builder of buildx to use
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Memory limit of the build; BuildKit ignores it
    #[arg(short, long, value_name = "BYTES")]
    memory: Option<String>,
    /// Do not use the cache of the builder
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Also push the images to their registries
    #[arg(long)]
    push: bool,
    /// SSH agent or keys for the build, such as `default`
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Vec<String>,
}

/// `swarmctl pull`.
#[derive(Args)]
pub(crate) struct PullProject {
    #[command(flatten)]
    selection: ImageSelection,
    /// Only warn of images that cannot be found
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Which images to look up
    #[arg(long, value_enum, default_value = "always")]
    policy: PullPolicy,
}

/// `swarmctl push`.
#[derive(Args)]
pub(crate) struct PushProject {
    #[command(flatten)]
    selection: ImageSelection,
    /// Only warn of images that cannot be pushed
    #[arg(long)]
    ignore_push_failures: bool,
}

impl ImageSelection {
    /// Reads the services that the command names.
    fn stack(&self, files: ProjectFiles) -> Result<Stack, Error> {
        let keys = &self.selected.services.keys;
        let mut stack =
            files.followed_by(self.selected.files.clone()).stack_for(keys, |_| Ok(()))?;
        stack.select(
            keys,
            if self.include_deps { Dependencies::Included } else { Dependencies::Excluded },
        );
        Ok(stack)
    }
}

impl BuildProject {
    fn arguments(&self) -> BuildArguments {
        BuildArguments::of_flags(&self.build_arg)
    }

    fn builder_flags(&self) -> Vec<String> {
        let mut flags = self.arguments().builder_flags();
        flags.extend(self.ssh.iter().map(|agent| format!("--ssh={agent}")));
        flags.extend(self.builder.iter().map(|name| format!("--builder={name}")));
        flags.extend(self.memory.iter().map(|bytes| format!("--memory={bytes}")));

        if self.no_cache {
            flags.push("--no-cache".to_owned());
        }
        if self.pull {
            flags.push("--pull".to_owned());
        }
        flags
    }
}

/// Builds the images of the selected services on this machine, and sends them to the cluster. With `--push`, it also
/// pushes them to their registries. Only warns if no service has the key `build`.
pub(super) async fn build(
    flags: BuildProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut stack = flags.selection.stack(files)?;
    if stack.builds.is_empty() {
        let message = "nothing to build: no service has the key `build`";
        text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
        return Ok(());
    }
    for build in stack.builds.values_mut() {
        build.value.add_flags(&flags.builder_flags());
    }

    let client = &mut connection.open().await?;
    let pusher = Pusher::new(client, &stack.name, flags.selection.quiet).await?;
    let is_dry_run = false;
    let mut images = ProjectImages::new(client, &pusher, is_dry_run);
    images.build(&mut stack, BuildOutput::Always).await?;

    for build in stack.builds.values() {
        flags.arguments().save(&build.value.image)?;
    }
    if flags.push {
        Error::combined(push_to_registries(&stack, flags.selection.quiet)?)?;
    }
    Ok(())
}

/// Pushes the images that this machine has built to their registries.
pub(super) fn push(flags: &PushProject, files: ProjectFiles) -> Result<(), Error> {
    let failures = push_to_registries(&flags.selection.stack(files)?, flags.selection.quiet)?;
    if flags.ignore_push_failures {
        warn_of(&failures)
    } else {
        Error::combined(failures)?
    }
    Ok(())
}

/// Returns the failures.
fn push_to_registries(stack: &Stack, is_quiet: bool) -> Result<Vec<Error>, Error> {
    let builds = stack
        .builds
        .values()
        .map(|build| &build.value)
        .filter(|build| !has_default_name(stack, &build.image));
    let names = BTreeSet::from_iter(builds.flat_map(Build::names));
    if names.is_empty() {
        let message = "nothing to push: no service has both `build` and `image`";
        text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
        return Ok(Vec::new());
    }

    let builder = Builder::find()?;
    let failure = |name| {
        Some(Error::Failed(format!("cannot push {name}: {}", builder.push(name, is_quiet).err()?)))
    };
    Ok(names.into_iter().filter_map(failure).collect())
}

/// Whether an image is named after a service, because the files give it no name.
pub(super) fn has_default_name(stack: &Stack, image: &str) -> bool {
    stack.services.iter().any(|service| compose::default_image(&stack.name, &service.key) == image)
}

fn warn_of(failures: &[Error]) {
    let texts = Vec::from_iter(failures.iter().map(ToString::to_string));
    text::findings::print_all(&FindingCode::ImageUnresolved.for_each_of(&texts));
}

/// Implements `pull`, which downloads nothing: nodes fetch their images themselves.
///
/// Asks the registries what the tag of each selected service, such as `nginx:1`, points to. Saves the names of the
/// services whose tags were found, so that the next `up` looks those up again instead of keeping the deployed images.
/// Failed look-ups are reported together at the end.
pub(super) async fn pull(
    flags: PullProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let stack = flags.selection.stack(files)?;
    let client = &mut connection.open().await?;
    let mut pulled = PulledServices::load(client, &stack.name).await?;
    let deployed = objects::services(client, &stack.name).await?;
    let is_selected_by_policy = |spec: &&ServiceSpec| match flags.policy {
        PullPolicy::Always => true,
        // An image counts as missing if no deployed service uses it.
        PullPolicy::Missing => {
            deployed.iter().all(|service| named_image(spec_of(service)) != named_image(spec))
        }
        PullPolicy::Never => false,
    };

    let mut errors = Vec::new();
    for spec in stack.services.iter().map(|service| &service.spec).filter(is_selected_by_policy) {
        if !has_tag_in_registry(&stack, spec) {
            if stack.builds.contains_key(spec.name()) && !flags.selection.quiet {
                let key = spec.container().and_then(ContainerSpec::compose_service_key);
                let key = key.unwrap_or(spec.name());
                text::report_line(format!("`up` builds the image of {key}, so it is not pulled"));
            }
            continue;
        }

        match pinning::look_up(client, spec).await {
            Ok(found) => {
                if !flags.selection.quiet {
                    text::print_line(format!("{}: {}", spec.name(), found.image))?;
                }
                pulled.names.insert(spec.name().to_owned());
            }
            Err(error) => {
                let named = image(spec.task.as_ref());
                errors.push(Error::Failed(format!("cannot look up {named}: {error}")));
            }
        }
    }

    pulled.save()?;
    if flags.ignore_pull_failures {
        warn_of(&errors)
    } else {
        Error::combined(errors)?
    }
    Ok(())
}

/// Whether a registry decides which image `spec` gets. It does not if the project builds the image, if a digest fixes it,
/// or if the service runs directly on its node, without an image.
fn has_tag_in_registry(stack: &Stack, spec: &ServiceSpec) -> bool {
    let named = image(spec.task.as_ref());
    let is_built =
        stack.builds.values().any(|build| stored_name(&build.value.image) == stored_name(named));

    !is_built && !is_host(named) && !pinning::has_digest(spec)
}
