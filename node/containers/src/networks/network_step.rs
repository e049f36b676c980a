//! Decides what the networks that an engine has mean for one that a container needs.

use bollard::models::{ConfigReference, Ipam, Network, NetworkCreateRequest};
use ipnet::IpNet;

use crate::plan::{NETWORK_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, ROUTER_LABEL};

/// What has to happen before a container can join a network by its name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NetworkStep {
    /// Nothing: the network with this name is the wanted one.
    Join,
    /// No network has the name.
    Create,
    /// One of the networks with these IDs must go: the first one in which no container runs.
    RemoveOne(Vec<String>),
    /// The name is that of a network of a user or of another cluster.
    Refuse,
}

/// Returns the next step of the node with this ID.
pub(crate) fn network_step(
    wanted: &NetworkCreateRequest,
    present: &[Network],
    node_id: &str,
) -> NetworkStep {
    let named = present.iter().filter(|network| network.name.as_ref() == Some(&wanted.name));
    let (same, others): (Vec<_>, Vec<_>) = named.partition(|network| is_same(wanted, network));
    let remove_one = |networks: &[&Network]| {
        let mut ids: Vec<_> = networks.iter().filter_map(|network| network.id.clone()).collect();
        // Daemons that share the engine select the same one.
        ids.sort();
        NetworkStep::RemoveOne(ids)
    };
    let stale = Vec::from_iter(present.iter().filter(|network| is_stale_router(wanted, network)));
    if !stale.is_empty() {
        return remove_one(&stale);
    }
    if others.iter().any(|network| !is_created_by(network, node_id)) {
        return NetworkStep::Refuse;
    }
    match (same.len(), others.len()) {
        (0, 0) => NetworkStep::Create,
        (1, 0) => NetworkStep::Join,
        // Without a label, it may be that of a user.
        (_, 0) if same.iter().any(|network| id_in_cluster(network).is_none()) => {
            NetworkStep::Refuse
        }
        // Engines before version 25 create one for each daemon that asks at the same time.
        (_, 0) => remove_one(&same),
        // The cluster has removed a network and created another one with its name.
        (_, _) => remove_one(&others),
    }
}

/// Whether a network led to a router that is gone, and has the name, the link or addresses of the wanted one.
/// After a reboot, an engine lists such a network but cannot use it.
fn is_stale_router(wanted: &NetworkCreateRequest, network: &Network) -> bool {
    let Some(router) = label(network, ROUTER_LABEL) else { return false };
    let subnets = |ipam: &Option<Ipam>| -> Vec<IpNet> {
        let configs = ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
        configs.filter_map(|config| config.subnet.as_ref()?.parse().ok()).collect()
    };
    let overlaps =
        |one: &IpNet| subnets(&network.ipam).iter().any(|it| it.contains(one) || one.contains(it));
    let parent = wanted.options.as_ref().and_then(|options| options.get("parent"));
    let has_name = network.name.as_ref() == Some(&wanted.name);
    match wanted.labels.as_ref().and_then(|labels| labels.get(ROUTER_LABEL)) {
        Some(wanted_router) if wanted_router == router && is_same(wanted, network) => false,
        Some(_) => {
            has_name
                || parent == network.options.as_ref().and_then(|options| options.get("parent"))
                || subnets(&wanted.ipam).iter().any(overlaps)
        }
        None => has_name,
    }
}

/// Whether the node with this ID has created a network.
pub(crate) fn is_created_by(network: &Network, node_id: &str) -> bool {
    label(network, OWNER_LABEL) == Some(OWNER) && label(network, NODE_LABEL) == Some(node_id)
}

/// Returns the ID that a network has in its cluster, if a daemon has created it.
pub(crate) fn id_in_cluster(network: &Network) -> Option<&str> {
    label(network, NETWORK_LABEL)
}

/// A network that copies the settings of another one has no labels of ours, so these count.
fn is_same(wanted: &NetworkCreateRequest, network: &Network) -> bool {
    let source = |from: &Option<ConfigReference>| from.clone().and_then(|from| from.network);
    match wanted.labels.as_ref().and_then(|labels| labels.get(NETWORK_LABEL)) {
        Some(id) => id_in_cluster(network) == Some(id.as_str()),
        None => {
            network.driver == wanted.driver
                && source(&network.config_from) == source(&wanted.config_from)
        }
    }
}

fn label<'n>(network: &'n Network, name: &str) -> Option<&'n str> {
    network.labels.as_ref()?.get(name).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{NetworkStep::*, *};

    /// The network `near` as the engine lists it after a node has created it.
    fn created(id: &str, node: &str, id_in_cluster: &str) -> Value {
        let labels = json!({ OWNER_LABEL: OWNER, NODE_LABEL: node, NETWORK_LABEL: id_in_cluster });
        json!({ "Id": id, "Name": "near", "Labels": labels })
    }

    fn step(wanted: &Value, present: Value) -> NetworkStep {
        let present: Vec<Network> = from_value(present).unwrap();
        network_step(&from_value(wanted.clone()).unwrap(), &present, "n")
    }

    #[test]
    fn network_is_known_by_its_id_in_the_cluster() {
        let remove = |ids: &[&str]| RemoveOne(ids.iter().map(|id| (*id).to_owned()).collect());
        let wanted = created("", "n", "new");
        for (case, present, expected) in [
            ("another name", json!([{ "Name": "far" }]), Create),
            ("of this node", json!([created("a", "n", "new")]), Join),
            ("of another node", json!([created("a", "m", "new")]), Join),
            ("of a user", json!([{ "Name": "near" }]), Refuse),
            ("of another cluster", json!([created("a", "m", "other")]), Refuse),
            ("also of a user", json!([created("a", "n", "new"), { "Name": "near" }]), Refuse),
            ("outdated", json!([created("a", "n", "old")]), remove(&["a"])),
            (
                "twice",
                json!([created("b", "n", "new"), created("a", "m", "new")]),
                remove(&["a", "b"]),
            ),
        ] {
            assert_eq!(step(&wanted, present), expected, "{case}");
        }
    }

    #[test]
    fn network_of_an_earlier_router_is_removed_if_it_is_in_the_way() {
        let routed = |name: &str, id: &str, router: &str, parent: &str, subnet: &str| {
            let mut network = created("a", "another node", id);
            network["Name"] = json!(name);
            network["Labels"][ROUTER_LABEL] = json!(router);
            network["Options"] = json!({ "parent": parent });
            network["IPAM"] = json!({ "Config": [{ "Subnet": subnet }] });
            network
        };
        let (wanted, removed) =
            (routed("near", "n1", "r1", "sw1", "10.0.1.0/24"), || RemoveOne(vec!["a".into()]));
        for (case, present, expected) in [
            ("the same", wanted.clone(), Join),
            ("after a reboot", routed("near", "n1", "r0", "sw1", "10.0.1.0/24"), removed()),
            ("its name", routed("near", "n0", "r0", "sw0", "10.0.0.0/24"), removed()),
            ("its link", routed("far", "n0", "r0", "sw1", "10.0.0.0/24"), removed()),
            ("its addresses", routed("far", "n0", "r0", "sw0", "10.0.0.0/16"), removed()),
            ("nothing in common", routed("far", "n0", "r0", "sw0", "10.0.0.0/24"), Create),
        ] {
            assert_eq!(step(&wanted, json!([present])), expected, "{case}");
        }
    }

    #[test]
    fn network_without_labels_is_known_by_its_driver_and_the_source_of_its_settings() {
        let copy = |driver: &str, source: &str| json!({ "Name": "near", "Driver": driver, "ConfigFrom": { "Network": source } });
        let wanted = copy("macvlan", "settings");
        assert_eq!(step(&wanted, json!([wanted])), Join);
        assert_eq!(step(&wanted, json!([wanted, wanted])), Refuse);
        assert_eq!(step(&wanted, json!([copy("bridge", "settings")])), Refuse);
        assert_eq!(step(&wanted, json!([copy("macvlan", "")])), Refuse);
    }
}
