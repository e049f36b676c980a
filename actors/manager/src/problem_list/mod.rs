//! The list of problems, which `cluster status`, the dashboard, the metrics and the notifications all read.
//!
//! The actor runs on every manager, and answers only on the leader. It works only when it is asked, so it calls no
//! nodes while the list has no reader.

pub mod logic;
mod survey;
#[cfg(test)]
mod tests;

use std::{mem, sync::Arc, time::Duration};

use actix::{Actor, ActorFutureExt, AtomicResponse, Context, Handler, Message, fut::wrap_future};
use actors_runtime::{environment::Clock, supervised, supervision::Recipient};
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::{
    raft::{GetStatus, LeaderLocation, Status},
    store::{Store, View},
};
use protocol::swarm::{ClusterSummary, ProblemList};
use tokio::time::timeout;

use self::{logic::ProblemFacts, survey::VitalsSurvey};
use crate::monitor::{SharedRestarts, logic::summary};

/// How long raft may take to say which managers it reaches.
const RAFT_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks for the present problems. The answer is `None` if this manager does not lead.
pub struct ListProblems;

impl Message for ListProblems {
    type Result = Option<ProblemList>;
}

/// Where the facts come from.
#[derive(Clone)]
pub struct ProblemSources {
    pub store: Store,
    pub raft: Recipient<GetStatus>,
    pub dispatcher: DispatcherHandle,
    pub restarts: SharedRestarts,
    pub clock: Arc<dyn Clock>,
}

impl ProblemSources {
    /// Asks raft, and also the nodes unless the `survey` is recent. Returns `None` unless this manager leads.
    async fn survey(self, mut survey: VitalsSurvey) -> Option<(Status, VitalsSurvey)> {
        if self.dispatcher.raft_group().status().leader() != LeaderLocation::Local {
            return None;
        }

        if !survey.is_recent() {
            let view = self.store.view();
            let answers = self.dispatcher.exec_broker().node_calls().vitals(&view).await;
            survey.record(answers, &view);
        }

        let Ok(Ok(Some(status))) = timeout(RAFT_TIMEOUT, self.raft.send(GetStatus)).await else {
            return None;
        };
        let leads = status.leader == Some(status.raft_id);
        leads.then_some((status, survey))
    }
}

/// The actor that lists the problems, for one caller at a time.
pub struct ProblemFinder {
    sources: ProblemSources,
    survey: VitalsSurvey,
    /// The last summary, with the index of its view. A summary reads all tasks.
    summary: Option<(u64, ClusterSummary)>,
}

supervised!(ProblemFinder, mailbox = 16);

impl ProblemFinder {
    pub fn new(sources: ProblemSources) -> Self {
        Self { sources, survey: VitalsSurvey::default(), summary: None }
    }

    fn list(&mut self, raft: &Status, survey: VitalsSurvey) -> ProblemList {
        let view = self.sources.store.view();
        let now = self.sources.clock.now();

        let mut summary = self.summary_of(&view);
        summary.raft = Some(summary::of_raft(raft));
        summary::add_restarts(&mut summary, &self.sources.restarts.load(), now);

        let list = logic::find(&ProblemFacts {
            view: &view,
            summary: &summary,
            vitals: survey.vitals(),
            mute_nodes: survey.mute_nodes(),
            partition: self.sources.dispatcher.partition_status().as_deref().cloned(),
            now: now.seconds,
        });
        self.survey = survey;
        list
    }

    fn summary_of(&mut self, view: &View) -> ClusterSummary {
        self.summary.take_if(|(index, _)| *index != view.index());

        let (_, summary) =
            self.summary.get_or_insert_with(|| (view.index(), summary::summarize(view)));
        summary.clone()
    }
}

impl Actor for ProblemFinder {
    type Context = Context<Self>;
}

impl Handler<ListProblems> for ProblemFinder {
    type Result = AtomicResponse<Self, Option<ProblemList>>;

    fn handle(&mut self, _: ListProblems, _: &mut Self::Context) -> Self::Result {
        let surveyed = self.sources.clone().survey(mem::take(&mut self.survey));

        let listed = wrap_future::<_, Self>(surveyed).map(|answers, finder, _| {
            let (raft, survey) = answers?;
            Some(finder.list(&raft, survey))
        });
        AtomicResponse::new(Box::pin(listed))
    }
}
