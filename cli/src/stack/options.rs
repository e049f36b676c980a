//! The flags of a deployment.

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use protocol::swarm::CreateVerb;
use swarm_client::Client;

use super::images::ImageResolution;
use crate::{accept::Acceptance, service::ApplyOptions};

/// The flags that `stack deploy` and `up` share.
#[derive(Args, Default)]
pub(super) struct DeployOptions {
    /// Remove services that are no longer in the compose files
    #[arg(long, visible_alias = "remove-orphans")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) prune: Option<bool>,
    /// Remove the stack's secrets and configs that no stored revision or earlier service spec uses
    #[arg(long)]
    pub(super) prune_secrets: bool,
    /// Roll back to the last good revision if this deployment fails or times out; implies --wait
    #[arg(long)]
    pub(super) rollback_on_failure: bool,
    /// Send the credentials of `docker login` to the nodes that pull the images
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) with_registry_auth: Option<bool>,
    /// When to ask the registries for the digests of the images [default: `changed` for Compose projects, otherwise
    /// `always`]
    #[arg(long, value_enum)]
    pub(super) resolve_image: Option<ImageResolution>,
    /// Let `up` take over a stack from `stack deploy`, or the reverse; the two commands interpret compose files
    /// differently
    #[arg(long)]
    pub(super) change_reading: bool,
    /// Take over the routes that services of other projects have, once all services here run
    #[arg(long)]
    pub(super) take_routes: bool,
    /// Also show the facts that have not changed, and the output of cached builds
    #[arg(long)]
    pub(super) verbose: bool,
    #[command(flatten)]
    pub(super) mounts: MountFlags,
    #[command(flatten)]
    pub(super) acceptance: Acceptance,
    #[command(flatten)]
    pub(super) manner: ApplyOptions,
    /// The value of `up --pull`. Unlike `--resolve-image never`, it does not turn off the use of local images.
    #[arg(skip)]
    pub(super) pull: Option<ImageResolution>,
    /// Whether the command line names the project.
    #[arg(skip)]
    pub(super) is_named: bool,
    /// Whether `up` has `--disposable`.
    #[arg(skip)]
    pub(super) is_disposable: bool,
    #[arg(skip)]
    pub(super) builds: BuildPolicy,
    /// Whether builds show only their errors.
    #[arg(skip)]
    pub(super) has_quiet_builds: bool,
    /// Whether the deployment prepares a run. It then leaves standard output alone.
    #[arg(skip)]
    pub(super) is_for_run: bool,
    /// Whether the services only lend their specs to a run, which gets anonymous volumes of its own.
    #[arg(skip)]
    pub(super) is_run_itself: bool,
    /// Whether the services are only checked for a run that has a command of its own.
    #[arg(skip)]
    pub(super) has_run_command: bool,
    #[arg(skip)]
    pub(super) written_by_run: Box<RunWrites>,
    /// Whether only the files of a project are sent, for `restart`.
    #[arg(skip)]
    pub(super) is_for_restart: bool,
    /// Whether a detached deployment waits for the first containers of each service, as that of `up` does.
    #[arg(skip)]
    pub(super) awaits_first_starts: bool,
    /// Whether `up` builds without `--build`, which Compose does not do for an image that exists.
    #[arg(skip)]
    pub(super) is_build_implied: bool,
    /// Whether the command has `--build`, and so does not use the arguments of an earlier `build`.
    #[arg(skip)]
    pub(super) is_build_requested: bool,
    /// Whether `up` stays attached to the containers, and so judges their exits itself.
    #[arg(skip)]
    pub(super) is_attached: bool,
    /// Set for `create` and `up --no-start`.
    #[arg(skip)]
    pub(super) create: Option<CreateVerb>,
    /// The names of the services that `up --force-recreate` gives new tasks.
    #[arg(skip)]
    pub(super) recreated: BTreeSet<String>,
    /// The names of the services that `up --renew-anon-volumes` gives empty anonymous volumes.
    #[arg(skip)]
    pub(super) renewed: BTreeSet<String>,
}

/// The folders to which a run writes. The project records them, so that an `up` from another checkout finds their files.
#[derive(Clone, Default)]
pub(super) struct RunWrites {
    /// The paths in the container of the bind mounts in the files.
    pub(super) targets: Vec<String>,
    /// The keys of the folders in the project that `--volume` mounts from this machine.
    pub(super) flag_keys: Vec<String>,
}

/// Which images a command builds.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum BuildPolicy {
    #[default]
    All,
    /// Those that neither this machine nor the deployed service has.
    Missing,
    Nothing,
}

impl DeployOptions {
    /// Returns when the tags of a Compose project's images are resolved to digests. By default, a service keeps its
    /// digest until the files name another image, as under Compose.
    pub(super) fn image_resolution(&self) -> ImageResolution {
        self.pull.or(self.resolve_image).unwrap_or(ImageResolution::Changed)
    }
}

#[derive(Args, Default)]
pub(super) struct MountFlags {
    /// Send copies of the project's bind-mounted files to the cluster, even if this machine is a node that could mount
    /// them
    #[arg(long)]
    pub(super) send_files: bool,
    /// Choose the node and path of each bind mount again, as on a first deployment; existing data is not moved
    #[arg(long)]
    pub(super) reset_mounts: bool,
    /// Send a writable bind-mounted folder, such as ./conf, even if this replaces files that tasks have changed
    #[arg(long, value_name = "FOLDER", conflicts_with = "rollback_on_failure")]
    pub(super) overwrite: Vec<PathBuf>,
}

impl MountFlags {
    /// Returns the ID of the node that can mount the project folder. `None` if the files must be sent.
    pub(super) fn local_node<'c>(&self, client: &'c Client) -> Option<&'c str> {
        let is_node = client.is_local() && !client.node_id.is_empty();
        (is_node && !self.send_files).then_some(&client.node_id)
    }
}
