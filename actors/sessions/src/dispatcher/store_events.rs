//! Applies committed changes of the store to sessions and streams.

use std::collections::BTreeSet;

use actix::Handler;
use actors_placement::{lasting, scheduler::is_engine};
use actors_state::store::{Changes, StoreEvent, View, project_key};
use protocol::id::NodeId;

use super::{Dispatcher, logic::pending_updates::removed_nodes, period};

impl Dispatcher {
    /// Marks the connections that the changes affect, and returns their nodes.
    fn mark_changed(&mut self, changes: &Changes, view: &View) -> BTreeSet<NodeId> {
        let mut touched = BTreeSet::new();
        for (id, change) in &changes.tasks {
            let node_after = change.after.as_ref().map(|task| &task.node_id);
            if let Some(before) = &change.before
                && node_after != Some(&before.node_id)
                && let Some(connection) = self.connections.get_mut(&before.node_id)
            {
                connection.mark_task_gone(id.clone());
                touched.insert(before.node_id.clone());
            }
            if let Some(after) = &change.after
                && let Some(connection) = self.connections.get_mut(&after.node_id)
            {
                connection.follow_task(after);
                touched.insert(after.node_id.clone());
            }
        }
        for (id, volume) in &changes.volumes {
            let versions = volume.before.iter().chain(&volume.after);
            for status in versions.flat_map(|volume| &volume.body.publish_status) {
                let node = NodeId::from(status.node_id.as_str());
                if let Some(connection) = self.connections.get_mut(&node) {
                    connection.mark_volume_changed(id.clone());
                    touched.insert(node);
                }
            }
        }
        for (id, node) in &changes.nodes {
            if node.after.is_none() {
                self.registry.remove(id);
                self.connections.remove(id);
                self.pending_updates.add_orphaned_node(id.clone());
            } else if let Some(connection) = self.connections.get_mut(id) {
                connection.mark_node_changed();
                touched.insert(id.clone());
            }
            if node.after.as_deref().is_some_and(is_engine) {
                self.request_network_keys();
            }
        }
        touched.extend(self.mark_changed_additions(changes, view));
        if !changes.clusters.is_empty() {
            self.set_heartbeat_period(view);
            // Session messages carry the root certificate.
            for (id, connection) in &mut self.connections {
                connection.mark_node_changed();
                touched.insert(id.clone());
            }
        }
        touched
    }

    /// Marks the connections whose assignments may have changed although their tasks have not. Returns their nodes.
    fn mark_changed_additions(&mut self, changes: &Changes, view: &View) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        if lasting::enables_permits(view, changes) {
            nodes.extend(self.connections.keys().cloned());
        }
        for (id, change) in &changes.services {
            if lasting::changes_assignments(change) {
                let servers =
                    view.tasks_of_service(id).filter(|task| lasting::is_project_server(view, task));
                nodes.extend(servers.map(|task| task.node_id.clone()));
            }
        }

        // A deployment that keeps a task can record another link to its source.
        let projects = changes.resources.keys().filter_map(project_key);
        for record in projects.filter_map(|project| view.shared_project(project)) {
            let on_nodes = record.places.values().filter(|place| !place.node_id.is_empty());
            nodes.extend(on_nodes.map(|place| NodeId::from(place.node_id.as_str())));
        }

        for node in &nodes {
            if let Some(connection) = self.connections.get_mut(node) {
                connection.mark_all_changed(view);
            }
        }
        nodes
    }

    /// Applies the heartbeat period of the cluster. One that is far shorter than before applies at once.
    fn set_heartbeat_period(&mut self, view: &View) {
        self.registry.set_period(period(view));
        self.end_stale_streams();
    }

    /// Marks all connections, since any object may have changed, and returns their nodes.
    fn mark_all_changed(&mut self, view: &View) -> BTreeSet<NodeId> {
        self.set_heartbeat_period(view);
        self.request_network_keys();
        self.connections.retain(|node, _| view.node(node).is_some());
        self.registry.retain(|node| view.node(node).is_some());
        removed_nodes(view)
            .into_iter()
            .for_each(|node| self.pending_updates.add_orphaned_node(node));
        for connection in self.connections.values_mut() {
            connection.mark_all_changed(view);
        }
        self.connections.keys().cloned().collect()
    }
}

impl Handler<StoreEvent> for Dispatcher {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        let touched = match change {
            StoreEvent::Committed { changes, view } => self.mark_changed(&changes, &view),
            StoreEvent::Resync { view } => self.mark_all_changed(&view),
        };
        self.publish_sessions();
        self.schedule_write(ctx);
        self.deliver(touched, ctx);
    }
}
