//! `swarmctl up`: `stack deploy --compose` under the flags of Compose.

use std::str::FromStr;

use clap::{Args, ValueEnum};
use compose::{Dependencies, StackService};
use swarm_client::Error;

use super::ServiceKeys;
use crate::{
    connection::Connection,
    stack::{
        deploy::deploy_stack,
        files::{ProjectFiles, without_refusals},
        images::ImageResolution,
        options::DeployOptions,
    },
    value::Invalid,
};

/// `swarmctl up`.
#[derive(Args)]
pub(crate) struct UpProject {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
    /// Do not deploy the dependencies of the named services
    #[arg(long)]
    no_deps: bool,
    /// Build the images, which is the default
    #[arg(long)]
    build: bool,
    /// Do not build; use the images that were built earlier, or else the deployed images
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Replace the tasks even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Start the services with empty anonymous volumes; the old data is kept in volumes named NAME.before-ID
    #[arg(short = 'V', long, conflicts_with = "rollback_on_failure")]
    renew_anon_volumes: bool,
    /// When to look for newer versions of images [default: missing]
    #[arg(long, value_enum, conflicts_with = "resolve_image")]
    pull: Option<PullPolicy>,
    /// Override the replicas of a service for this deployment
    #[arg(long, value_name = "SERVICE=REPLICAS")]
    scale: Vec<ServiceReplicas>,
    /// Let the key that first deploys this project, such as a preview, delete its volumes with `down -v`
    #[arg(long)]
    disposable: bool,
    #[command(flatten)]
    options: DeployOptions,
}

#[derive(Clone, Copy, ValueEnum)]
enum PullPolicy {
    /// For every service; a service is updated if its tag now points to another image
    Always,
    /// Only for new services, and for services whose image has changed in the compose files
    Missing,
    /// Never; services keep the digests that they have
    Never,
}

/// A value of `--scale`.
#[derive(Clone)]
struct ServiceReplicas {
    key: String,
    replicas: u64,
}

impl FromStr for ServiceReplicas {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (key, replicas) = text.split_once('=').unwrap_or_default();
        let replicas = replicas.parse().map_err(|_| Invalid::new("use SERVICE=REPLICAS"))?;
        Ok(Self { key: key.to_owned(), replicas })
    }
}

/// Deploys a project, or some of its services.
pub(super) async fn run(
    flags: UpProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = &flags.services.keys;
    let files = files.followed_by(flags.files);
    let stack = files.stack_for(keys, |project| {
        flags.scale.iter().try_for_each(|scale| project.set_replicas(&scale.key, scale.replicas))
    })?;
    let mut stack = without_refusals(stack)?;
    stack.select(keys, if flags.no_deps { Dependencies::Excluded } else { Dependencies::Included });

    let mut options = flags.options;
    options.skips_builds = flags.no_build;
    options.is_named = files.has_project_name();
    options.is_disposable = flags.disposable;
    // As in Compose, the dependencies of named services keep their tasks.
    let is_named = |service: &&StackService| keys.is_empty() || keys.contains(&service.key);
    let named = stack.services.iter().filter(is_named).map(|service| &service.spec);
    if flags.force_recreate {
        options.recreated = named.clone().map(|spec| spec.name().to_owned()).collect();
    }
    if flags.renew_anon_volumes {
        options.renewed = named.map(|spec| spec.name().to_owned()).collect();
    }
    options.pull = flags.pull.map(|policy| match policy {
        PullPolicy::Always => ImageResolution::Always,
        PullPolicy::Missing => ImageResolution::Changed,
        PullPolicy::Never => ImageResolution::Never,
    });

    Box::pin(deploy_stack(stack, options, connection)).await
}
