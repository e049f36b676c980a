//! The table that HTTP proxies get: services with their routes and tasks, hosts with their certificates, and settings.
//! A change of the store marks parts of the table as outdated, and a refresh derives only these parts again.

use std::{collections::BTreeSet, mem};

use actors_state::store::{Changes, View, state_key};
use protocol::{
    http::wildcard::WildcardDomain,
    id::ServiceId,
    objects::Service,
    swarm::{HostCertificate, HttpService, HttpTable, HttpUpdate},
};

use super::{certificates::host_entries, services::service_entry, settings};
use crate::ingress::logic::serving::{changes_node_address, is_serving};

/// The table that agents have received, and what may have changed since.
#[derive(Debug, Default)]
pub(in crate::ingress) struct ClusterTable {
    table: HttpTable,
    /// The nodes that listen. The list is empty unless a constraint selects them.
    selected_nodes: Vec<String>,
    outdated_services: BTreeSet<ServiceId>,
    are_hosts_outdated: bool,
    are_settings_outdated: bool,
}

impl ClusterTable {
    /// Marks the parts of the table that the changes concern, for the next refresh.
    pub(in crate::ingress) fn observe(&mut self, changes: &Changes) {
        for (id, change) in &changes.services {
            // The table has settings only while some service has routes.
            if self.has_entry(id) || change.after.as_deref().is_some_and(has_routes) {
                self.outdated_services.insert(id.clone());
                self.are_settings_outdated = true;
            }
        }

        // No other change matters to a cluster without routes.
        if self.table.services.is_empty() {
            return;
        }

        for task in changes.tasks.values().filter_map(|change| change.latest()) {
            if self.has_entry(&task.service_id) {
                self.outdated_services.insert(task.service_id.clone());
            }
        }
        if changes_node_address(changes) {
            self.mark_all_entries();
        }
        if !changes.secrets.is_empty() {
            let has_passwords = |entry: &HttpService| {
                entry.routes.iter().any(|route| route.password_secret().is_some())
            };
            let with_passwords =
                self.table.services.iter().filter(|(_, entry)| has_passwords(entry));
            self.outdated_services.extend(with_passwords.map(|(id, _)| id.as_str().into()));
        }

        let changes_certificate =
            changes.resources.keys().any(|id| state_key::<HostCertificate>(id).is_some());
        self.are_hosts_outdated |= changes_certificate || !changes.secrets.is_empty();

        // The settings and all services decide whether the nodes answer for wildcards.
        if !changes.clusters.is_empty() || !changes.services.is_empty() {
            self.are_hosts_outdated |=
                self.table.hosts.keys().any(|host| WildcardDomain::of(host).is_some());
        }

        // The settings select the listening nodes by a constraint, so a changed node can change the
        // selection.
        self.are_settings_outdated |= !changes.nodes.is_empty() || !changes.clusters.is_empty();
    }

    fn has_entry(&self, service: &ServiceId) -> bool {
        self.table.services.contains_key(service.as_str())
    }

    /// Marks every service in the table as outdated.
    fn mark_all_entries(&mut self) {
        self.outdated_services.extend(self.table.services.keys().map(|id| id.as_str().into()));
    }

    /// Marks everything that the table has or should have, because changes may have been missed.
    pub(in crate::ingress) fn resync(&mut self, view: &View) {
        let routed = view.services().filter(|service| has_routes(service));
        self.outdated_services.extend(routed.map(|service| service.id.clone()));
        self.mark_all_entries();

        self.are_hosts_outdated = true;
        self.are_settings_outdated = true;
    }

    /// Whether any part of the table needs a refresh.
    pub(in crate::ingress) fn is_outdated(&self) -> bool {
        !self.outdated_services.is_empty() || self.are_hosts_outdated || self.are_settings_outdated
    }

    /// Whether a service that was autoscaled to zero has a serving task which the table still lacks. The update is then
    /// urgent, because proxies keep requests waiting until they learn of that task.
    pub(in crate::ingress) fn has_woken_service(&self, view: &View) -> bool {
        self.outdated_services.iter().any(|id| {
            let Some(entry) = self.table.services.get(id.as_str()) else { return false };
            let was_asleep = entry.can_sleep && entry.tasks.is_empty();
            was_asleep && view.tasks_of_service(id).any(|task| is_serving(view, task))
        })
    }

    /// Derives the marked parts again. Returns the update for agents, if anything has changed.
    pub(in crate::ingress) fn refresh(&mut self, view: &View) -> Option<HttpUpdate> {
        let mut update = HttpUpdate::default();
        for id in mem::take(&mut self.outdated_services) {
            self.refresh_service(view, &id, &mut update);
        }

        if mem::take(&mut self.are_hosts_outdated) {
            self.refresh_hosts(view, &mut update);
        }

        // Only a complete update has settings, and a newly selected node needs all keys.
        if mem::take(&mut self.are_settings_outdated) && self.refresh_settings(view) {
            return Some(self.complete());
        }

        (update != HttpUpdate::default()).then_some(update)
    }

    /// Derives the entry of a service again, and adds the difference to `update`. Changed routes outdate the hosts.
    fn refresh_service(&mut self, view: &View, id: &ServiceId, update: &mut HttpUpdate) {
        let Some(service) = view.service(id).filter(|service| has_routes(service)) else {
            if self.table.services.remove(id.as_str()).is_some() {
                update.removed_services.push(id.to_string());
                self.are_hosts_outdated = true;
            }
            return;
        };

        let entry = service_entry(view, service);
        let old_entry = self.table.services.get(id.as_str());
        self.are_hosts_outdated |= old_entry.is_none_or(|old| old.routes != entry.routes);

        if old_entry != Some(&entry) {
            self.table.services.insert(id.to_string(), entry.clone());
            update.changed.get_or_insert_default().services.insert(id.to_string(), entry);
        }
    }

    /// Derives the entries of all hosts again, and adds the differences to `update`.
    fn refresh_hosts(&mut self, view: &View, update: &mut HttpUpdate) {
        let routes = self.table.services.values().flat_map(|service| &service.routes);
        let mut old_entries = mem::replace(&mut self.table.hosts, host_entries(view, routes));

        for (host, entry) in &self.table.hosts {
            let old_entry = old_entries.remove(host);
            if old_entry.as_ref() != Some(entry) {
                update.changed.get_or_insert_default().hosts.insert(host.clone(), entry.clone());
            }
        }
        update.removed_hosts = old_entries.into_keys().collect();
    }

    /// Derives the settings and the selected nodes again. Returns whether they have changed.
    fn refresh_settings(&mut self, view: &View) -> bool {
        // A table without settings opens no ports.
        let settings = if self.table.services.is_empty() { None } else { Some(settings(view)) };
        let selected_nodes = match &settings {
            Some(settings) if !settings.nodes.is_empty() => {
                let selected = view.nodes().filter(|node| settings.selects(node));
                selected.map(|node| node.id.to_string()).collect()
            }
            // Without a constraint all nodes listen, and without settings none does. Neither case needs a list.
            _ => Vec::new(),
        };

        let has_changed = settings != self.table.settings || selected_nodes != self.selected_nodes;
        self.table.settings = settings;
        self.selected_nodes = selected_nodes;
        has_changed
    }

    /// Returns the whole table as of the last refresh, as an update that replaces all that an agent has.
    pub(in crate::ingress) fn complete(&self) -> HttpUpdate {
        HttpUpdate {
            complete: true,
            changed: Some(self.table.clone()),
            selected_nodes: self.selected_nodes.clone(),
            ..Default::default()
        }
    }
}

fn has_routes(service: &Service) -> bool {
    !service.spec.http.is_empty()
}
