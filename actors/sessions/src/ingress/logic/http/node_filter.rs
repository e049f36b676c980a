//! What the stream of one node must not contain: keys and passwords if the node does not listen, and all routes if its
//! `swarmd` is too old.

use std::mem;

use protocol::{id::NodeId, release::NodeProgram, swarm::HttpUpdate};

/// Changes the updates for one node.
pub(in crate::ingress) struct NodeFilter {
    node: NodeId,
    /// The proxy of a retired release may not enforce restrictions (HTTP-8).
    gets_routes: bool,
    /// Only complete updates say which nodes are selected, so this holds until the next one.
    is_selected: bool,
}

impl NodeFilter {
    /// `program` holds for the whole stream, because an agent with another description opens a new session, and a new
    /// stream once that description is stored.
    pub(in crate::ingress) fn new(node: NodeId, program: NodeProgram) -> Self {
        Self { node, gets_routes: program.has_extensions(), is_selected: false }
    }

    /// Removes from an update what the node must not get. No node gets the list of selected nodes. A node that
    /// `--http-nodes` does not select also loses the settings, the passwords, and the hosts with their keys (HTTP-7).
    /// A retired node loses the routes too.
    ///
    /// The services always stay. Without any, a node would stop the relay through which other proxies reach its tasks.
    pub(in crate::ingress) fn apply(&mut self, update: &mut HttpUpdate) {
        let selected_nodes = mem::take(&mut update.selected_nodes);
        let table = update.changed.get_or_insert_default();

        if update.complete {
            let selects_all =
                table.settings.as_ref().is_some_and(|settings| settings.nodes.is_empty());
            self.is_selected =
                selects_all || selected_nodes.iter().any(|id| id == self.node.as_str());
        }
        if self.is_selected && self.gets_routes {
            return;
        }

        table.settings = None;
        table.hosts.clear();
        for service in table.services.values_mut() {
            service.password_files.clear();
            if !self.gets_routes {
                service.routes.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        http::read_routes,
        release::ReleaseAge,
        swarm::{HttpHost, HttpService, HttpSettings, HttpTable},
    };

    use super::*;

    fn table() -> HttpTable {
        let service = HttpService {
            routes: read_routes("a;host=a,path=/admin,auth=secret:s").unwrap(),
            password_files: [("s".to_owned(), "ann:hash".to_owned())].into(),
            ..Default::default()
        };
        HttpTable {
            settings: Some(HttpSettings::default()),
            services: [("web".to_owned(), service)].into(),
            hosts: [("a".to_owned(), HttpHost::default())].into(),
        }
    }

    fn table_for(program: NodeProgram) -> HttpTable {
        let mut update =
            HttpUpdate { complete: true, changed: Some(table()), ..Default::default() };
        NodeFilter::new("n".into(), program).apply(&mut update);
        update.changed.unwrap()
    }

    #[test]
    fn node_of_the_previous_release_gets_all_routes() {
        assert_eq!(table_for(NodeProgram::Swarmd(ReleaseAge::Previous)), table());
    }

    #[test]
    fn retired_or_unknown_node_gets_only_what_keeps_its_relay_running() {
        let services = [("web".to_owned(), HttpService::default())].into();
        let expected = HttpTable { services, ..Default::default() };

        assert_eq!(table_for(NodeProgram::RETIRED), expected);
        assert_eq!(table_for(NodeProgram::Unknown), expected);
    }
}
