//! CA-6: at every moment of a root rotation, the certificate of each node verifies against the root that each
//! other node trusts, and against that of the cluster. This also holds for machines that are off.

use crate::cluster::Cluster;

/// Compares all machines whose nodes exist.
pub fn check(cluster: &Cluster) {
    let Some(view) = cluster.newest_view() else { return };
    let Some(root) = view.default_cluster().map(|found| &found.root_ca) else { return };
    let shown = cluster
        .machines()
        .filter_map(|machine| Some((machine.borrow().id, machine.borrow().identity()?)));
    let nodes =
        Vec::from_iter(shown.filter(|(_, shown)| view.node(&shown.subject.node_id).is_some()));
    for (id, shown) in &nodes {
        let chain = cluster.roots.chain(shown);
        for (other, _) in &nodes {
            let trusted = cluster.roots.trusted(*other);
            assert!(
                chain.contains(&trusted),
                "trust: m{other} trusts {trusted:?}, and m{id} has {chain:?}"
            );
        }
        assert!(
            chain.contains(&root.ca_cert),
            "trust: the root is {:?}, and m{id} has {chain:?}",
            root.ca_cert
        );
    }
    if root.root_rotation.is_some() {
        cluster.counts.count("check: nodes trust each other during a root rotation");
    }
}
