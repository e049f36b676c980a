//! Submits a deployment to a leader that makes no plans. This process makes the plan, and sends only specs. If the leader
//! stores no revisions either, as under Docker, this process also writes the services.

use compose::plan::StackPlan;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{CompareFolderRequest, DeployStackRequest, DeploymentPlan},
};
use swarm_client::{Client, Error};
use tonic::{Code, Status};

use super::plan::plan as plan_writes;
use crate::stack::{
    folder_calls::compare as compare_folder,
    follow::SubmittedRevision,
    options::DeployOptions,
    plan::check_each,
    submitter::{Submitter, messages, refusal, submitted_revision},
};

/// Docker, a leader before 0.5.0, or a recent leader for which the stack is too large.
pub(crate) struct OlderLeader {
    /// False once the leader has turned out not to store this stack.
    stores_revisions: bool,
    /// Whether the command has a flag that only works with revisions.
    needs_revisions: bool,
}

impl OlderLeader {
    pub(crate) fn new(request: &DeployStackRequest, flags: &DeployOptions) -> Self {
        Self {
            stores_revisions: request.ticket.is_some(),
            needs_revisions: flags.rollback_on_failure || flags.prune_secrets,
        }
    }

    /// Ends the permissions of `--overwrite` after a deployment has failed. A recent leader does that itself.
    pub(crate) async fn withdraw_overwrites(client: &Client, request: &DeployStackRequest) {
        for folder in overwritten_folders(request) {
            compare_folder(client, CompareFolderRequest { overwrites: false, ..folder }).await;
        }
    }

    /// Handles a refusal by the leader. If the leader only cannot store a revision, the deployment goes on without
    /// one, and this returns the warning.
    fn go_on_without_revision(
        &mut self,
        plan: &StackPlan,
        status: Status,
    ) -> Result<Finding, Error> {
        let error = refusal(plan, status);
        if !error.has_code(Code::Unimplemented) {
            return Err(error);
        }

        self.check_needs_no_revisions(&error.to_string())?;
        self.stores_revisions = false;

        Ok(FindingCode::OlderManager.general(format!(
            "{error}: no revision is stored, and the rollout continues only while this command \
             runs"
        )))
    }

    /// Fails if a flag needs stored revisions. `reason` says why the cluster has none.
    fn check_needs_no_revisions(&self, reason: &str) -> Result<(), Error> {
        if self.needs_revisions {
            return Err(Error::Failed(format!(
                "--rollback-on-failure and --prune-secrets need revisions, and {reason}: deploy \
                 without these flags"
            )));
        }
        Ok(())
    }
}

impl Submitter for OlderLeader {
    /// A leader that stores revisions checks the whole stack in one call. Any other checks each service separately.
    async fn check(
        &mut self,
        client: &mut Client,
        request: &DeployStackRequest,
        plan: &mut StackPlan,
    ) -> Result<DeploymentPlan, Error> {
        let mut outline = plan_writes(client, request, plan).await?;

        if self.stores_revisions
            && let Err(status) = client.stacks.check(messages(request, plan)).await
        {
            outline.findings.push(self.go_on_without_revision(plan, status)?);
        }

        if !self.stores_revisions {
            self.check_needs_no_revisions("this manager or its leader stores none")?;
            check_each(client, plan).await?;
        }
        Ok(outline)
    }

    /// Permits `--overwrite`, which a recent leader does itself, and then stores the revision if the leader can.
    async fn submit(
        &mut self,
        client: &mut Client,
        request: &DeployStackRequest,
        plan: &StackPlan,
        findings: &mut Vec<Finding>,
    ) -> Result<Option<SubmittedRevision>, Error> {
        for folder in overwritten_folders(request) {
            compare_folder(client, CompareFolderRequest { overwrites: true, ..folder }).await;
        }
        if !self.stores_revisions {
            return Ok(None);
        }

        match client.stacks.deploy(messages(request, plan)).await {
            Ok(answer) => {
                let mut answer = answer.into_inner();
                findings.extend(answer.plan.take().unwrap_or_default().findings);
                Ok(Some(submitted_revision(request, answer)))
            }
            Err(status) => {
                findings.push(self.go_on_without_revision(plan, status)?);
                Ok(None)
            }
        }
    }
}

/// Returns the announcements of the folders that `--overwrite` names.
fn overwritten_folders(request: &DeployStackRequest) -> Vec<CompareFolderRequest> {
    request.facts.as_ref().map(|facts| facts.overwrites.clone()).unwrap_or_default()
}
