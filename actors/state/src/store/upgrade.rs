//! Whether all managers run this release. Until they do, the store keeps only what a leader of the previous release would not lose.

use std::sync::Arc;

use protocol::{
    objects::Node,
    release::{NodeProgram, Release, ReleaseAge},
    wire::NodeRole,
};

use super::View;

impl View {
    /// Whether the store may have the forms of this release.
    pub fn is_upgraded(&self) -> bool {
        self.manager_to_upgrade().is_none()
    }

    /// The same as [`Self::is_upgraded`], for a command that needs these forms. The error names the manager in its way.
    pub fn check_upgraded(&self) -> Result<(), String> {
        let Some(manager) = self.manager_to_upgrade() else { return Ok(()) };

        let name = self.node_name(manager.id.as_str());
        let advice = if manager.program() == NodeProgram::Unknown {
            "has not reported its release yet: wait until it is ready, or demote it"
        } else {
            "runs an older swarmd: upgrade it with `swarmctl node upgrade`, or demote it"
        };
        Err(format!("nothing was changed, because manager {name} {advice}"))
    }

    /// Whether the cluster has the *marker*, which says that all members of raft have run this release.
    pub fn has_upgrade_marker(&self) -> bool {
        self.default_cluster().is_some_and(|cluster| {
            let marked = Release::of(&cluster.rest.upgraded_to);
            marked.age_for(Release::own()) == ReleaseAge::Current
        })
    }

    /// The marker overrules the stored managers, because a restored backup lists some that will never return.
    fn manager_to_upgrade(&self) -> Option<&Arc<Node>> {
        if self.has_upgrade_marker() {
            return None;
        }

        let mut managers = self.nodes().filter(|node| is_or_becomes_manager(node));
        managers.find(|manager| manager.program().delays_upgrade())
    }
}

fn is_or_becomes_manager(node: &Node) -> bool {
    [node.role, node.spec.desired_role].contains(&NodeRole::Manager.into())
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::{Cluster, Service},
        swarm::ComposeService,
        wire,
    };

    use super::*;
    use crate::store::{Transaction, testing::add_manager};

    fn store_with_manager(description: Option<wire::NodeDescription>) -> Transaction {
        let role = NodeRole::Manager.into();
        let manager = wire::Node { id: "m".into(), role, description, ..Default::default() };

        let mut tx = Transaction::begin(&View::default());
        tx.create(Node::from(manager)).unwrap();
        tx
    }

    #[test]
    fn refusal_names_a_manager_that_is_older_or_has_not_reported() {
        let older =
            store_with_manager(Some(wire::NodeDescription::of_swarmd(Release::of("0.6.0"))));
        assert!(older.check_upgraded().unwrap_err().contains("manager m runs an older swarmd"));

        let silent = store_with_manager(None);
        assert!(silent.check_upgraded().unwrap_err().contains("manager m has not reported"));
    }

    #[test]
    fn docker_manager_delays_no_upgrade() {
        let engine = Some(wire::EngineDescription::default());
        let docker = wire::NodeDescription { engine, ..Default::default() };

        assert!(store_with_manager(Some(docker)).is_upgraded());
    }

    #[test]
    fn marker_overrules_stored_managers() {
        let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
        let cluster = wire::Cluster {
            id: "c".into(),
            spec: Some(wire::ClusterSpec { annotations, ..Default::default() }),
            upgraded_to: Release::own().to_string(),
            ..Default::default()
        };
        let mut tx = store_with_manager(None);

        tx.create(Cluster::from(cluster)).unwrap();

        assert!(tx.is_upgraded());
    }

    #[test]
    fn typed_facts_are_stored_only_after_the_upgrade() {
        for (release, has_facts) in [("0.6.0", false), ("0.7.0", true)] {
            let facts = ComposeService { is_typed: true, ..Default::default() };
            let spec =
                Some(wire::ServiceSpec { compose: Some(facts.into()), ..Default::default() });
            let previous_spec = spec.clone();
            let service =
                wire::Service { id: "s".into(), spec, previous_spec, ..Default::default() };
            let mut tx = Transaction::begin(&View::default());
            add_manager(&mut tx, "m", release);

            tx.create(Service::from(service)).unwrap();

            let stored = tx.service(&"s".into()).unwrap();
            assert_eq!(stored.spec.compose.is_some(), has_facts);
            assert_eq!(stored.previous_spec.as_ref(), Some(&stored.spec));
        }
    }
}
