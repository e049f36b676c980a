//! Allocation of nodes: a node gets an address in each overlay network that its tasks use. Docker
//! engines also get one in the ingress network. Nodes that route containers themselves need none.

use std::sync::Arc;

use protocol::{
    id::NetworkId,
    objects::Node,
    wire::{self, NetworkAttachment},
};

use super::{
    error::AllocationError,
    network::{attached_copy, is_local, next_address},
    networks::Networks,
    pools::Reservation,
};
use crate::scheduler::is_engine;

/// The networks in which a node needs an address: ingress first, then those that its tasks use.
///
/// Only Docker engines that are nodes themselves carry the ingress network. It has only 253
/// addresses by default, which services and their tasks need.
pub(crate) fn required_networks(
    node: &Node,
    used: Vec<NetworkId>,
    networks: Networks<'_>,
) -> Vec<NetworkId> {
    if node.description.as_ref().is_some_and(|description| description.can_route()) {
        return Vec::new();
    }
    let ingress = networks.ingress().ok();
    let used = used.into_iter().filter(|id| Some(id) != ingress);
    let is_there =
        |id: &NetworkId| networks.ready(id).is_ok_and(|network| !is_local(&network.body));
    let ingress = ingress.filter(|_| is_engine(node));
    ingress.cloned().into_iter().chain(used).filter(is_there).collect()
}

/// Whether a node whose tasks use the networks `used` has exactly the attachments that it needs.
pub(crate) fn is_allocated(node: &Node, used: Vec<NetworkId>, networks: Networks<'_>) -> bool {
    let needed = required_networks(node, used, networks);
    let places: Vec<_> =
        needed.iter().filter_map(|id| current_attachment(node, id).cloned()).collect();
    places.len() == needed.len() && with_attachments(&node.rest, places) == *node.rest
}

/// The node with exactly the attachments that it needs, `None` if nothing changes; and the errors. A full
/// network does not block the attachments to others.
pub(crate) fn allocated(
    node: &Node,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> (Option<Node>, Vec<AllocationError>) {
    let mut lacks = Vec::new();
    let mut attachments = Vec::new();
    for id in required_networks(node, draft.used_by(&node.id), networks) {
        if let Some(had) = current_attachment(node, &id) {
            attachments.push(had.clone());
            continue;
        }
        let place = networks.ready(&id).and_then(|network| {
            let addresses = vec![next_address(network, draft)?];
            Ok(NetworkAttachment {
                network: Some(attached_copy(network)),
                addresses,
                ..Default::default()
            })
        });
        match place {
            Ok(place) => attachments.push(place),
            Err(lack) => lacks.push(lack),
        }
    }
    let rest = with_attachments(&node.rest, attachments);
    let changed = (rest != *node.rest).then(|| Node { rest: Arc::new(rest), ..node.clone() });
    (changed, lacks)
}

/// The attachment of a node to a network.
fn current_attachment<'n>(node: &'n Node, id: &NetworkId) -> Option<&'n NetworkAttachment> {
    #[expect(deprecated, reason = "older managers gave a node its one address in this field")]
    let old = &node.rest.attachment;
    let mut all = node.rest.attachments.iter().chain(old);
    all.find(|place| {
        let network = place.network.as_ref();
        network.is_some_and(|network| network.id == id.as_str()) && !place.addresses.is_empty()
    })
}

fn with_attachments(rest: &wire::Node, attachments: Vec<NetworkAttachment>) -> wire::Node {
    #[expect(deprecated, reason = "what the old field says has moved to the new one")]
    wire::Node { attachment: None, attachments, ..rest.clone() }
}

/// The networks that a decision on a node depends on.
pub(crate) fn referenced_networks(node: &Node) -> impl Iterator<Item = NetworkId> + '_ {
    let networks = node.rest.attachments.iter().filter_map(|place| place.network.as_ref());
    networks.map(|network| (&*network.id).into())
}
