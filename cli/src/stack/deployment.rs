//! One deployment: plans it, writes its networks, secrets and configs, and passes its services to the leader.
//!
//! The leader stores the services as a revision of the stack, and rolls them out. It identifies the deployment by a
//! ticket that it has issued before. Without a ticket, the leader stores no revisions, and this process writes the
//! services itself. Secrets and configs are together called payloads.

use std::{mem, time::Duration};

use compose::{
    Place, Stack,
    plan::{Orphans, PayloadVersion, PayloadWrite, PlannedService, StackPlan},
};
use protocol::{
    container_option::HookPhase,
    finding::FindingCode,
    swarm::{
        CompareFolderRequest, DeployStackRequest, DeploymentPlan, RolloutOptions,
        rollout_options::Wait,
    },
    wire::{CreateNetworkRequest, ServiceSpec},
};
use rollout::{SERVICE_KEY, planner::Planner};
use swarm_client::{Client, Error, object::service::name, payload::versions};
use tonic::{Code, Status};

use super::{
    changes::{self, ChangeAction, ObjectChange},
    follow::{LocalPlan, OnFailure, RolloutView, SubmittedRevision},
    images::ImageResolution,
    older_leader,
    older_leader::OwnRenewals,
    options::DeployOptions,
    plan,
    project::announce_folder,
    prune,
    report::Report,
    rights,
};
use crate::annotations;

/// How often a deployment plans again because another one has just created one of its objects.
const REPLANS_MAX: u32 = 5;

/// A stack on its way into the cluster.
pub(super) struct Deployment<'d> {
    stack: &'d Stack,
    flags: &'d DeployOptions,
    /// The first message for the leader. Without a ticket, this process rolls the stack out.
    request: DeployStackRequest,
    view: RolloutView,
    /// Whether the leader makes the plan. Otherwise this process does, and sends only specs.
    leader_plans: bool,
    renewals: OwnRenewals,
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
    /// Prepares a deployment. `request` has the ticket, the facts, and the places if the leader's record must change.
    pub(super) fn new(
        stack: &'d Stack,
        flags: &'d DeployOptions,
        request: DeployStackRequest,
        announcements: &'d [CompareFolderRequest],
        report: &'d mut Report,
    ) -> Self {
        let view = rollout_view(stack, flags);
        let request = DeployStackRequest {
            name: stack.name.clone(),
            options: Some(rollout_options(&view, flags)),
            prune: flags.prune == Some(true),
            inactive_services: stack.inactive_services.iter().cloned().collect(),
            service_count: stack.services.len() as u64,
            ..request
        };

        Self {
            stack,
            flags,
            leader_plans: request.ticket.is_some(),
            renewals: OwnRenewals::default(),
            announcements,
            request,
            view,
            report,
        }
    }

    /// Deploys the stack, or with `--dry-run` only plans that.
    pub(super) async fn run(mut self, client: &mut Client) -> Result<(), Error> {
        if let Some(message) = self.ineffective_flag() {
            self.report.findings.push(FindingCode::IneffectiveFlag.general(message));
        }
        if let Some(facts) = &mut self.request.facts {
            facts.prunes_payloads = self.flags.prune_secrets;
            self.renewals = OwnRenewals::take(client, facts).await?;
        }

        if self.flags.manner.dry_run {
            return self.checked_plan(client).await.map(drop);
        }

        let outcome = self.roll_out(client).await;
        self.report.findings.append(&mut self.view.findings);
        if outcome.is_err() && !self.leader_plans {
            older_leader::permit_overwrites(client, &self.request, false).await;
        }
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
                // An older manager has become the leader since the plan.
                Err(error) if self.leader_plans && error.has_code(Code::Unimplemented) => {
                    self.leader_plans = false
                }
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

        for service in &plan.pruned {
            self.view.announce_removal(name(service))?;
        }
        self.write_inputs(client, &mut plan).await?;
        self.renewals.run(client, &self.stack.name, &mut self.report.findings).await?;

        if !self.leader_plans {
            older_leader::permit_overwrites(client, &self.request, true).await;
        }
        let revision = self.store_revision(client, &plan).await?;
        Ok(Submission { plan, revision })
    }

    /// Checks the stack and writes the objects that its services refer to, but no service. Returns their specs.
    pub(super) async fn stage(mut self, client: &mut Client) -> Result<Vec<ServiceSpec>, Error> {
        let mut plan = self.checked_plan(client).await?;
        self.write_inputs(client, &mut plan).await?;

        Ok(plan.messages().into_iter().filter_map(|service| service.spec).collect())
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

    /// Plans the deployment and has a manager check the plan, so that nothing is written for an invalid stack. With
    /// a ticket, the leader checks the whole stack in one call; without a ticket, each service is checked
    /// separately.
    async fn checked_plan(&mut self, client: &mut Client) -> Result<StackPlan, Error> {
        let orphans = if self.request.prune { Orphans::Pruned } else { Orphans::Kept };
        let resolution = self.image_resolution();
        let planning =
            plan::plan(client, self.stack.clone(), orphans, resolution, &mut self.report.findings);
        let mut plan = planning.await?;
        let outline = self.plan_services(client, &mut plan).await?;

        // The check above may have dropped the ticket.
        if self.request.ticket.is_none() {
            self.refuse_revision_flags("this manager or its leader stores none")?;
            plan::check_each(client, &plan).await?;
        }
        rights::check_plan(client, &plan).await?;

        // Only the first plan is recorded: a plan after a retry lacks the objects that are already written.
        self.report.changes.get_or_insert_with(|| changes::changes(&plan, &outline.steps));
        self.report.findings.extend(outline.findings);
        Ok(plan)
    }

    /// Asks the leader for the steps of the rollout. An older leader only checks the specs that this process plans.
    async fn plan_services(
        &mut self,
        client: &mut Client,
        plan: &mut StackPlan,
    ) -> Result<DeploymentPlan, Error> {
        if self.leader_plans {
            match client.plans().plan_deployment(tokio_stream::iter(self.messages(plan))).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) if status.code() == Code::Unimplemented => self.leader_plans = false,
                Err(status) => return Err(refusal(plan, status)),
            }
        }

        let outline = older_leader::plan(client, &self.request, plan).await?;
        if self.request.ticket.is_some()
            && let Err(status) = client.stacks.check(tokio_stream::iter(self.messages(plan))).await
        {
            self.fall_back_or_fail(plan, status)?;
        }
        Ok(outline)
    }

    /// Returns when the tags of images are resolved to digests. Without `--resolve-image`, a plain stack resolves them
    /// in every deployment.
    fn image_resolution(&self) -> ImageResolution {
        if self.stack.project_folder.is_some() {
            return self.flags.image_resolution();
        }
        self.flags.resolve_image.unwrap_or(ImageResolution::Always)
    }

    /// Has the leader store the services of a plan as a revision and roll them out. Returns `None` if the leader
    /// stores no revisions, as under Docker or an older swarmd; this process must then write the services itself.
    async fn store_revision(
        &mut self,
        client: &mut Client,
        plan: &StackPlan,
    ) -> Result<Option<SubmittedRevision>, Error> {
        let Some(ticket) = &self.request.ticket else { return Ok(None) };

        let id = ticket.id.clone();
        let messages = tokio_stream::iter(self.messages(plan));

        let answer = if self.leader_plans {
            client.plans().deploy(messages).await.map_err(|status| refusal(plan, status))?
        } else {
            match client.stacks.deploy(messages).await {
                Ok(answer) => answer,
                Err(status) => return self.fall_back_or_fail(plan, status).map(|()| None),
            }
        };

        // The leader has planned again, and tasks may have ended since its first plan.
        let answer = answer.into_inner();
        self.report.findings.extend(answer.plan.unwrap_or_default().findings);
        Ok(Some(SubmittedRevision { id, stack: answer.stack.unwrap_or_default() }))
    }

    /// Returns the request for the leader. Each service has a message of its own, so that a large stack does
    /// not exceed the size limit of one message.
    fn messages(&self, plan: &StackPlan) -> Vec<DeployStackRequest> {
        let payload_ids = plan.references.payload_ids();
        let mut messages = vec![DeployStackRequest { payload_ids, ..self.request.clone() }];

        for service in plan.messages() {
            messages.push(DeployStackRequest { services: vec![service], ..Default::default() });
        }
        messages
    }

    /// Handles a refusal by the leader. If the leader cannot store revisions, the ticket is dropped, so that this
    /// process rolls the stack out. Any other refusal is returned.
    fn fall_back_or_fail(&mut self, plan: &StackPlan, status: Status) -> Result<(), Error> {
        let error = refusal(plan, status);
        if !error.has_code(Code::Unimplemented) {
            return Err(error);
        }

        self.refuse_revision_flags(&error.to_string())?;
        let message = format!(
            "{error}: no revision is stored, and the rollout continues only while this command \
             runs"
        );
        self.report.findings.push(FindingCode::OlderManager.general(message));
        self.request.ticket = None;
        Ok(())
    }

    /// Fails if a flag needs stored revisions. `reason` says why the cluster has none.
    fn refuse_revision_flags(&self, reason: &str) -> Result<(), Error> {
        if self.flags.rollback_on_failure || self.flags.prune_secrets {
            return Err(Error::Failed(format!(
                "--rollback-on-failure and --prune-secrets need revisions, and {reason}: deploy \
                 without these flags"
            )));
        }
        Ok(())
    }

    /// Creates the new networks of a plan, and records their IDs for the specs of its services.
    async fn create_networks(
        &mut self,
        client: &mut Client,
        plan: &mut StackPlan,
    ) -> Result<(), Error> {
        for network in mem::take(&mut plan.networks) {
            let name = annotations::name(network.value.annotations.as_ref()).to_owned();
            self.view.report(&format!("Creating network {name}"))?;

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
    if is_detached && !has_hooks && on_failure == OnFailure::Stop {
        view.wait = Wait::Dependencies;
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

/// Converts a refusal by the leader. If it concerns one service, the error names the file and line of that service.
fn refusal(plan: &StackPlan, status: Status) -> Error {
    match refused_service(plan, &status) {
        Some(service) => service.wanted.place.diagnostic(Error::from(status)).into(),
        None => status.into(),
    }
}

/// Returns the service that the leader has refused. The metadata of the status has that service's index in the
/// plan.
fn refused_service<'p>(plan: &'p StackPlan, status: &Status) -> Option<&'p PlannedService> {
    let position: usize = status.metadata().get(SERVICE_KEY)?.to_str().ok()?.parse().ok()?;
    plan.services.get(position)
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
