//! Refuses a setting while a manager is too old for it, and refuses a new manager that is too old for a setting in
//! use, or for keeping the images of the cluster.
//!
//! A manager drops the fields of a spec that its release does not know. Each node therefore reports its *features*: the
//! names of what it supports. A *gated* setting needs the feature with the same name.

use actors_state::store::View;
use protocol::{
    cluster_image,
    features::{contains, gated},
    objects::Node,
    settings::{CLUSTER, SERVICE, SERVICE_PARTS, Setting},
    swarm::StoredImage,
    wire::{NodeRole, ServiceSpec},
};

use crate::control::Error;

/// Returns the features that a node has reported, separated by commas. The text is empty before its first report.
pub(super) fn features(node: &Node) -> &str {
    node.description.as_ref().map_or("", |description| description.features())
}

/// Returns a manager, or a node that is being promoted, that lacks a feature.
///
/// A manager without a description does not count, because the first commands for a new cluster
/// can arrive before its manager has reported.
pub fn manager_without<'v>(view: &'v View, feature: &str) -> Option<&'v Node> {
    let manager = i32::from(NodeRole::Manager);

    view.nodes().map(|node| &**node).find(|node| {
        let is_manager = node.role == manager || node.spec.desired_role == manager;
        is_manager && node.description.is_some() && !contains(features(node), feature)
    })
}

/// Refuses to add a setting to a spec while a manager lacks the feature for that setting, and would drop the setting.
/// `table` lists the settings of this kind of spec. A setting that `before` already has is accepted, so that an old
/// manager does not block other changes.
pub(super) fn check_settings<S>(
    view: &View,
    table: &[Setting<S>],
    before: Option<&S>,
    after: &S,
) -> Result<(), Error> {
    for setting in gated(table) {
        let is_set_in = |spec: &S| setting.get(spec).is_some();
        let is_added = is_set_in(after) && !before.is_some_and(is_set_in);

        if is_added && let Some(node) = manager_without(view, setting.name) {
            return Err(Error::FailedPrecondition(format!(
                "manager {} would lose the setting {}: upgrade or demote it first",
                node.id, setting.name
            )));
        }
    }
    Ok(())
}

/// Refuses a new value of a known setting while a manager that could become the leader would not understand it.
pub fn check_understood(view: &View, feature: &str, what: &str) -> Result<(), Error> {
    let Some(node) = manager_without(view, feature) else { return Ok(()) };

    Err(Error::FailedPrecondition(format!(
        "manager {} does not know {what}: upgrade or demote it first",
        node.id
    )))
}

/// Refuses a node with these features as a new manager if it would lose the images of the cluster,
/// or a setting that is in use.
pub fn check_manager(view: &View, id: &str, features: &str) -> Result<(), Error> {
    let can_keep_images = contains(features, cluster_image::FEATURE);
    let cluster_has_images = || view.states::<StoredImage>("").next().is_some();
    if !can_keep_images && cluster_has_images() {
        return Err(Error::FailedPrecondition(format!(
            "node {id} cannot be a manager, because it cannot keep the images of the cluster: \
             upgrade it first"
        )));
    }

    check_keeps_settings(SERVICE, view, id, features)?;
    check_keeps_settings(SERVICE_PARTS, view, id, features)?;
    check_keeps_restrictions(view, id, features)
}

/// Refuses a new manager under which a rollback would bring back a route without its restriction (HTTP-8).
fn check_keeps_restrictions(view: &View, id: &str, features: &str) -> Result<(), Error> {
    if contains(features, protocol::http::OPTIONS_FEATURE) {
        return Ok(());
    }

    for service in view.services() {
        let history = service.history.iter().map(|entry| &entry.spec);
        let mut routes = history.chain(&service.previous_spec).flat_map(|spec| &spec.http);
        if routes.any(|route| route.is_restricted()) {
            return Err(Error::FailedPrecondition(format!(
                "node {id} cannot be a manager, because it would lose allow and auth of an earlier spec of \
                 service {}: upgrade it first",
                service.name()
            )));
        }
    }
    Ok(())
}

/// Refuses a new manager that lacks the feature of a setting which a service or the cluster has.
/// `service_settings` is an argument so that tests can pass the settings of a later release.
fn check_keeps_settings(
    service_settings: &[Setting<ServiceSpec>],
    view: &View,
    id: &str,
    features: &str,
) -> Result<(), Error> {
    let refusal = |lost: String| {
        Error::FailedPrecondition(format!(
            "node {id} cannot be a manager, because it would lose the setting {lost}: \
             upgrade it first"
        ))
    };

    for unknown in gated(service_settings).filter(|setting| !contains(features, setting.name)) {
        if let Some(user) = view.services().find(|service| unknown.get(&service.spec).is_some()) {
            return Err(refusal(format!("{} of service {}", unknown.name, user.name())));
        }
    }

    for unknown in gated(CLUSTER).filter(|setting| !contains(features, setting.name)) {
        if view.default_cluster().is_some_and(|cluster| unknown.get(&cluster.spec).is_some()) {
            return Err(refusal(format!("{} of the cluster", unknown.name)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::{objects::Service, wire};

    use super::*;

    /// A setting of a later release, which every spec with a name has.
    const LATER: &[Setting<ServiceSpec>] =
        &[Setting::new("later", 2, |spec| Some(spec.annotations.clone()?.name), |_, _| Ok(()))];

    /// Returns the spec of the service `web`. Its name gives it the setting in [`LATER`].
    fn spec_with_setting() -> ServiceSpec {
        let annotations = Some(wire::Annotations { name: "web".into(), ..Default::default() });
        ServiceSpec { annotations, ..Default::default() }
    }

    /// Returns a store whose only node, `n`, has reported these features.
    fn store_with_node(role: NodeRole, features: &str) -> Transaction {
        let mut node = wire::Node { id: "n".into(), role: role.into(), ..Default::default() };
        let engine = node.description.get_or_insert_default().engine.get_or_insert_default();
        engine.labels.insert("swarm.features".into(), features.into());

        let mut tx = Transaction::begin(&View::default());
        tx.create(Node::from(node)).unwrap();
        tx
    }

    #[test]
    fn new_setting_needs_its_feature_on_all_managers() {
        let check = |features| {
            let store = store_with_node(NodeRole::Manager, features);
            check_settings(&store, LATER, None, &spec_with_setting())
        };

        let refusal = "manager n would lose the setting later: upgrade or demote it first";
        // The older manager has only an unrelated feature. The upgraded manager also has `later`.
        assert_eq!(check("stacks").unwrap_err().to_string(), refusal);
        assert_eq!(check("stacks,later"), Ok(()));
    }

    #[test]
    fn setting_that_a_spec_already_has_needs_no_feature() {
        // This manager is too old for the setting: it reports no features.
        let store = store_with_node(NodeRole::Manager, "");
        let spec = spec_with_setting();

        assert_eq!(check_settings(&store, LATER, Some(&spec), &spec), Ok(()));
    }

    #[test]
    fn new_setting_needs_no_feature_on_workers() {
        let store = store_with_node(NodeRole::Worker, "");

        assert_eq!(check_settings(&store, LATER, None, &spec_with_setting()), Ok(()));
    }

    #[test]
    fn new_manager_needs_no_feature_that_is_unused() {
        // Node `n` reports no features, and the empty store has no service with the setting.
        assert_eq!(check_keeps_settings(LATER, &View::default(), "n", ""), Ok(()));
    }

    #[test]
    fn new_manager_needs_the_features_that_are_in_use() {
        let spec = Some(spec_with_setting());
        let service = wire::Service { id: "s".into(), spec, ..Default::default() };
        let mut tx = Transaction::begin(&View::default());
        tx.create(Service::from(service)).unwrap();

        assert_eq!(check_keeps_settings(LATER, &tx, "n", "later"), Ok(()));

        let refusal = check_keeps_settings(LATER, &tx, "n", "").unwrap_err().to_string();
        assert!(refusal.starts_with("node n "), "{refusal}");
        assert!(refusal.contains("later of service web"), "{refusal}");
    }
}
