//! `swarmctl up` and `down`.

use clap::Args;
use swarm_client::Error;

use super::{
    deploy::{DeployOptions, DeployStack, deploy},
    files::ProjectFiles,
    objects,
    project::is_compose,
    remove::{TaskWait, remove},
};
use crate::connection::Connection;

/// `swarmctl up`.
#[derive(Args)]
pub(crate) struct UpProject {
    #[command(flatten)]
    project: ProjectFiles,
    /// Build the images, which is the default
    #[arg(long)]
    build: bool,
    #[command(flatten)]
    options: DeployOptions,
}

/// Deploys a Compose project. This is `stack deploy --compose` under the flags of Compose.
pub(crate) async fn up(flags: UpProject, connection: &Connection) -> Result<(), Error> {
    let (files, stack) = flags.project.split();
    Box::pin(deploy(DeployStack { stack, files, options: flags.options }, connection)).await
}

/// Removes the stack of a Compose project. The compose files are read only if no flag gives the project's name.
pub(crate) async fn down(project: ProjectFiles, connection: &Connection) -> Result<(), Error> {
    let name = match project.split() {
        (_, Some(name)) => name,
        (files, None) => files.load(None)?.name().expect("a project has a name").to_owned(),
    };

    let mut client = connection.open().await?;
    let running = objects::services(&mut client, &name).await?;
    // A project is named after its folder by default, so an unrelated stack can have the same name.
    if !running.is_empty() && !running.iter().any(is_compose) {
        return Err(Error::Failed(format!(
            "stack {name} is not from `swarmctl up`: remove it with `swarmctl stack rm {name}`"
        )));
    }

    Box::pin(remove(&mut client, &[name], TaskWait::UntilStopped)).await
}
