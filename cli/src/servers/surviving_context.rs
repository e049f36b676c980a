//! Keeps the saved context of a cluster right while `node replace` exchanges one of its servers.

use protocol::{finding::FindingCode, wire::Node};
use swarm_client::{Client, Error, ssh::SshDestination};

use super::{formation, saved_context::SavedContext, server::Server};
use crate::{connection::Connection, text};

/// The saved context of a cluster, with the node that each of its servers is.
pub(super) struct SurvivingContext {
    cluster_id: String,
    saved: Option<SavedContext>,
    /// The servers that have answered, each with the ID of its node if it has one.
    answers: Vec<(SshDestination, Option<String>)>,
}

impl SurvivingContext {
    /// Logs in to the servers of the saved context. An operator who uses a key or a socket may have no login, and is not asked
    /// for one.
    pub(super) async fn survey(
        connection: &Connection,
        client: &mut Client,
    ) -> Result<Self, Error> {
        let cluster_id = formation::read_cluster(client).await?.id;
        let uses_ssh = !connection.selection()?.ssh_servers()?.is_empty();

        let mut saved = None;
        if uses_ssh && !formation::is_rehearsal(client).await? {
            saved = SavedContext::of_cluster(&cluster_id);
        }

        let mut answers = Vec::new();
        for destination in saved.iter().flat_map(|context| &context.servers) {
            if let Ok(server) = Server::describe(destination).await {
                answers.push((server.destination, server.node_id));
            }
        }
        Ok(Self { cluster_id, saved, answers })
    }

    /// Returns where the server of a node has answered.
    pub(super) fn destination_of(&self, node_id: &str) -> Option<&SshDestination> {
        let answer = self.answers.iter().find(|(_, id)| id.as_deref() == Some(node_id));

        answer.map(|(destination, _)| destination)
    }

    /// Adds the successor to the context, and drops the old server, whose host name and address are `old_hosts`. `nodes` are
    /// those that remain.
    pub(super) fn update(
        mut self,
        nodes: &[Node],
        old_hosts: &[&str],
        successor: Option<&SshDestination>,
    ) -> Result<(), Error> {
        let Some(mut context) = self.saved.take() else { return Ok(()) };

        // The context may call a server by another name than the cluster does, so only an answer shows which node it is.
        // The survey has not asked a new successor.
        let unheard = nodes.iter().filter(|node| self.destination_of(&node.id).is_none()).count();
        let is_successor_new = successor.is_some_and(|server| !self.is_member(server, nodes));
        let unasked = usize::from(is_successor_new);
        let has_heard_all = unheard <= unasked;

        let mut kept = Vec::new();
        for server in context.servers {
            if self.is_member(&server, nodes) || Some(&server) == successor {
                kept.push(server);
            } else if has_heard_all || old_hosts.contains(&server.host()) {
                text::report_line(format!("The context {} no longer has {server}", context.name));
            } else {
                let message = format!(
                    "{server} does not answer as a node: if it is the old server, remove it from \
                     the file of the context {}",
                    context.name
                );
                text::findings::print(&[FindingCode::NodeChange.general(message)]);
                kept.push(server);
            }
        }

        context.servers = kept;
        context.add(successor);
        context.save(self.cluster_id)
    }

    fn is_member(&self, server: &SshDestination, nodes: &[Node]) -> bool {
        nodes.iter().any(|node| self.destination_of(&node.id) == Some(server))
    }
}
