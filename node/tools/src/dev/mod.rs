//! `swarmd dev`: a temporary cluster on one machine, with sample services and a live view. Each
//! node is a process of its own, as in a real cluster.

mod containers;
mod node;
pub mod sample;
mod services;
mod stack;
mod swarm;
mod view;
mod welcome;

use std::{
    io::Write,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgAction, Args, value_parser};
use node_daemon::{configuration::Configuration, state_directory::TASKS};
use swarm_client::Client;
use swarm_ui::Dashboard;
use tracing::level_filters::LevelFilter;

pub(crate) use self::swarm::connect;
use self::{
    containers::ContainerSample, node::DevNode, sample::SamplePorts, services::SampleServices,
    swarm::Swarm,
};
pub use self::{node::wait_for_parent, view::stderr};

/// The log of the nodes would bury the commands to try, and the live view already shows what happens to tasks.
pub(crate) const DEFAULT_LOG_LEVEL: LevelFilter = LevelFilter::ERROR;

/// The maximum size of a list, the same as that of responses on the control socket.
const LISTING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Larger raft groups only make writes slower.
const MANAGERS_MAX: i64 = 7;
/// `swarmd bench` simulates larger clusters.
const WORKERS_MAX: i64 = 50;

/// Options of `swarmd dev`.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Number of managers; they also run tasks
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=MANAGERS_MAX))]
    managers: u16,
    /// Number of workers, in addition to the managers
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u16).range(0..=WORKERS_MAX))]
    workers: u16,
    /// Number of replicas of the sample service
    #[arg(long, default_value_t = 2)]
    replicas: u64,
    /// Start a sample service as a process, and a second sample in a container if the Docker engine has a
    /// suitable image
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    sample: bool,
    /// Compose file to deploy as the stack `dev`, instead of the sample services; can be repeated, and later
    /// files override earlier ones
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["sample", "replicas"])]
    compose_file: Vec<PathBuf>,
    /// Deploy as `swarmctl up` does; without --compose-file, deploy the Compose project of this folder
    #[arg(long, conflicts_with_all = ["sample", "replicas"])]
    compose: bool,
}

impl Options {
    /// Whether the user has a stack to deploy, which takes the place of the sample services.
    fn has_stack(&self) -> bool {
        self.compose || !self.compose_file.is_empty()
    }
}

/// Runs a temporary cluster until `shutdown`. Nothing of it remains, unless `at_once` resolves
/// before everything has been removed.
pub async fn run(
    configuration: Configuration,
    mut options: Options,
    shutdown: impl Future<Output = ()> + Send,
    at_once: impl Future<Output = ()> + Send,
) -> Result<()> {
    ensure!(
        configuration.join_addr.is_none() && configuration.join_token.is_none(),
        "swarmd dev cannot join a cluster: remove --join-addr and --join-token"
    );
    ensure!(
        configuration.csi_plugin.is_empty(),
        "swarmd dev cannot use CSI plugins: remove --csi-plugin"
    );

    options.sample &= !options.has_stack();
    let folder = tempfile::Builder::new()
        .prefix("swarmd-dev-")
        .tempdir()
        .context("no folder can be made for the swarm")?;
    let result = tokio::select! {
        biased;
        () = at_once => Err(anyhow!("ended before everything was taken down, as asked")),
        result = live(&configuration, &options, folder.path(), shutdown) => result,
    };
    let Err(error) = result else {
        tracing::info!("temporary cluster stopped with all its tasks");
        return Ok(());
    };
    if let Some(command) = containers::removal_command(folder.path()) {
        writeln!(stderr(), "Containers may be left. This removes them:\n\n  {command}\n").ok();
    }
    if !states(folder.path()).any(|state| has_entries(&state.join(TASKS))) {
        return Err(error);
    }
    // Only this folder identifies tasks that still run.
    let kept = folder.keep();
    let why = format!("tasks may still run; their folder {} is kept", kept.display());
    Err(error.context(why))
}

/// Returns the state directories of all nodes.
fn states(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = folder.read_dir().into_iter().flatten().filter_map(Result::ok);
    entries.map(|entry| entry.path())
}

/// Whether a folder of a node, which has an entry for each task, has any.
fn has_entries(folder: &Path) -> bool {
    folder.read_dir().is_ok_and(|mut entries| entries.next().is_some())
}

/// Runs the nodes and the sample services until `shutdown`, then stops the nodes.
async fn live(
    configuration: &Configuration,
    options: &Options,
    folder: &Path,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    let (ports, container) = match options.sample {
        true => {
            let ports = SamplePorts::reserve(options.replicas).await?;
            (Some(ports), ContainerSample::find(configuration).await)
        }
        false => (None, None),
    };
    tokio::pin!(shutdown);
    let started = Swarm::start(configuration, options, folder);
    let mut swarm = tokio::select! {
        biased;
        // No service runs yet.
        () = &mut shutdown => return Ok(()),
        swarm = started => swarm?,
    };
    let tried = match Box::pin(try_out(&mut swarm, options, ports, container, shutdown)).await {
        Ok(()) => containers::await_removal(folder).await,
        failed => failed,
    };
    swarm.end().await;
    tried
}

/// Creates the sample services, shows the live view until `shutdown`, and removes all services.
async fn try_out(
    swarm: &mut Swarm,
    options: &Options,
    ports: Option<SamplePorts>,
    container: Option<ContainerSample>,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let channel = swarm.channel().await?;
    let mut services = SampleServices::new(channel.clone());
    services.set_http_ports().await?;
    let sample = ports.as_ref().map(|ports| sample::spec(ports, options.replicas)).transpose()?;

    let managers = managers(swarm.nodes()).await;
    let dashboard = Dashboard::bind((Ipv4Addr::LOCALHOST, 0).into(), managers.clone()).await?;
    let welcome = welcome::text(swarm.nodes(), options, container.as_ref(), &dashboard.url());
    // A closed standard output is not a reason to stop.
    std::io::stdout().write_all(welcome.as_bytes()).ok();
    let watched = async {
        let base = ports.as_ref().map(SamplePorts::base);
        futures_util::future::join(
            Box::pin(view::follow(channel, managers, base)),
            Box::pin(dashboard.serve()),
        )
        .await;
    };
    tokio::pin!(watched);

    let socket = swarm.nodes()[0].socket().to_owned();
    let mut deployed = Ok(());
    let running = async {
        // Completed even after a request to stop: a service that appears after the others have been
        // listed would not be removed.
        for spec in sample.into_iter().chain(container.map(|container| container.spec())) {
            services.create(spec).await?;
        }
        tokio::pin!(shutdown);
        if options.has_stack() {
            let deployment = stack::deploy(&socket, options);
            deployed = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(()),
                outcome = deployment => outcome,
            };
        }
        // After a failure, the services that were deployed are removed at once.
        if deployed.is_ok() {
            shutdown.await;
        }
        Ok(())
    };

    shown(swarm, &mut watched, running).await?;
    swarm.complete()?;
    shown(swarm, &mut watched, services.remove_all()).await?;
    deployed
}

/// Waits for `what` while the live view is shown.
async fn shown(
    swarm: &mut Swarm,
    watched: impl Future<Output = ()>,
    what: impl Future<Output = Result<()>>,
) -> Result<()> {
    tokio::select! {
        biased;
        error = swarm.watch() => Err(error),
        done = what => done,
        () = watched => Ok(()),
    }
}

/// Returns a client for each node that is a manager.
async fn managers(nodes: &[DevNode]) -> Vec<Client> {
    let mut managers = Vec::new();
    for node in nodes {
        // Workers have no socket.
        managers.extend(Client::open(node.socket(), true).await);
    }
    managers
}
