//! Keeps Docker's managers apart from what they would lose as the leader: our settings, and the images of the cluster.
//! Whichever comes second is refused. A new manager whose `swarmd` is too old is refused too.

pub use actors_placement::docker::docker_manager;
use actors_state::store::View;
use protocol::{
    release::{NodeProgram, Release, ReleaseAge},
    settings::{CLUSTER, SERVICE, Setting, refused_beside_docker},
    swarm::StoredImage,
};

use crate::control::Error;

/// Fails if Docker is a manager. `fault` says what Docker would get wrong, such as `cannot keep images`.
pub fn check_no_docker_manager(view: &View, fault: &str) -> Result<(), Error> {
    let Some(manager) = docker_manager(view) else { return Ok(()) };

    Err(Error::FailedPrecondition(format!(
        "manager {} runs Docker, which {fault}: demote it first",
        manager.id
    )))
}

/// Refuses to add a setting to a spec while Docker is a manager. `table` lists the settings of this kind of spec.
/// A setting that `before` already has is accepted, so that such a manager does not block other changes.
pub(super) fn check_settings<S>(
    view: &View,
    table: &[Setting<S>],
    before: Option<&S>,
    after: &S,
) -> Result<(), Error> {
    let is_added = |setting: &&Setting<S>| {
        setting.get(after).is_some() && before.is_none_or(|before| setting.get(before).is_none())
    };

    match refused_beside_docker(table).find(is_added) {
        Some(added) => {
            check_no_docker_manager(view, &format!("would lose the setting {}", added.name))
        }
        None => Ok(()),
    }
}

/// Refuses a node as a new manager if its `swarmd` is too old, or if it may lose something that the cluster uses.
pub fn check_manager(view: &View, id: &str, program: NodeProgram) -> Result<(), Error> {
    let reason = match program {
        NodeProgram::Swarmd(ReleaseAge::Current) => None,
        // Once the cluster is upgraded, a leader of the previous release would not see the records of projects.
        NodeProgram::Swarmd(ReleaseAge::Previous) if !view.is_upgraded() => None,
        NodeProgram::Swarmd(ReleaseAge::Previous | ReleaseAge::Retired) => {
            Some(format!("its swarmd is too old: upgrade it to {} first", Release::own()))
        }
        NodeProgram::Docker => lost_by_docker(view)
            .map(|lost| format!("it runs Docker, which would lose {lost}: run swarmd there")),
        NodeProgram::Unknown => lost_by_docker(view).map(|lost| {
            format!("it has not reported yet, and Docker would lose {lost}: wait until it is ready")
        }),
    };

    let Some(reason) = reason else { return Ok(()) };
    Err(Error::FailedPrecondition(format!("node {id} cannot be a manager, because {reason}")))
}

/// Names something that the cluster uses, and that Docker would lose as a manager.
fn lost_by_docker(view: &View) -> Option<String> {
    if view.states::<StoredImage>("").next().is_some() {
        return Some("the images of the cluster".to_owned());
    }

    for setting in refused_beside_docker(SERVICE) {
        if let Some(user) = view.services().find(|service| setting.get(&service.spec).is_some()) {
            return Some(format!("the setting {} of service {}", setting.name, user.name()));
        }
    }

    let cluster = view.default_cluster()?;
    let setting =
        refused_beside_docker(CLUSTER).find(|setting| setting.get(&cluster.spec).is_some())?;
    Some(format!("the setting {} of the cluster", setting.name))
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::{
        objects::{Node, Service},
        wire::{self, NodeDescription, NodeRole, ServiceSpec},
    };

    use super::*;

    /// Returns the spec of the service `web` with one setting.
    fn spec_with(name: &str, value: &str) -> ServiceSpec {
        let annotations = Some(wire::Annotations { name: "web".into(), ..Default::default() });
        let task = Some(wire::TaskSpec::default());
        let mut spec = ServiceSpec { annotations, task, ..Default::default() };

        let setting = SERVICE.iter().find(|setting| setting.name == name).unwrap();
        setting.set(&mut spec, value).unwrap();
        spec
    }

    fn singleton() -> ServiceSpec {
        spec_with("singleton", "true")
    }

    fn docker() -> NodeDescription {
        NodeDescription { engine: Some(Default::default()), ..Default::default() }
    }

    /// Returns a store whose only node is `n`.
    fn store_with_node(role: NodeRole, description: NodeDescription) -> Transaction {
        let description = Some(description);
        let node =
            wire::Node { id: "n".into(), role: role.into(), description, ..Default::default() };

        let mut tx = Transaction::begin(&View::default());
        tx.create(Node::from(node)).unwrap();
        tx
    }

    fn store_with_singleton() -> Transaction {
        let spec = Some(singleton());
        let service = wire::Service { id: "s".into(), spec, ..Default::default() };

        let mut tx = Transaction::begin(&View::default());
        tx.create(Service::from(service)).unwrap();
        tx
    }

    #[test]
    fn new_setting_is_refused_beside_a_docker_manager() {
        let store = store_with_node(NodeRole::Manager, docker());

        assert_eq!(
            check_settings(&store, SERVICE, None, &singleton()).unwrap_err().to_string(),
            "manager n runs Docker, which would lose the setting singleton: demote it first"
        );
    }

    #[test]
    fn tolerated_setting_is_accepted_beside_a_docker_manager() {
        let store = store_with_node(NodeRole::Manager, docker());

        assert_eq!(check_settings(&store, SERVICE, None, &spec_with("strategy", "spread")), Ok(()));
    }

    #[test]
    fn setting_that_a_spec_already_has_is_accepted_beside_a_docker_manager() {
        let store = store_with_node(NodeRole::Manager, docker());

        assert_eq!(check_settings(&store, SERVICE, Some(&singleton()), &singleton()), Ok(()));
    }

    #[test]
    fn docker_worker_blocks_no_setting() {
        let store = store_with_node(NodeRole::Worker, docker());

        assert_eq!(check_settings(&store, SERVICE, None, &singleton()), Ok(()));
    }

    #[test]
    fn stored_manager_of_any_release_blocks_no_setting() {
        for release in [Release::of("0.2.0"), Release::own()] {
            let store = store_with_node(NodeRole::Manager, NodeDescription::of_swarmd(release));

            assert_eq!(check_settings(&store, SERVICE, None, &singleton()), Ok(()));
        }
    }

    #[test]
    fn docker_can_be_a_manager_while_no_setting_is_in_use() {
        assert_eq!(check_manager(&View::default(), "n", NodeProgram::Docker), Ok(()));
    }

    #[test]
    fn only_swarmd_can_be_a_manager_while_a_setting_is_in_use() {
        let store = store_with_singleton();
        assert_eq!(check_manager(&store, "n", NodeProgram::Swarmd(ReleaseAge::Current)), Ok(()));

        for program in [NodeProgram::Docker, NodeProgram::Unknown] {
            let refusal = check_manager(&store, "n", program).unwrap_err().to_string();
            assert!(refusal.starts_with("node n "), "{refusal}");
            assert!(refusal.contains("singleton of service web"), "{refusal}");
        }
    }

    #[test]
    fn previous_release_can_become_a_manager_only_until_the_cluster_is_upgraded() {
        let check_beside = |release| {
            let store = store_with_node(NodeRole::Manager, NodeDescription::of_swarmd(release));
            check_manager(&store, "new", NodeProgram::Swarmd(ReleaseAge::Previous))
        };

        assert_eq!(check_beside(Release::of("0.6.0")), Ok(()));

        let refusal = check_beside(Release::own()).unwrap_err().to_string();
        assert!(refusal.contains("too old: upgrade it"), "{refusal}");
    }

    #[test]
    fn retired_node_cannot_be_a_manager() {
        let refusal = check_manager(&View::default(), "n", NodeProgram::RETIRED).unwrap_err();

        assert!(refusal.to_string().contains("too old: upgrade it"), "{refusal}");
    }
}
