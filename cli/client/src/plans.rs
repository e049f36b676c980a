//! Asks the leader what a change would do.

use protocol::{
    finding::{Finding, FindingCode},
    objects::Node,
    swarm::{PlanNodeChangeRequest, plans_client::PlansClient},
    wire::{ListNodesRequest, NodeSpec, ServiceSpec},
};
use rollout::plan::consequences;
pub use rollout::plan::{consequences::Occasion, force_new_tasks};
use tonic::{Code, transport::Channel};

use crate::{Client, Error, connect::ANSWER_BYTES_MAX};

impl Client {
    /// Returns a client for the leader's plans.
    pub fn plans(&self) -> PlansClient<Channel> {
        PlansClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Names the services that stop if a node gets a spec or, without one, is removed. Docker names none.
    pub async fn plan_node_change(&self, node_id: &str, spec: Option<NodeSpec>) -> Vec<Finding> {
        let request = PlanNodeChangeRequest { node_id: node_id.to_owned(), spec };

        match self.plans().plan_node_change(request).await {
            Ok(answer) => answer.into_inner().findings,
            Err(status) if status.code() == Code::Unimplemented => Vec::new(),
            Err(status) => {
                let message = format!("cannot tell which services stop: {}", Error::from(status));
                vec![
                    FindingCode::CheckIncomplete
                        .general(message)
                        .with_remedy("see `swarmctl cluster status`"),
                ]
            }
        }
    }

    /// Names what a new spec puts at risk: the place of the tasks, their data, or the restrictions of a route.
    pub async fn plan_spec_change(
        &mut self,
        before: &ServiceSpec,
        after: &ServiceSpec,
        occasion: Occasion,
    ) -> Vec<Finding> {
        let mut findings = consequences::lifted_restrictions(&[before], &[after], occasion);
        findings.extend(self.second_writers(before, after).await);
        findings.extend(consequences::scaled_to_zero(before, after));

        if before.constraints() != after.constraints() {
            // If the manager is gone, the next call reports that.
            let nodes = self.nodes_for_constraints().await.unwrap_or_default();
            findings.extend(consequences::without_node(before, after, &Vec::from_iter(&nodes)));
        }

        findings
    }

    /// Returns all nodes in the form that constraints match.
    pub async fn nodes_for_constraints(&mut self) -> Result<Vec<Node>, Error> {
        let listed = self.control.list_nodes(ListNodesRequest::default()).await?;
        Ok(listed.into_inner().nodes.into_iter().map(Node::from).collect())
    }
}
