//! Joins the messages of a request to `swarm.v1.Changes`. The limits are checked after each, so that a client cannot fill the
//! manager's memory.

use actors_manager::{
    control::Error,
    project_commands::logic::preparation::{self, check_limit},
    stacks::logic::submit::unsupported_beyond,
};
use prost::Message;
use protocol::swarm::{
    ChangeRequest, DeployStackRequest, DeploymentChange, PrepareRequest, change_request::Change,
};
use rollout::{CONTENT_BYTES_MAX, SERVICES_MAX};
use tonic::{Status, Streaming};

use super::control::checked;

/// Returns the whole change.
pub(super) async fn receive(mut messages: Streaming<ChangeRequest>) -> Result<Change, Status> {
    let first = messages.message().await?.and_then(|message| message.change);
    let first = match checked(first.ok_or_else(Error::incomplete))? {
        Change::Deployment(first) => first,
        whole @ (Change::Rollback(_) | Change::Command(_)) => return Ok(whole),
    };

    let mut joined = JoinedDeployment::default();
    checked(joined.add(*first))?;
    while let Some(message) = messages.message().await? {
        let Some(Change::Deployment(next)) = message.change else {
            return Err(Status::invalid_argument("a stream has only one change"));
        };
        checked(joined.add(*next))?;
    }

    checked(joined.check_complete())?;
    Ok(Change::Deployment(Box::new(joined.change)))
}

/// The first message of each half of a deployment, with the services of all later ones.
#[derive(Default)]
struct JoinedDeployment {
    change: DeploymentChange,
    project_bytes: usize,
    finished_bytes: usize,
}

impl JoinedDeployment {
    fn add(&mut self, next: DeploymentChange) -> Result<(), Error> {
        match (next.project, next.finished) {
            (Some(project), None) => self.add_to_project(project),
            (None, Some(finished)) => self.add_to_finished(finished),
            // The audit log takes the name of the stack from the first message.
            (Some(_), Some(_)) | (None, None) => Err(Error::incomplete()),
        }
    }

    fn add_to_project(&mut self, next: PrepareRequest) -> Result<(), Error> {
        self.project_bytes += next.encoded_len();
        let Some(project) = &mut self.change.project else {
            self.change.project = Some(next);
            return Ok(());
        };

        project.services.extend(next.services);
        project.unselected_services.extend(next.unselected_services);

        let services = project.services.len() + project.unselected_services.len();
        check_limit(self.project_bytes, CONTENT_BYTES_MAX, "bytes of specs")?;
        check_limit(services, SERVICES_MAX, "services")
    }

    fn add_to_finished(&mut self, next: DeployStackRequest) -> Result<(), Error> {
        self.finished_bytes += next.encoded_len();
        let Some(finished) = &mut self.change.finished else {
            self.change.finished = Some(next);
            return Ok(());
        };

        finished.services.extend(next.services);

        unsupported_beyond(self.finished_bytes, CONTENT_BYTES_MAX, "bytes of specs in a revision")?;
        unsupported_beyond(finished.services.len(), SERVICES_MAX, "services in a revision")
    }

    fn check_complete(&self) -> Result<(), Error> {
        let DeploymentChange { project, finished } = &self.change;
        if let Some(project) = project {
            preparation::check(project)?;
        }
        let Some(finished) = finished else { return Ok(()) };

        if project.as_ref().is_some_and(|project| project.project != finished.name) {
            return Err(Error::invalid("the stream names two stacks"));
        }

        // The stream also ends if the client is killed halfway. Deploying such a partial list could remove the services that
        // have not arrived.
        if finished.services.len() as u64 != finished.service_count {
            return Err(Error::invalid(
                "the stream has another number of services than service_count",
            ));
        }
        Ok(())
    }
}
