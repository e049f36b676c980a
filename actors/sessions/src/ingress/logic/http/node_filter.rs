//! What the stream of one node must not contain: keys and passwords if the node does not listen, and restricted routes if
//! its proxy cannot enforce them.

use std::mem;

use protocol::{
    id::NodeId,
    swarm::{HttpRoute, HttpService, HttpUpdate},
};

/// A target that no task has. A proxy answers the requests for it with 503.
const NO_TARGET: u32 = 0;

/// Changes the updates for one node.
pub(in crate::ingress) struct NodeFilter {
    node: NodeId,
    knows_options: bool,
    /// Only complete updates say which nodes are selected, so this holds until the next one.
    is_selected: bool,
}

impl NodeFilter {
    /// `knows_options` is what the agent says when it opens the stream. Its description may still be that of an earlier
    /// daemon.
    pub(in crate::ingress) fn new(node: NodeId, knows_options: bool) -> Self {
        Self { node, knows_options, is_selected: false }
    }

    /// Removes from an update what the node must not get. No node gets the list of selected nodes. A node that
    /// `--http-nodes` does not select also loses the settings, the passwords, and the hosts with their keys (HTTP-7).
    pub(in crate::ingress) fn apply(&mut self, update: &mut HttpUpdate) {
        let selected_nodes = mem::take(&mut update.selected_nodes);
        let table = update.changed.get_or_insert_default();

        if update.complete {
            let selects_all =
                table.settings.as_ref().is_some_and(|settings| settings.nodes.is_empty());
            self.is_selected =
                selects_all || selected_nodes.iter().any(|id| id == self.node.as_str());
        }

        if !self.is_selected {
            table.settings = None;
            table.hosts.clear();
        }
        for service in table.services.values_mut() {
            if !self.is_selected || !self.knows_options {
                service.password_files.clear();
            }
            if !self.knows_options {
                close_unenforced_routes(service);
            }
        }
    }
}

/// Makes the routes lead nowhere that a proxy of release 0.3 would serve to everyone (HTTP-8). Removing them would pass
/// their requests to a shorter path. The service's other routes on the same host are closed too, because another
/// spelling of a restricted path matches those.
fn close_unenforced_routes(service: &mut HttpService) {
    let restricted =
        Vec::from_iter(service.routes.iter().filter(|route| route.is_restricted()).cloned());
    let is_unenforced = |route: &HttpRoute| {
        route.is_redirect() || restricted.iter().any(|other| other.shares_host(route))
    };

    for route in service.routes.iter_mut().filter(|route| is_unenforced(route)) {
        route.target = NO_TARGET;
        for task in service.tasks.values_mut() {
            task.earlier_targets.remove(&route.name());
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        http::read_routes,
        swarm::{HttpSettings, HttpTable, HttpTask},
    };

    use super::*;

    /// Returns which routes lead to a task on a node, and whether the node has the passwords.
    fn served(knows_options: bool) -> (Vec<String>, bool) {
        let earlier_targets = [("a/admin".to_owned(), 80)].into();
        let task = HttpTask { targets: vec![80], earlier_targets, ..Default::default() };
        let service = HttpService {
            routes: read_routes("a;host=a,path=/admin,auth=secret:s;b").unwrap(),
            tasks: [("t".to_owned(), task)].into(),
            password_files: [("s".to_owned(), "ann:hash".to_owned())].into(),
            ..Default::default()
        };
        let services = [("web".to_owned(), service)].into();
        let table =
            HttpTable { settings: Some(HttpSettings::default()), services, ..Default::default() };
        let mut update = HttpUpdate { complete: true, changed: Some(table), ..Default::default() };

        NodeFilter::new("n".into(), knows_options).apply(&mut update);

        let service = &update.changed.unwrap().services["web"];
        let open = service.routes.iter().filter(|route| service.tasks["t"].port(route).is_some());
        (open.map(HttpRoute::name).collect(), !service.password_files.is_empty())
    }

    #[test]
    fn older_node_serves_nothing_of_a_host_with_a_restricted_route() {
        assert_eq!(served(false), (vec!["b".to_owned()], false));
        assert_eq!(
            served(true),
            (vec!["a".to_owned(), "a/admin".to_owned(), "b".to_owned()], true)
        );
    }
}
