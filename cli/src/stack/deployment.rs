//! One deployment: plans it, writes its networks, secrets and configs, and passes its services to the leader.
//!
//! The leader stores the services as a revision of the stack, and rolls them out. It identifies the deployment by a
//! ticket that it has issued before. Without a ticket, as under Docker, this process writes the services of a plain
//! stack itself. Secrets and configs are together called payloads.

use std::{collections::BTreeMap, mem, time::Duration};

use compose::{
    Place, Stack,
    plan::{Orphans, PayloadVersion, PayloadWrite, StackPlan},
};
use protocol::{
    container_option::HookPhase,
    finding::FindingCode,
    swarm::{
        CompareFolderRequest, DeployStackRequest, DeploymentPlan, MountPlace, PrepareRequest,
        RolloutOptions, rollout_options::Wait,
    },
    wire::{CreateNetworkRequest, ServiceSpec},
};
use rollout::planner::Planner;
use swarm_client::{Client, Error, object::service::name, payload::versions};
use tonic::Code;

use super::{
    changes::{self, ChangeAction, ObjectChange},
    folder_calls::announce as announce_folder,
    follow::{LocalPlan, OnFailure, RolloutView, SubmittedRevision},
    images::ImageResolution,
    options::{DeployOptions, RunWrites},
    plan,
    project::PreparedProject,
    prune,
    report::Report,
    rights,
    submitter::{Submitter, exceeds_limit},
    without_revision,
};
use crate::{
    accept, annotations,
    new_images::{self, PullManner},
};

/// How often a deployment plans again because another one has just created one of its objects.
const REPLANS_MAX: u32 = 5;

/// A stack on its way into the cluster.
pub(super) struct Deployment<'d> {
    stack: &'d Stack,
    flags: &'d DeployOptions,
    /// The first message for the leader. It has a ticket as long as the stack is to get a revision.
    request: DeployStackRequest,
    /// What every request of a project repeats.
    project: Option<&'d PrepareRequest>,
    view: RolloutView,
    /// What the nodes with sent folders are told once the plan has passed its checks.
    announcements: &'d [CompareFolderRequest],
    report: &'d mut Report,
}

/// A plan whose networks, secrets and configs are written.
struct Submission {
    plan: StackPlan,
    /// `None` if the leader stores no revision, so that this process must write the services.
    revision: Option<SubmittedRevision>,
}

impl<'d> Deployment<'d> {
    /// Prepares a deployment. `request` has the ticket, the facts, and the stored record of restrictions.
    pub(super) fn new(
        stack: &'d Stack,
        flags: &'d DeployOptions,
        request: DeployStackRequest,
        prepared: &'d PreparedProject,
        report: &'d mut Report,
    ) -> Self {
        let view = rollout_view(stack, flags);
        let request = DeployStackRequest {
            name: stack.name.clone(),
            options: Some(rollout_options(&view, flags)),
            prune: flags.prune == Some(true),
            inactive_services: stack.inactive_services.iter().cloned().collect(),
            accepted: [&*request.accepted, &flags.acceptance.harms.codes].concat(),
            service_count: stack.services.len() as u64,
            ..request
        };

        let project = prepared.request.as_deref();
        let announcements = &prepared.sent_folders.announcements;
        Self { stack, flags, request, project, view, announcements, report }
    }

    /// Deploys the stack, or with `--dry-run` only plans that.
    pub(super) async fn run(mut self, client: &mut Client) -> Result<(), Error> {
        if let Some(message) = self.ineffective_flag() {
            self.report.findings.push(FindingCode::IneffectiveFlag.general(message));
        }
        if let Some(facts) = &mut self.request.facts {
            facts.prunes_payloads = self.flags.prune_secrets;
        }

        if self.flags.manner.dry_run {
            return self.checked_plan(client).await.map(drop);
        }

        let outcome = self.roll_out(client).await;
        self.report.findings.append(&mut self.view.findings);
        outcome?;

        if self.flags.prune_secrets {
            self.prune_payloads(client).await?;
        }
        Ok(())
    }

    /// Says what a flag does not do in this deployment.
    fn ineffective_flag(&self) -> Option<&'static str> {
        if self.flags.manner.dry_run {
            return self
                .flags
                .prune_secrets
                .then_some("--dry-run does not show what --prune-secrets removes");
        }

        let is_detached = self.view.limit.is_none();
        let has_dependencies =
            self.stack.services.iter().any(|service| !service.depends_on.is_empty());
        (is_detached && has_dependencies).then_some(
            "with --detach, depends_on only sets the order in which services are created or \
             updated: no service waits for another",
        )
    }

    /// Submits the stack, and follows its rollout.
    async fn roll_out(&mut self, client: &mut Client) -> Result<(), Error> {
        let Submission { plan, revision } = self.submit_with_retries(client).await?;
        let local_plan = LocalPlan {
            planner: Planner::new(plan.messages()),
            pruned: plan.pruned.iter().map(name).collect(),
        };

        Box::pin(self.view.follow(client, revision, Some(&local_plan))).await
    }

    /// Submits the stack. It plans again if the leader is lost, or if another client creates an object first.
    async fn submit_with_retries(&mut self, client: &mut Client) -> Result<Submission, Error> {
        let mut replans = 0;
        loop {
            match client.until_answered(async |client| self.submit(client).await).await {
                Err(error) if is_name_taken(&error) && replans < REPLANS_MAX => replans += 1,
                // `submit` prints "Removing service" before any service is removed, so the error corrects that.
                Err(error) if self.has_pruned_services() => {
                    return Err(Error::Failed(format!("{error}; pruned services may still run")));
                }
                outcome => return outcome,
            }
        }
    }

    /// Whether the plan removes services that are no longer in the files (`--prune`).
    fn has_pruned_services(&self) -> bool {
        self.report.changes.iter().flatten().any(|change| change.action == ChangeAction::Remove)
    }

    /// Plans the deployment, writes the objects that services refer to, and passes the services to the leader.
    async fn submit(&mut self, client: &mut Client) -> Result<Submission, Error> {
        let mut plan = self.checked_plan(client).await?;

        if let Err(error) = Box::pin(self.fetch_images(client, &plan)).await {
            // The report must not list changes, because none has been made.
            self.report.changes = None;
            return Err(error);
        }

        for service in &plan.pruned {
            self.view.announce_removal(name(service))?;
        }
        self.write_inputs(client, &mut plan).await?;

        let revision = self.store_revision(client, &plan).await?;
        Ok(Submission { plan, revision })
    }

    /// Returns the steps of the rollout, or the reason why the stack cannot be deployed. Writes nothing.
    async fn check(
        &mut self,
        client: &mut Client,
        plan: &StackPlan,
    ) -> Result<DeploymentPlan, Error> {
        if self.request.ticket.is_none() {
            self.check_needs_no_revision(
                "this manager or its leader is Docker, which stores none",
            )?;
        } else {
            let submitter = Submitter { request: &self.request, project: self.project };
            match submitter.check(client, plan).await {
                Err(error) if exceeds_limit(&error) => self.forgo_revision(&error)?,
                checked => return checked,
            }
        }

        Box::pin(without_revision::check(client, &self.request, plan)).await
    }

    /// Returns `None` if the leader stores no revision.
    async fn store_revision(
        &mut self,
        client: &Client,
        plan: &StackPlan,
    ) -> Result<Option<SubmittedRevision>, Error> {
        if self.request.ticket.is_none() {
            return Ok(None);
        }

        let submitter = Submitter { request: &self.request, project: self.project };
        match submitter.submit(client, plan, &mut self.report.findings).await {
            Err(error) if exceeds_limit(&error) => {
                self.forgo_revision(&error)?;
                Ok(None)
            }
            submitted => submitted.map(Some),
        }
    }

    /// Goes on without the revision that the leader has declined, and warns of that.
    fn forgo_revision(&mut self, refusal: &Error) -> Result<(), Error> {
        self.check_needs_no_revision(&refusal.to_string())?;
        self.request.ticket = None;

        self.report.findings.push(FindingCode::OlderManager.general(format!(
            "{refusal}: no revision is stored, and the rollout continues only while this command \
             runs"
        )));
        Ok(())
    }

    /// Fails if the deployment cannot do without a revision. `reason` says why it gets none.
    fn check_needs_no_revision(&self, reason: &str) -> Result<(), Error> {
        if self.stack.project_folder.is_some() {
            return Err(Error::Failed(format!(
                "no service was changed, because a project needs revisions, and {reason}"
            )));
        }

        if self.flags.rollback_on_failure || self.flags.prune_secrets {
            return Err(Error::Failed(format!(
                "--rollback-on-failure and --prune-secrets need revisions, and {reason}: deploy \
                 without these flags"
            )));
        }
        Ok(())
    }

    /// Has nodes get the new images, and the leader check the plan again with the volumes that these declare.
    async fn fetch_images(&mut self, client: &mut Client, plan: &StackPlan) -> Result<(), Error> {
        let limit = self.view.limit.unwrap_or(Duration::MAX);
        let manner = PullManner { limit, is_quiet: self.flags.manner.quiet };
        let mut images = new_images::fetch(client, plan, manner).await?;

        let facts = self.request.facts.get_or_insert_default();
        let known = &mut facts.data.get_or_insert_default().images;
        images.retain(|service, image| !image.paths.is_empty() && !known.contains_key(service));
        if images.is_empty() {
            return Ok(());
        }
        known.extend(images);

        for finding in self.check(client, plan).await?.findings {
            if !self.report.findings.contains(&finding) {
                self.report.findings.push(finding);
            }
        }
        Ok(())
    }

    /// Checks the stack and writes the objects that its services refer to, but no service. Returns their specs.
    /// Also stores the folders that are `written` by a run, except the places among the `recorded` ones.
    pub(super) async fn stage(
        mut self,
        client: &mut Client,
        recorded: &BTreeMap<String, MountPlace>,
        written: RunWrites,
    ) -> Result<Vec<ServiceSpec>, Error> {
        let mut plan = self.checked_plan(client).await?;
        if !self.flags.manner.dry_run {
            self.write_inputs(client, &mut plan).await?;
        }

        let specs = Vec::from_iter(plan.messages().into_iter().filter_map(|service| service.spec));
        let placed = specs.iter().filter_map(ServiceSpec::places).flat_map(|places| &places.mounts);
        for mount in placed {
            let has_new_place = !mount.place_id.is_empty() && !recorded.contains_key(&mount.key);
            if has_new_place && written.targets.contains(&mount.target) {
                self.request.keys_of_run.push(mount.key.clone());
            }
        }

        self.request.keys_of_run.extend(written.flag_keys);

        // Otherwise an `up` from another checkout would choose other places, and miss what the run writes.
        if !self.request.keys_of_run.is_empty() && !self.flags.manner.dry_run {
            Box::pin(client.until_answered(async |client| self.store_places(client, &plan).await))
                .await?;
        }
        Ok(specs)
    }

    /// Has the leader record the places of `keys_of_run`.
    async fn store_places(&self, client: &Client, plan: &StackPlan) -> Result<(), Error> {
        let submitter = Submitter { request: &self.request, project: self.project };
        let mut repeated_findings = Vec::new();

        submitter.submit(client, plan, &mut repeated_findings).await.map(drop)
    }

    async fn write_inputs(
        &mut self,
        client: &mut Client,
        plan: &mut StackPlan,
    ) -> Result<(), Error> {
        self.create_networks(client, plan).await?;
        self.write_payloads(client, plan).await?;
        for announcement in mem::take(&mut self.announcements) {
            announce_folder(client, announcement).await?;
        }
        Ok(())
    }

    /// Plans the deployment and has the leader check the plan, so that nothing is written for an invalid stack.
    async fn checked_plan(&mut self, client: &mut Client) -> Result<StackPlan, Error> {
        let orphans = if self.request.prune { Orphans::Pruned } else { Orphans::Kept };
        let resolution = self.image_resolution();
        let recorded = self.request.restrictions.clone();
        let findings = &mut self.report.findings;
        let planning =
            plan::plan(client, self.stack.clone(), recorded, orphans, resolution, findings);
        let plan = planning.await?;
        // The leader never sees the data of a config before it is written.
        accept::check(&plan.findings, &self.flags.acceptance.harms.codes)?;

        let outline = self.check(client, &plan).await?;
        rights::check_plan(client, &plan).await?;

        // Only the first plan is recorded: a plan after a retry lacks the objects that are already written.
        self.report.changes.get_or_insert_with(|| changes::changes(&plan, &outline.steps));
        self.report.findings.extend(outline.findings);
        Ok(plan)
    }

    /// Returns when the tags of images are resolved to digests. Without `--resolve-image`, a plain stack resolves them
    /// in every deployment.
    fn image_resolution(&self) -> ImageResolution {
        if self.stack.project_folder.is_some() {
            return self.flags.image_resolution();
        }
        self.flags.resolve_image.unwrap_or(ImageResolution::Always)
    }

    /// Creates the new networks of a plan, and records their IDs for the specs of its services.
    async fn create_networks(
        &mut self,
        client: &mut Client,
        plan: &mut StackPlan,
    ) -> Result<(), Error> {
        for network in mem::take(&mut plan.networks) {
            let name = annotations::name(network.value.annotations.as_ref()).to_owned();
            self.view.report(&if network.value.name_in_engine().is_some() {
                format!("Joining network {name} of Docker")
            } else {
                format!("Creating network {name}")
            })?;

            let request = CreateNetworkRequest { spec: Some(network.value) };
            let answer = client.control.create_network(request).await;
            let answer = answer.map_err(|status| with_place(&network.place, status.into()))?;

            let created = answer.into_inner().network.unwrap_or_default();
            plan.references.add_network(name, created.id);
        }
        Ok(())
    }

    /// Writes the secrets and configs of a plan, and records new versions for the specs of its services. The data
    /// of a payload cannot change, so new data becomes a new object, called a version. The specs refer to it by the
    /// name that all versions share.
    async fn write_payloads(
        &mut self,
        client: &mut Client,
        plan: &mut StackPlan,
    ) -> Result<(), Error> {
        for (kind, write) in mem::take(&mut plan.payloads) {
            let noun = kind.noun();
            match write {
                PayloadWrite::Create { name: shared_name, spec } => {
                    let name = annotations::name(spec.value.annotations.as_ref()).to_owned();
                    self.view.report(&format!("Creating {noun} {name}"))?;

                    let created = client.create_payload(kind, spec.value).await;
                    let id = created.map_err(|error| with_place(&spec.place, error))?;
                    plan.references.add(kind, &shared_name, PayloadVersion { id, name });
                }
                PayloadWrite::Relabel(object) => {
                    self.view.report(&format!("Updating {noun} {}", versions::name(&object)))?;
                    client.update_payload(kind, object).await?;
                }
            }
        }
        Ok(())
    }

    /// Completes `--prune-secrets`, and names what is gone.
    async fn prune_payloads(&mut self, client: &mut Client) -> Result<(), Error> {
        let pruning = prune::payloads(client, &self.stack.name, &mut self.report.findings);

        for prune::UnusedPayload { kind, name, .. } in pruning.await? {
            self.view.report(&format!("Removing {} {name}", kind.noun()))?;

            let removal = ObjectChange::new(ChangeAction::Remove, kind.noun(), &name);
            self.report.changes.get_or_insert_default().push(removal);
        }
        Ok(())
    }
}

/// Returns the view that shows the rollout and waits for it. By default, a stack waits for all its services only on
/// a terminal, whereas a Compose project always does.
fn rollout_view(stack: &Stack, flags: &DeployOptions) -> RolloutView {
    let on_failure = if flags.rollback_on_failure { OnFailure::RollBack } else { OnFailure::Stop };
    let is_compose = stack.project_folder.is_some();
    if !is_compose {
        return RolloutView::new(&stack.name, flags.manner, on_failure);
    }

    let mut view = RolloutView::new(&stack.name, flags.manner.waiting(), on_failure);
    view.is_preliminary = flags.is_for_run;

    let mut containers = stack.services.iter().filter_map(|service| service.spec.container());
    let has_hooks = containers.any(|container| container.has_hooks(HookPhase::PostStart));

    // Compose waits for dependencies and hooks even with --detach.
    let is_detached = flags.manner.wait_unless_detached().is_none();
    let awaits_hooks = has_hooks && !flags.is_attached;
    if is_detached && !awaits_hooks && on_failure == OnFailure::Stop {
        view.wait = Wait::Dependencies;
        view.awaits_first_starts = flags.awaits_first_starts;
    }
    view
}

/// Returns the options for the leader's rollout. They include the command's timeout only with
/// `--rollback-on-failure`, where a timeout must start the rollback. Any other rollout continues after the command
/// has stopped waiting. A limit of `Duration::MAX` stands for no timeout.
fn rollout_options(view: &RolloutView, flags: &DeployOptions) -> RolloutOptions {
    let mut options = RolloutOptions {
        wait: view.wait.into(),
        rollback_on_failure: flags.rollback_on_failure,
        ..Default::default()
    };

    if flags.rollback_on_failure
        && let Some(limit) = view.limit
        && limit < Duration::MAX
    {
        // Zero would mean no timeout.
        options.timeout_seconds = limit.as_secs().max(1);
    }
    options
}

/// Whether an object could not be created because another one has its name.
fn is_name_taken(error: &Error) -> bool {
    // For a network, managers send no code for this, only SwarmKit's text.
    let is_network_conflict =
        error.has_code(Code::Unknown) && error.to_string().contains("name conflicts");
    error.has_code(Code::AlreadyExists) || is_network_conflict
}

/// Adds the file and line of an object to the error with which a manager has refused the object. Other errors stay
/// unchanged: adding a place drops the status code, which decides whether the deployment is tried again.
fn with_place(place: &Place, error: Error) -> Error {
    let refusals =
        [Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition, Code::OutOfRange];
    let is_refusal = refusals.into_iter().any(|code| error.has_code(code));

    if is_refusal { place.diagnostic(error).into() } else { error }
}
