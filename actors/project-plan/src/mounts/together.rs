//! Keeps services on one node that need each other there: those that share a namespace, and Traefik with the containers
//! that it finds through the socket of its engine.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    docker_api::is_engine_socket,
    finding::FindingCode,
    fitness::Fitness,
    swarm::ProjectRecord,
    wire::{Node, ServiceSpec},
};

use super::{MountPlanner, RESET_ADVICE};

/// The label that tells Traefik in which network it reaches a container.
const NETWORK_LABEL: &str = "traefik.docker.network";

/// Returns the services among `specs` that share a namespace, such as a network, with another one, in groups.
pub(super) fn namespace_groups(specs: &[&ServiceSpec]) -> Vec<Vec<ServiceSpec>> {
    let mut groups = Vec::new();
    for owner in specs {
        let joiners = specs.iter().filter(|spec| namespace_owner(spec) == Some(owner.name()));
        let mut group = Vec::from_iter(joiners.map(|spec| (*spec).clone()));
        if !group.is_empty() {
            group.push((*owner).clone());
            groups.push(group);
        }
    }
    groups
}

/// Returns the names of the members of groups that have the same recorded home as another member of their group.
pub(super) fn members_sharing_home(
    specs: &[&ServiceSpec],
    record: &ProjectRecord,
) -> BTreeSet<String> {
    let mut by_group_and_home = BTreeMap::<_, Vec<String>>::new();

    for spec in specs {
        let home = record.homes.get(spec.name()).filter(|home| !home.is_empty());
        if let Some(group_and_home) = spec.group().zip(home) {
            by_group_and_home.entry(group_and_home).or_default().push(spec.name().to_owned());
        }
    }
    by_group_and_home.into_values().filter(|members| members.len() > 1).flatten().collect()
}

/// Returns the names of the members of each group.
pub(super) fn group_members(specs: &[&ServiceSpec]) -> BTreeMap<String, Vec<String>> {
    let mut members = BTreeMap::<String, Vec<String>>::new();

    for spec in specs {
        if let Some(group) = spec.group() {
            members.entry(group.to_owned()).or_default().push(spec.name().to_owned());
        }
    }
    members
}

fn namespace_owner(spec: &ServiceSpec) -> Option<&str> {
    spec.container()?.instructions().namespace_owner()
}

/// Whether Traefik routes to a service by the labels of its containers, and not by those of the service.
fn has_traefik_labels(spec: &ServiceSpec) -> bool {
    let Some(container) = spec.container() else { return false };

    let is_excluded = container.labels.get("traefik.enable").is_some_and(|value| value == "false");
    !is_excluded && container.labels.keys().any(|key| key.starts_with("traefik."))
}

/// Whether a service is Traefik with the socket of its engine, and is not told to ask the cluster instead.
fn is_traefik(spec: &ServiceSpec) -> bool {
    let Some(container) = spec.container() else { return false };

    let asks_cluster = has_setting(spec, "providers.swarm") || has_setting(spec, "swarmmode");
    container.image.contains("traefik")
        && container.mounts.iter().any(is_engine_socket)
        && !asks_cluster
}

/// Whether Traefik gets a setting as a flag or as a variable.
fn has_setting(spec: &ServiceSpec, name: &str) -> bool {
    let Some(container) = spec.container() else { return false };

    let mut settings = container.args.iter().chain(&container.command).chain(&container.env);
    settings.any(|setting| setting.to_lowercase().replace('_', ".").contains(name))
}

fn networks(spec: &ServiceSpec) -> BTreeSet<&str> {
    let attachments = spec.task.iter().flat_map(|task| &task.networks);
    attachments.map(|attachment| attachment.target.as_str()).collect()
}

impl MountPlanner<'_> {
    /// Returns the services that share a namespace of a service, with that service.
    pub(super) fn namespace_group(&self, spec: &ServiceSpec) -> Option<&[ServiceSpec]> {
        let is_member =
            |group: &&Vec<ServiceSpec>| group.iter().any(|one| one.name() == spec.name());
        self.namespace_groups.iter().find(is_member).map(Vec::as_slice)
    }

    /// Returns the ID of the node that runs all services of `group`, which share a namespace.
    ///
    /// A node to which a member is already tied comes first, then a node whose Docker engine has the networks that a
    /// member joins, then any suitable node. Fails if the members are tied to different nodes, or if no node suits
    /// them.
    pub(super) fn home_of_group(&self, group: &[ServiceSpec]) -> Result<String, String> {
        if let Some(node_id) = self.node_tied_to_group(group)? {
            return Ok(node_id);
        }
        if let Some(member) = group.iter().find(|member| self.joins_engine_network(member)) {
            return self.home_for_engine_networks(member);
        }
        self.node_suiting_group(group)
    }

    /// Returns the node that a member of `group` cannot leave, for example because its data is there. `None` if all
    /// members can run anywhere. Fails if members are tied to different nodes.
    fn node_tied_to_group(&self, group: &[ServiceSpec]) -> Result<Option<String>, String> {
        let mut homes = BTreeSet::new();
        for member in group {
            homes.extend(self.recorded_home(member)?.or_else(|| self.fixed_node(member)));
        }
        if homes.len() > 1 {
            let nodes = Vec::from_iter(homes.iter().map(|home| self.node_name(home)));
            return Err(format!(
                "it shares a namespace with other services, but they are tied to {}: bring their \
                 volumes to one node with `swarmctl volume move`; {RESET_ADVICE}",
                nodes.join(" and ")
            ));
        }
        Ok(homes.pop_first())
    }

    /// Returns a node on which every member of `group` can start now, preferably the one with the project's folder.
    /// Fails if there is none.
    fn node_suiting_group(&self, group: &[ServiceSpec]) -> Result<String, String> {
        let suits_all = |node: &&Node| {
            group.iter().all(|member| node.fitness_for(member) == Fitness::StartsNow)
        };
        let mut suitable = self.cluster.nodes.iter().filter(suits_all);
        let local = suitable.clone().find(|node| self.is_local(Some(&node.id)));

        // The nodes are sorted by age, so the oldest one is next.
        match local.or_else(|| suitable.next()) {
            Some(node) => Ok(node.id.clone()),
            None => {
                Err("it shares a namespace with other services, and no active node has a Docker \
                 engine and the required devices, and matches the constraints of all these \
                 services: add such a node"
                    .into())
            }
        }
    }

    /// Returns the node of a service that this deployment cannot take elsewhere.
    fn fixed_node(&self, spec: &ServiceSpec) -> Option<String> {
        if let Some(node_id) = self.only_known_node(spec) {
            return Some(node_id.to_owned());
        }

        let deployed = self.cluster.deployed.get(spec.name())?;
        let is_left_out = self.project.unselected.iter().any(|other| other.name() == spec.name());
        deployed.node_id.clone().filter(|_| deployed.is_bound || is_left_out)
    }

    /// Whether a service has a home so that Traefik finds it. A deployed one gets none, because that would replace its
    /// tasks, and neither does one with volumes, whose data may be on another node.
    pub(super) fn runs_beside_traefik(&self, spec: &ServiceSpec) -> bool {
        let has_volumes =
            spec.task.as_ref().is_some_and(|task| task.binding_mounts().next().is_some());
        let has_record =
            self.plan.record.homes.get(spec.name()).is_some_and(|home| !home.is_empty());

        let may_have_home = match self.cluster.deployed.get(spec.name()) {
            Some(deployed) if !self.cluster.resets_places => deployed.is_pinned && has_record,
            Some(_) | None => has_record || !has_volumes,
        };
        (has_traefik_labels(spec) || is_traefik(spec)) && may_have_home
    }

    /// Warns of the services for which Traefik may choose a network that it has not joined.
    pub(super) fn find_unnamed_traefik_networks(&mut self, specs: &[&ServiceSpec]) {
        let all = specs.iter().chain(&self.project.unselected);
        let traefik = all.copied().find(|spec| is_traefik(spec));
        if traefik.is_some_and(|spec| has_setting(spec, "providers.docker.network")) {
            return;
        }
        let joined = traefik.map(networks).unwrap_or_default();

        for spec in specs.iter().filter(|spec| has_traefik_labels(spec)) {
            let own = networks(spec);
            let has_label =
                spec.container().is_some_and(|one| one.labels.contains_key(NETWORK_LABEL));
            if own.len() > 1 && !own.is_subset(&joined) && !has_label {
                let statement =
                    "is in several networks, and Traefik may pick one that it has not joined";
                let remedy = format!(
                    "unless Traefik's settings name the right network, name it in the label \
                     {NETWORK_LABEL}"
                );
                let finding = FindingCode::Traefik.of_service(spec.name(), statement);
                self.findings.push(finding.with_remedy(remedy));
            }
        }
    }

    /// Warns if Traefik may not see the containers of services with its labels.
    pub(super) fn find_services_apart_from_traefik(&mut self, specs: &[&ServiceSpec]) {
        let needs_traefik = |spec: &&&ServiceSpec| has_traefik_labels(spec) && spec.http.is_empty();
        let labelled = Vec::from_iter(specs.iter().filter(needs_traefik));
        let members = labelled.iter().copied().chain(specs.iter().filter(|spec| is_traefik(spec)));

        let home_of = |spec: &&ServiceSpec| self.plan.record.homes.get(spec.name()).cloned();
        let homes = BTreeSet::from_iter(members.map(|spec| home_of(spec).unwrap_or_default()));
        let is_together = homes.len() == 1 && !homes.contains("");
        if labelled.is_empty() || is_together || self.cluster.nodes.len() == 1 {
            return;
        }

        let names = Vec::from_iter(labelled.iter().map(|spec| spec.name()));
        let message = format!(
            "{}: Traefik sees only the containers of its own node, and answers 404 for containers \
             on other nodes",
            names.join(", ")
        );
        let remedy = "give Traefik and these services the same `node.hostname` constraint, or use \
             `x-swarm: {http: …}`";
        self.findings.push(FindingCode::Traefik.general(message).with_remedy(remedy));
    }
}
