//! What a page is rendered from: its address, and the cluster at one time.

use std::sync::Arc;

use maud::Html;
use protocol::{
    operator::OperatorRole,
    swarm::{ListTaskSummariesRequest, ListTaskSummariesResponse, NodeSummary, ServiceSummary},
};
use serde::{Deserialize, Serialize};
use swarm_client::Error;
use tonic::Status;

use crate::{
    feeds::{ClusterState, Feeds, in_time},
    text::has_words,
    widgets::{ROWS_MAX, pager},
};

/// The values of all forms.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Query {
    /// From 1.
    pub(crate) page: Option<u32>,
    pub(crate) search: Option<String>,
    /// The label by which nodes are grouped.
    pub(crate) group: Option<String>,
    /// The type of events.
    pub(crate) kind: Option<String>,
    /// The ID of the task whose logs are shown.
    pub(crate) task: Option<String>,
    /// The version or revision to restore.
    pub(crate) to: Option<u64>,
    pub(crate) replicas: Option<u64>,
    /// The version or revision that a dry run was made for.
    pub(crate) version: Option<u64>,
    /// The random number of the dry run that a request confirms.
    pub(crate) confirmation: Option<u64>,
    /// The codes of the harms that a dry run has shown, with commas between them.
    pub(crate) accept: Option<String>,
}

impl Query {
    /// Returns the codes of the harms that the user has confirmed.
    pub(crate) fn accepted(&self) -> Vec<String> {
        self.accept.iter().flat_map(|codes| codes.split(',')).map(str::to_owned).collect()
    }

    /// Whether each word of the search is in one of the texts.
    pub(crate) fn matches(&self, texts: &[&str]) -> bool {
        has_words(self.search.as_deref().unwrap_or_default(), texts)
    }

    fn page(&self) -> usize {
        self.page.unwrap_or(1).max(1) as usize
    }

    pub(crate) fn pager(&self, total: usize, size: usize) -> Html {
        pager(self.page(), total.div_ceil(size), |page| {
            let query = Self { page: Some(page as u32), ..self.clone() };
            format!("?{}", serde_urlencoded::to_string(query).expect("all values are plain"))
        })
    }

    /// The items of this page, and the links to the others.
    pub(crate) fn paged<'a, T>(&self, items: &'a [T], size: usize) -> (&'a [T], Html) {
        (items.chunks(size).nth(self.page() - 1).unwrap_or_default(), self.pager(items.len(), size))
    }
}

#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) cluster: Arc<ClusterState>,
    pub(crate) path: String,
    /// The object and the action in the path.
    pub(crate) name: String,
    pub(crate) action: String,
    pub(crate) query: Query,
}

/// The part of a page that differs from the others.
pub(crate) struct Content {
    pub(crate) title: String,
    pub(crate) body: Html,
}

impl Visit {
    pub(crate) fn not_found(&self, kind: &str) -> Error {
        Status::not_found(format!("The cluster has no {kind} {}.", self.name)).into()
    }

    pub(crate) fn service(&self) -> Result<&ServiceSummary, Error> {
        let services = &self.cluster.summary.services;
        let by_id = services.iter().find(|it| it.id == self.name);
        by_id
            .or_else(|| services.iter().find(|it| it.name == self.name))
            .ok_or_else(|| self.not_found("service"))
    }

    pub(crate) fn node(&self) -> Result<&NodeSummary, Error> {
        let nodes = &self.cluster.summary.nodes;
        let by_id = nodes.iter().find(|it| it.id == self.name);
        by_id
            .or_else(|| nodes.iter().find(|it| it.name == self.name))
            .ok_or_else(|| self.not_found("node"))
    }

    /// Whether a page offers the actions of a role. The manager decides whether they are allowed.
    pub(crate) fn has_role(&self, needed: OperatorRole) -> bool {
        OperatorRole::named(&self.cluster.summary.operator_role).is_none_or(|role| role >= needed)
    }

    /// A client, unless the manager is known not to answer.
    pub(crate) fn client(&self) -> Result<swarm_client::Client, Error> {
        match self.cluster.error {
            None => Ok(self.feeds.client()),
            Some(_) => Err(Error::Connection("Not available without a manager.".to_owned())),
        }
    }

    pub(crate) async fn tasks(
        &self,
        request: ListTaskSummariesRequest,
    ) -> Result<ListTaskSummariesResponse, Error> {
        Ok(in_time(self.client()?.summaries.list_task_summaries(request)).await?.into_inner())
    }

    /// The request for this page of a table of tasks.
    pub(crate) fn task_page(&self) -> ListTaskSummariesRequest {
        let offset = ((self.query.page() - 1) * ROWS_MAX) as u64;
        ListTaskSummariesRequest {
            offset,
            limit: ROWS_MAX as u32,
            with_history: true,
            ..Default::default()
        }
    }
}
