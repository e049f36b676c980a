//! `swarm.v1.Summaries` and `swarm.v1.Usage`: what dashboards and `swarmctl top` show.

use std::sync::Arc;

use actors_manager::monitor::{
    SharedRestarts,
    logic::{summary, tasks},
};
use actors_runtime::environment::Clock;
use actors_security::access::logic::projects::Reach;
use actors_sessions::node_calls::NodeCalls;
use node_os::{blocking::spawn_blocking, clock::SystemClock};
use protocol::{
    objects::TaskState,
    operator::OperatorRole,
    swarm::{
        ClusterSummary, GetSummaryRequest, GetUsageRequest, GetUsageResponse,
        ListTaskSummariesRequest, ListTaskSummariesResponse, summaries_server::Summaries,
        usage_server::Usage,
    },
    usage::TASKS_MAX,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::{
    RaftReader,
    access::{operator_role, reach, visible_part},
    exec,
    operator_turns::OperatorTurns,
    status::{not_leader, stopping},
};
use crate::metrics::Counter;

/// The limits of `ListTaskSummaries`.
const NODES_MAX: usize = 100;
const PAGE_TASKS_MAX: u32 = 200;

/// How many calls of `GetUsage` run at once. Each holds a sample of every selected task.
const USAGE_CALLS_MAX: usize = 8;

/// Answers both services. Clones share their limits.
#[derive(Clone)]
pub struct MonitorService {
    raft: RaftReader,
    node_calls: NodeCalls,
    restarts: SharedRestarts,
    counter: Counter,
    /// Tables of tasks have their own queue, so that they do not wait for the scans of usage.
    table_scans: Arc<Semaphore>,
    usage_scans: Arc<Semaphore>,
    usage_calls: Arc<Semaphore>,
    table_turns: OperatorTurns,
    /// Calls for usage have their own turns, because they also wait for agents.
    usage_turns: OperatorTurns,
}

impl MonitorService {
    /// Reads the store of `raft`, and asks agents through `node_calls`.
    pub fn new(raft: RaftReader, node_calls: NodeCalls, restarts: SharedRestarts) -> Self {
        Self {
            raft,
            node_calls,
            restarts,
            counter: Counter::default(),
            table_scans: Arc::new(Semaphore::new(1)),
            usage_scans: Arc::new(Semaphore::new(1)),
            usage_calls: Arc::new(Semaphore::new(USAGE_CALLS_MAX)),
            table_turns: Default::default(),
            usage_turns: Default::default(),
        }
    }

    /// Runs work that reads many tasks on another thread, one at a time.
    async fn scan<T: Send + 'static>(
        turns: &Arc<Semaphore>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn = turns.clone().acquire_owned().await;
        spawn_blocking(move || (work(), turn).0).await.map_err(|_| stopping())
    }
}

#[tonic::async_trait]
impl Summaries for MonitorService {
    async fn get_summary(
        &self,
        request: Request<GetSummaryRequest>,
    ) -> Result<Response<ClusterSummary>, Status> {
        let role = operator_role(request.extensions());
        let status = self.raft.status().await.map_err(not_leader)?;
        let counts = self.counter.count(&self.raft.store).await.ok_or_else(stopping)?;

        let mut cluster = counts.summary.clone();
        if let Some(reach) = reach(&self.raft.store.view(), request.extensions().get()) {
            let narrow = move || {
                reach.narrow_summary(&mut cluster, summary::summarize(&reach.visible_view()));
                cluster
            };
            cluster = Self::scan(&self.table_scans, narrow).await?;
        }
        cluster.raft = Some(summary::of_raft(&status));
        cluster.operator_role = role.map_or("", OperatorRole::name).to_owned();
        summary::add_restarts(&mut cluster, &self.restarts.load(), SystemClock.now());

        Ok(Response::new(cluster))
    }

    async fn list_task_summaries(
        &self,
        request: Request<ListTaskSummariesRequest>,
    ) -> Result<Response<ListTaskSummariesResponse>, Status> {
        let _own_turn = self.table_turns.take(request.extensions().get()).await?;
        let view = visible_part(self.raft.store.view(), request.extensions().get());
        let request = request.into_inner();
        let ListTaskSummariesRequest { service_id, node_ids, limit, .. } = &request;
        let has_one_subject =
            service_id.is_empty() != node_ids.is_empty() && !node_ids.iter().any(String::is_empty);
        if !has_one_subject || node_ids.len() > NODES_MAX || *limit > PAGE_TASKS_MAX {
            return Err(Status::invalid_argument(format!(
                "name a service or up to {NODES_MAX} nodes, and a limit of up to {PAGE_TASKS_MAX}"
            )));
        }

        let restarts = self.restarts.load_full();
        let response =
            Self::scan(&self.table_scans, move || tasks::list(&view, &restarts, &request)).await?;
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl Usage for MonitorService {
    async fn get_usage(
        &self,
        request: Request<GetUsageRequest>,
    ) -> Result<Response<GetUsageResponse>, Status> {
        let _own_turn = self.usage_turns.take(request.extensions().get()).await?;
        let caller = request.extensions().get().cloned();
        let request = request.into_inner();
        if request.limit > TASKS_MAX {
            return Err(Status::invalid_argument(format!("the limit must be at most {TASKS_MAX}")));
        }

        let _turn = self.usage_calls.acquire().await;
        let view = self.raft.linearizable_view().await.map_err(not_leader)?;
        let reach = reach(&view, caller.as_ref());
        let view = reach.as_ref().map_or(view, Reach::visible_view);
        // Without a service, the nodes add up all their tasks.
        let has_history =
            reach.is_none() || view.service(&request.service_id.as_str().into()).is_some();

        let selected = Self::scan(&self.usage_scans, move || {
            let tasks = tasks::metered(&view, &request);
            let assigned = tasks.iter().filter(|task| task.status.state >= TaskState::ASSIGNED);
            (assigned.map(|task| task.node_id.clone()).collect(), tasks, view, request)
        });
        let (nodes, selected, view, request) = selected.await?;
        let (usage, warnings) =
            self.node_calls.usage(&view, nodes, &request).await.map_err(exec::status)?;

        let restarts = self.restarts.load_full();
        let response = Self::scan(&self.usage_scans, move || {
            tasks::rank(&view, &restarts, &request, selected, usage)
        })
        .await?;
        let history = if has_history { response.history } else { Vec::new() };
        Ok(Response::new(GetUsageResponse { warnings, history, ..response }))
    }
}
