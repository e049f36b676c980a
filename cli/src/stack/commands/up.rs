//! `swarmctl up`, `create` and `scale`: `stack deploy --compose` under the flags of Compose.

use std::str::FromStr;

use clap::{Args, ValueEnum};
use compose::{Dependencies, Stack};
use protocol::{
    finding::FindingCode,
    swarm::{CreateVerb, StartVerb, command_request::Verb},
};
use swarm_client::Error;

use super::{
    ServiceKeys,
    attached::{AttachFlags, Attachment},
    lifecycle::start::START_TIMEOUT,
    request,
    stop_timeout::StopTimeout,
    target::DeployedProject,
};
use crate::{
    accept::Acceptance,
    connection::Connection,
    stack::{
        command_runner::{self, CommandProgress, with_manner},
        deploy::deploy_stack,
        files::{ProjectFiles, without_refusals},
        images::ImageResolution,
        objects,
        objects::spec_of,
        options::{BuildPolicy, DeployOptions},
        project::check_links,
    },
    text,
    value::Invalid,
};

/// `swarmctl up`.
#[derive(Args, Default)]
pub(crate) struct UpProject {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
    /// Do not deploy the dependencies of the named services
    #[arg(long)]
    no_deps: bool,
    /// Build the images, which is the default, but without the arguments of an earlier `build`
    #[arg(long)]
    build: bool,
    /// Do not build; use the images that were built earlier, or else the deployed images
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Replace the tasks even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Also replace the tasks of the dependencies of the named services
    #[arg(long)]
    always_recreate_deps: bool,
    /// Only start and scale the services that are deployed, even if their files have changed
    #[arg(long, conflicts_with_all = ["force_recreate", "always_recreate_deps", "renew_anon_volumes", "dry_run"])]
    no_recreate: bool,
    /// Deploy the services as stopped; running services are left as they are
    #[arg(long)]
    no_start: bool,
    /// Show only the errors of builds
    #[arg(long)]
    quiet_build: bool,
    #[command(flatten)]
    timeout: StopTimeout,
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
    attach: AttachFlags,
    /// Like --attach for all services but this one; it has no effect with --detach or --wait
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    #[command(flatten)]
    options: DeployOptions,
}

/// `swarmctl scale`.
#[derive(Args)]
pub(crate) struct ScaleProject {
    /// Services, and their replicas until the next `up`
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    services: Vec<ServiceReplicas>,
    /// Do not deploy the dependencies of the services
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    acceptance: Acceptance,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum PullPolicy {
    /// For every service; a service is updated if its tag now points to another image
    Always,
    /// Only for new services, and for services whose image has changed in the compose files
    #[value(alias = "policy", alias = "build")]
    Missing,
    /// Never; services keep the digests that they have
    Never,
}

impl From<PullPolicy> for ImageResolution {
    fn from(policy: PullPolicy) -> Self {
        match policy {
            PullPolicy::Always => Self::Always,
            PullPolicy::Missing => Self::Changed,
            PullPolicy::Never => Self::Never,
        }
    }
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

/// Deploys some services with other numbers of replicas.
pub(super) async fn scale(
    flags: ScaleProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = flags.services.iter().map(|service| service.key.clone()).collect();
    let mut up = UpProject {
        services: ServiceKeys { keys },
        scale: flags.services,
        no_deps: flags.no_deps,
        ..Default::default()
    };
    up.options.builds = BuildPolicy::Missing;
    up.options.acceptance = flags.acceptance;

    Box::pin(run(up, files, connection)).await
}

/// Deploys services without starting them.
pub(super) async fn create(
    flags: UpProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    if flags.attach.is_set() {
        return Err(Error::usage("`create` starts no container to attach to: use `swarmctl up`"));
    }

    Box::pin(run(UpProject { no_start: true, ..flags }, files, connection)).await
}

/// Implements `up`, and also `create` and `scale`: deploys a project, or some of its services, from the compose files.
/// With a flag such as `--attach`, it then prints the output of the containers until they end.
pub(super) async fn run(
    mut flags: UpProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files.clone());
    if flags.may_attach() {
        flags.attach.hidden.clone_from(&flags.no_attach);
    }
    let mut stack = flags.selected_stack(&files)?;
    flags.complete_options(&files);
    flags.mark_forced_replacements(&stack);

    if flags.no_recreate && !flags.no_start {
        // `--no-recreate` only starts the services that are deployed. Wait for a `down` in progress first, or a service that
        // is about to disappear would be taken for one of those.
        let stored =
            command_runner::await_removal(&mut connection.open().await?, &stack.name).await?;
        objects::check_leader_release(&stored)?;
        flags.start_and_exclude_deployed(&mut stack, &files, connection).await?;
    }

    let is_dry_run = flags.options.manner.dry_run;
    // Attaching is prepared before the deployment, to tell the new containers from those that exist already.
    let mut attachment = None;
    if !is_dry_run && flags.attach.is_set() {
        let mut project = DeployedProject::open(&files, connection).await?;
        let named = &flags.services.keys;
        attachment = Some(Attachment::prepare(&flags.attach, &stack, named, &mut project).await?);
    }

    // `--remove-orphans` also removes the jobs that finished `swarmctl run` commands have left.
    let removes_orphans = flags.options.prune == Some(true);
    let removes_ended_runs = !is_dry_run && removes_orphans;
    let deployment = Box::pin(deploy_stack(stack, flags.options, connection));
    if !is_dry_run && flags.timeout.is_set() {
        // While the deployment runs, the containers that it stops get `--timeout` as their grace period.
        let mut project = DeployedProject::open(&files, connection).await?;
        with_manner(&mut project.client, &project.services, flags.timeout.manner(), deployment)
            .await?;
    } else {
        deployment.await?;
    }

    if !is_dry_run && flags.no_start {
        let message = "the containers of stopped services are created when those start";
        text::findings::print(&[FindingCode::UnlikeCompose.general(message)]);
    }
    if removes_ended_runs {
        let mut project = DeployedProject::open(&files, connection).await?;
        project.remove_ended_runs(&project.services.clone()).await?;
    }

    match attachment {
        Some(attachment) => Box::pin(attachment.follow(&files, connection, flags.timeout)).await,
        None => Ok(()),
    }
}

impl UpProject {
    /// Whether no flag contradicts an attachment. Compose accepts `--no-attach` beside these flags, but not `--attach`.
    fn may_attach(&self) -> bool {
        let chooses_wait = self.options.manner.wants_wait().is_some();

        !(chooses_wait || self.no_start || self.no_recreate || self.options.rollback_on_failure)
    }

    fn selected_stack(&self, files: &ProjectFiles) -> Result<Stack, Error> {
        let keys = &self.services.keys;
        let stack = files.stack_for(keys, |project| {
            self.attach.check_services(project)?;
            self.attach.prevent_restarts(project, keys);
            self.scale.iter().try_for_each(|scale| project.set_replicas(&scale.key, scale.replicas))
        })?;

        let mut stack = without_refusals(stack)?;
        stack.select(
            keys,
            if self.no_deps { Dependencies::Excluded } else { Dependencies::Included },
        );
        Ok(stack)
    }

    /// Copies the flags that only `up` has into `self.options`, which `up` shares with `stack deploy`.
    fn complete_options(&mut self, files: &ProjectFiles) {
        let options = &mut self.options;
        options.is_named = files.has_project_name();
        options.is_disposable = self.disposable;
        options.has_quiet_builds = self.quiet_build;
        options.pull = self.pull.map(Into::into);
        options.awaits_first_starts = !self.no_start;
        options.is_build_implied = !self.build;
        options.is_build_requested = self.build;

        if self.no_build {
            options.builds = BuildPolicy::Nothing;
        }
        if options.prune.is_none() && files.has_switch("COMPOSE_REMOVE_ORPHANS") {
            options.prune = Some(true);
        }

        if self.no_start {
            options.create = Some(CreateVerb { keeps_deployed: self.no_recreate });
            options.manner = options.manner.detached();
        } else if self.attach.is_set() {
            // The command follows the containers instead of waiting for the rollout.
            options.is_attached = true;
            options.manner = options.manner.detached();
        } else if self.timeout.is_set() {
            // `--timeout` is in effect only while the command runs, so the command waits for the rollout.
            options.manner = options.manner.waiting();
        }
    }

    /// Records in `self.options` which services of `stack` get new containers or new anonymous volumes, even if their
    /// specs are unchanged.
    fn mark_forced_replacements(&mut self, stack: &Stack) {
        let options = &mut self.options;
        let keys = &self.services.keys;
        for service in &stack.services {
            // A service that the command does not name is in the stack as a dependency.
            let is_named = keys.is_empty() || keys.contains(&service.key);
            let is_recreated =
                if is_named { self.force_recreate } else { self.always_recreate_deps };
            if is_recreated {
                options.recreated.insert(service.spec.name().to_owned());
            }
            if is_named && self.renew_anon_volumes {
                options.renewed.insert(service.spec.name().to_owned());
            }
        }
    }

    /// Implements `--no-recreate`: starts and scales the services that are deployed already, without changing their specs
    /// otherwise. Removes them from `stack`, so that the deployment creates only the others.
    async fn start_and_exclude_deployed(
        &self,
        stack: &mut Stack,
        files: &ProjectFiles,
        connection: &Connection,
    ) -> Result<(), Error> {
        let mut project = DeployedProject::open(files, connection).await?;
        // `swarmctl run` creates a placeholder without tasks for a service that is not deployed. It does not count
        // as deployed here, so it stays in `stack` and is replaced by the real service.
        let find_deployed =
            |name: &str| project.named(name).filter(|deployed| !spec_of(deployed).is_placeholder());

        let start = self.start_verb(stack);
        let mut deployed = Vec::new();
        for service in &stack.services {
            if let Some(existing) = find_deployed(service.spec.name()) {
                deployed.push(existing.clone());
            }
        }
        // The job of a hook, such as `pre_start`, is excluded together with the service that owns it.
        stack.retain(|service| find_deployed(service.owner_name()).is_none());

        if deployed.is_empty() {
            return Ok(());
        }
        let request = request::for_services(&project, files, &deployed, Verb::Start(start));
        // Fail if a mounted symbolic link now leads elsewhere: the unchanged spec would mount its earlier target.
        Box::pin(check_links(
            &mut project.client,
            &project.name,
            &project.services,
            files,
            &request,
        ))
        .await?;

        let progress = CommandProgress::default();
        Box::pin(command_runner::run(&mut project.client, &request, &progress)).await.map(drop)
    }

    /// Returns the order to start services with the numbers of replicas in `stack`. An autoscaled service keeps its number.
    fn start_verb(&self, stack: &Stack) -> StartVerb {
        let mut start = StartVerb {
            wait_seconds: START_TIMEOUT.as_secs(),
            accepted: self.options.acceptance.harms.codes.clone(),
            ..Default::default()
        };

        for spec in stack.services.iter().map(|service| &service.spec) {
            if let Some(replicas) = spec.replicas()
                && !spec.is_autoscaled()
            {
                start.replicas.insert(spec.name().to_owned(), replicas);
            }
        }
        start
    }
}
