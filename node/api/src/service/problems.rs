//! `swarm.v1.Problems`: the list of problems, and the URLs of notifications.

use actors_manager::{
    notifications::{
        logic::{message, settings},
        traits::{SharedWebhooks, WebhookError},
    },
    problem_list::ListProblems,
};
use actors_runtime::supervision::Recipient;
use actors_state::{raft::RaftGroup, store::View};
use protocol::swarm::{
    GetNotificationsRequest, ListProblemsRequest, NotificationSettings, ProblemList,
    SetNotificationsRequest, SetNotificationsResponse, problems_server::Problems,
};
use tonic::{Request, Response, Status};

use super::{Control, access::reach, control::checked, operator_turns::OperatorTurns};

/// Serves the calls about problems. Clones share their limits.
#[derive(Clone)]
pub struct ProblemCalls {
    control: Control,
    finder: Recipient<ListProblems>,
    group: RaftGroup,
    webhooks: SharedWebhooks,
    turns: OperatorTurns,
}

impl ProblemCalls {
    pub fn new(
        control: Control,
        finder: Recipient<ListProblems>,
        group: RaftGroup,
        webhooks: SharedWebhooks,
    ) -> Self {
        Self { control, finder, group, webhooks, turns: OperatorTurns::default() }
    }

    /// Calls the URLs of a request, so that a mistake shows now, and not in the first outage.
    async fn test_urls(
        &self,
        view: &View,
        request: &SetNotificationsRequest,
    ) -> Result<(), Status> {
        let is_set = |url: &&String| !url.is_empty();

        if let Some(url) = request.heartbeat_url.as_ref().filter(is_set) {
            self.webhooks.ping(url).await.map_err(|error| refusal("--notify-heartbeat", &error))?;
        }
        if let Some(url) = request.url.as_ref().filter(is_set) {
            let text = message::greeting(&message::sender(view, &self.group.status()));
            self.webhooks.post(url, &text).await.map_err(|error| refusal("--notify", &error))?;
        }
        Ok(())
    }
}

fn refusal(flag: &str, error: &WebhookError) -> Status {
    Status::failed_precondition(format!(
        "nothing was changed, because the leader cannot call the URL of {flag}: {}; check the URL, \
         and that the managers can reach it",
        error.details
    ))
}

#[tonic::async_trait]
impl Problems for ProblemCalls {
    async fn list_problems(
        &self,
        request: Request<ListProblemsRequest>,
    ) -> Result<Response<ProblemList>, Status> {
        let _own_turn = self.turns.take(request.extensions().get()).await?;

        // A leader that is cut off must not answer from its outdated state.
        let view = self.control.read().await?;

        match self.finder.send(ListProblems).await {
            Ok(Some(mut list)) => {
                if let Some(reach) = reach(&view, request.extensions().get()) {
                    checked(reach.narrow_problems(&mut list))?;
                }
                Ok(Response::new(list))
            }
            Ok(None) | Err(_) => Err(Status::unavailable("the leader has just changed: try again")),
        }
    }

    async fn get_notifications(
        &self,
        _: Request<GetNotificationsRequest>,
    ) -> Result<Response<NotificationSettings>, Status> {
        Ok(Response::new(settings::stored(&self.control.read().await?)))
    }

    async fn set_notifications(
        &self,
        request: Request<SetNotificationsRequest>,
    ) -> Result<Response<SetNotificationsResponse>, Status> {
        let request = request.into_inner();
        let view = self.control.read().await?;
        checked(settings::check(&view, &request))?;
        self.test_urls(&view, &request).await?;

        let now = self.control.now().seconds;
        self.control.write(move |tx| settings::apply(tx, request, now)).await?;
        Ok(Response::new(SetNotificationsResponse {}))
    }
}
