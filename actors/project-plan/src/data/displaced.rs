//! Finds the replicas that a deployment would start away from the volumes of their image, although their node is available.
//! Several replicas are not bound to such volumes, so the scheduler would not make them wait.

use std::{collections::BTreeSet, fmt};

use protocol::{
    finding::{Finding, FindingCode},
    fitness::Fitness,
    image_volume::VolumeOwner,
    swarm::DataFacts,
    wire::{Node, ServiceSpec, port_config::PublishMode},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

use super::unbound::started;

/// A slot, and the available node that has its volumes.
struct Replica<'c> {
    slot: u64,
    node: &'c Node,
}

/// What keeps a replica from its node.
#[derive(PartialEq, Eq)]
enum Obstacle {
    /// The constraints or the devices of the service, or the node of its bind mounts.
    Unsuited,
    /// The node can run only some of the replicas that it has.
    Crowded,
    /// All replicas share this volume, which is on another node or may be created there.
    SharedVolume(String),
}

impl Obstacle {
    /// Whether the user asks for replicas on other nodes. That needs no flag, just as a drain needs none.
    fn asks_to_spread(&self) -> bool {
        *self == Self::Crowded
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsuited => write!(output, "its constraints, bind mounts or devices"),
            Self::Crowded => write!(output, "max_replicas_per_node or a port in host mode"),
            Self::SharedVolume(name) => write!(output, "the shared volume {name}"),
        }
    }
}

/// A deployment, as far as it decides where replicas run.
struct Deployment<'d> {
    wanted: &'d [&'d ServiceSpec],
    facts: &'d DataFacts,
    running: &'d Running,
    cluster: &'d DataSnapshot,
}

/// Names one such replica of each `wanted` service.
pub(super) fn find(
    wanted: &[&ServiceSpec],
    facts: &DataFacts,
    running: &Running,
    cluster: &DataSnapshot,
) -> Vec<Finding> {
    let deployment = Deployment { wanted, facts, running, cluster };
    let mut findings = Vec::new();

    for spec in wanted.iter().filter(|spec| cluster.slot_nodes.contains_key(spec.name())) {
        let deployed = running.get(spec.name()).and_then(|service| service.spec.as_ref());
        let unbound = deployed.map(started).filter(|deployed| !deployed.binds_image_volumes());

        findings.extend(deployment.judge(&started(spec), unbound.as_ref()));
    }
    findings
}

impl Deployment<'_> {
    /// An obstacle that the `deployed` spec has too was accepted before, and does not count.
    fn judge(&self, spec: &ServiceSpec, deployed: Option<&ServiceSpec>) -> Option<Finding> {
        let path = self.unbound_path(spec)?;
        let replicas = self.replicas(spec);

        let mut displaced = Vec::new();
        for replica in &replicas {
            let accepted =
                deployed.map(|old| self.obstacles(old, replica, &replicas)).unwrap_or_default();

            for obstacle in self.obstacles(spec, replica, &replicas) {
                if !accepted.contains(&obstacle) {
                    displaced.push((replica, obstacle));
                }
            }
        }
        let needs_no_flag = |replica: &Replica<'_>, obstacle: &Obstacle| {
            obstacle.asks_to_spread() || self.has_empty_volumes(spec, replica)
        };
        let (replica, obstacle) = displaced
            .into_iter()
            .min_by_key(|(replica, obstacle)| needs_no_flag(replica, obstacle))?;

        let statement = format!(
            "replica {} would leave {} because of {obstacle}, and its data in {path} stays behind \
             there, in a volume of its image",
            replica.slot,
            name_of(replica.node)
        );
        let remedy = "to keep that data, undo this change, or first deploy `sticky: require` \
                      under x-swarm, so that `swarmctl volume move` can move the volumes";
        let finding =
            FindingCode::DataLeftBehind.of_service(spec.name(), statement).with_remedy(remedy);

        let is_asked_for = needs_no_flag(replica, &obstacle)
            || self.facts.leaving_services.contains(&finding.subject);
        Some(if is_asked_for { finding } else { finding.as_harm() })
    }

    /// Whether the node of a replica has found no file in any of the volumes that the image has given to it.
    fn has_empty_volumes(&self, spec: &ServiceSpec, replica: &Replica<'_>) -> bool {
        let service = spec.name();
        let deployed_id = self.running.get(service).map(|deployed| deployed.id.as_str());
        let Some(id) = deployed_id.or(self.cluster.record.next_service_id(service)) else {
            return false;
        };
        let Some((image, task)) = self.cluster.image_of(service).zip(spec.task.as_ref()) else {
            return false;
        };

        let owner = VolumeOwner::new(service, replica.slot, id);
        let mut paths = image.paths.iter().filter(|path| !task.has_mount_at(path));
        paths.all(|path| self.facts.empty_paths.contains(&owner.volume_at(path)))
    }

    /// Returns a path at which the replicas of a spec go on using volumes of their image, without being bound to them.
    fn unbound_path(&self, spec: &ServiceSpec) -> Option<&String> {
        let task = spec.task.as_ref()?;
        if spec.binds_image_volumes() || !task.instructions().keeps_image_volumes() {
            return None;
        }

        let new_image = self.facts.images.get(spec.name());
        let mut paths = self.cluster.image_of(spec.name())?.paths.iter();
        paths.find(|path| {
            !task.has_mount_at(path) && new_image.is_none_or(|image| image.declares(path))
        })
    }

    /// Returns the replicas of a spec that have data on an available node. The others may start anywhere.
    fn replicas(&self, spec: &ServiceSpec) -> Vec<Replica<'_>> {
        let last_slot = spec.replicas_max().unwrap_or_default();
        let mut replicas = Vec::new();

        for (slot, node_id) in self.cluster.slot_nodes.get(spec.name()).into_iter().flatten() {
            let node = self.cluster.nodes.iter().find(|node| node.id == *node_id);

            if let Some(node) = node.filter(|node| node.gets_tasks_now() && *slot <= last_slot) {
                replicas.push(Replica { slot: *slot, node });
            }
        }
        replicas
    }

    fn obstacles(
        &self,
        spec: &ServiceSpec,
        replica: &Replica<'_>,
        all: &[Replica<'_>],
    ) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        if replica.node.fitness_for(spec) == Fitness::Unsuited {
            obstacles.push(Obstacle::Unsuited);
        }

        let on_node = all.iter().filter(|other| other.node.id == replica.node.id);
        let position = on_node.filter(|other| other.slot <= replica.slot).count();
        if replicas_per_node_max(spec).is_some_and(|limit| position as u64 > limit) {
            obstacles.push(Obstacle::Crowded);
        }

        let mut volumes = shared_volumes(spec);
        volumes.retain(|volume| !self.cluster.remote_volumes.contains(*volume));
        for volume in volumes {
            let node_names = self.possible_nodes(volume, spec, all);

            if node_names.into_iter().any(|name| name != name_of(replica.node)) {
                obstacles.push(Obstacle::SharedVolume(volume.to_owned()));
            }
        }
        obstacles
    }

    /// Returns the names of the nodes on which a volume of a spec is, or may be created. A new one is created by the first
    /// task that mounts it, which can be any of the `replicas`, or belong to another service.
    fn possible_nodes<'n>(
        &'n self,
        volume: &str,
        spec: &ServiceSpec,
        replicas: &[Replica<'n>],
    ) -> BTreeSet<&'n str> {
        if let Some(name) = self.cluster.bound_volumes.get(volume) {
            return BTreeSet::from([name.as_str()]);
        }

        let mut names = BTreeSet::from_iter(replicas.iter().map(|replica| name_of(replica.node)));
        let is_external = self.facts.external_volumes.iter().any(|external| external == volume);
        let mut sharers = self.wanted.to_vec();
        sharers.retain(|other| other.name() != spec.name());
        sharers.retain(|other| shared_volumes(other).contains(&volume));

        for node in &self.cluster.nodes {
            let suits = |sharer: &&ServiceSpec| node.fitness_for(sharer) == Fitness::StartsNow;

            if is_external || (!sharers.is_empty() && sharers.iter().all(suits)) {
                names.insert(name_of(node));
            }
        }
        names
    }
}

/// Returns the names of the volumes that all replicas of a spec mount.
fn shared_volumes(spec: &ServiceSpec) -> Vec<&str> {
    let mounts = spec.task.iter().flat_map(|task| task.binding_mounts());

    mounts.filter(|mount| !mount.is_per_slot()).map(|mount| mount.source.as_str()).collect()
}

/// Returns how many replicas of a spec fit on one node; `None` without a limit.
fn replicas_per_node_max(spec: &ServiceSpec) -> Option<u64> {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    if ports.any(|port| port.publish_mode() == PublishMode::Host && port.published_port != 0) {
        return Some(1);
    }

    let limit = spec.task.as_ref()?.placement.as_ref()?.max_replicas;
    (limit != 0).then_some(limit)
}

/// Returns the name that a [`DataSnapshot`] has for a node: its hostname, or else its ID.
fn name_of(node: &Node) -> &str {
    match &node.description {
        Some(description) if !description.hostname.is_empty() => &description.hostname,
        Some(_) | None => &node.id,
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        compose_project::keep_image_volumes,
        release::Release,
        swarm::ImagePaths,
        wire::{
            ContainerSpec, Mount, NodeDescription, NodeSpec, ReplicatedService, Service,
            node_spec::Availability, service_spec::Mode, task_spec::Runtime,
        },
    };

    use super::*;

    const DB: &str = "shop_db";

    fn node(id: &str) -> Node {
        let description = Some(NodeDescription::of_swarmd(Release::of(env!("CARGO_PKG_VERSION"))));

        Node { id: id.into(), description, spec: Some(NodeSpec::default()), ..Default::default() }
    }

    /// Returns a service with two replicas, which mount these volumes.
    fn database(volumes: &[&str]) -> ServiceSpec {
        let mounts = volumes.iter().map(|name| Mount::of_project_volume("shop", name, "/logs"));
        let container =
            ContainerSpec { image: "db".into(), mounts: mounts.collect(), ..Default::default() };

        let mode = Some(Mode::Replicated(ReplicatedService { replicas: 2 }));
        let mut spec = ServiceSpec { mode, ..Default::default() };
        spec.annotations.get_or_insert_default().name = DB.into();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
        keep_image_volumes(&mut spec);
        spec
    }

    fn database_on_n1() -> ServiceSpec {
        let mut spec = database(&[]);
        let placement = spec.task.get_or_insert_default().placement.get_or_insert_default();
        placement.constraints.push("node.id==n1".into());
        spec
    }

    /// Returns a cluster of `n1` and `n2`, in which the two replicas have their volumes on these nodes.
    fn cluster(first: &str, second: &str) -> DataSnapshot {
        let nodes = vec![node("n1"), node("n2")];
        let mut cluster = DataSnapshot { nodes, ..Default::default() };

        cluster.images.insert(DB.into(), ImagePaths { paths: vec!["/data".into()] });
        cluster
            .slot_nodes
            .insert(DB.into(), [(1, first.to_owned()), (2, second.to_owned())].into());
        cluster
    }

    fn is_refused(wanted: &[&ServiceSpec], cluster: &DataSnapshot) -> bool {
        let findings = find(wanted, &DataFacts::default(), &Running::new(), cluster);

        findings.iter().any(|finding| finding.is_harm)
    }

    #[test]
    fn constraint_may_exclude_only_a_node_that_is_unavailable() {
        let mut cluster = cluster("n1", "n2");
        assert!(!is_refused(&[&database(&[])], &cluster));
        assert!(is_refused(&[&database_on_n1()], &cluster));

        cluster.nodes[1].spec.get_or_insert_default().set_availability(Availability::Drain);
        assert!(!is_refused(&[&database_on_n1()], &cluster));
    }

    #[test]
    fn constraint_needs_no_flag_if_all_displaced_replicas_have_empty_volumes() {
        let mut cluster = cluster("n2", "n2");
        cluster.record.reserved_service_ids.insert(DB.into(), "x7k".into());
        let mut facts = DataFacts::default();

        for (slot, needs_flag) in [(1, true), (2, false)] {
            facts.empty_paths.push(VolumeOwner::new(DB, slot, "x7k").volume_at("/data"));
            let findings = find(&[&database_on_n1()], &facts, &Running::new(), &cluster);

            assert_eq!(findings[0].is_harm, needs_flag);
        }
    }

    #[test]
    fn stopped_service_is_judged_with_its_replicas() {
        let mut wanted = database_on_n1();
        wanted.stop();

        assert!(is_refused(&[&wanted], &cluster("n1", "n2")));
    }

    #[test]
    fn obstacle_of_the_deployed_spec_stops_no_further_deployment() {
        let deployed = Service { spec: Some(database_on_n1()), ..Default::default() };
        let running = Running::from([(DB.to_owned(), deployed)]);

        let findings =
            find(&[&database_on_n1()], &DataFacts::default(), &running, &cluster("n1", "n2"));

        assert!(findings.is_empty(), "{findings:?}");
    }

    #[test]
    fn shared_volume_must_be_on_the_node_of_all_replicas() {
        let wanted = database(&["logs"]);
        let mut together = cluster("n2", "n2");
        assert!(is_refused(&[&wanted], &cluster("n1", "n2")));
        assert!(!is_refused(&[&wanted], &together));

        together.bound_volumes.insert("logs".into(), "n1".into());
        assert!(is_refused(&[&wanted], &together));
    }

    #[test]
    fn other_service_could_create_a_shared_volume_elsewhere() {
        let wanted = database(&["logs"]);
        let mut shipper = wanted.clone();
        shipper.annotations.get_or_insert_default().name = "shop_shipper".into();

        assert!(is_refused(&[&wanted, &shipper], &cluster("n2", "n2")));
    }

    #[test]
    fn limit_for_each_node_displaces_only_replicas_that_share_one() {
        let mut wanted = database(&[]);
        wanted.task.get_or_insert_default().placement.get_or_insert_default().max_replicas = 1;

        let findings = |cluster: &DataSnapshot| {
            find(&[&wanted], &DataFacts::default(), &Running::new(), cluster)
        };

        assert_eq!(findings(&cluster("n1", "n1")).len(), 1);
        assert!(findings(&cluster("n1", "n2")).is_empty());
    }

    #[test]
    fn spreading_needs_no_flag_unless_a_constraint_displaces_a_replica_too() {
        for (mut wanted, needs_flag) in [(database(&[]), false), (database_on_n1(), true)] {
            wanted.task.get_or_insert_default().placement.get_or_insert_default().max_replicas = 1;

            assert_eq!(is_refused(&[&wanted], &cluster("n2", "n2")), needs_flag);
        }
    }
}
