//! How far each node is in a root rotation, from what it reports about its certificate.

use std::collections::BTreeMap;

use prost::bytes::Bytes;
use protocol::{
    pem_file,
    wire::{Node, RootCa, issuance_status::State, node_status},
};
use swarm_client::object::node::{is_down, name};

use crate::text::{
    Page,
    table::{Layout, Table},
};

/// The stages of a node, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RotationStage {
    /// It is down, or has never connected.
    Absent,
    /// It has not connected to this leader, and is not down yet.
    Expected,
    Waiting,
    Renewing,
    /// It has a certificate of the new root, but still trusts the old one.
    Renewed,
    Done,
}

struct NodeProgress {
    name: String,
    stage: RotationStage,
    is_down: bool,
    /// Why the cluster does not sign for it.
    error: String,
    /// Whether managers accept it although its certificate is of an earlier root.
    can_return: bool,
}

/// The root of a cluster and its nodes, by ID.
pub(super) struct RotationProgress {
    pub(super) root: RootCa,
    nodes: BTreeMap<String, NodeProgress>,
}

fn first_der(pem: &[u8]) -> Vec<u8> {
    let certificates = pem_file::certificates(pem).unwrap_or_default();
    certificates.into_iter().next().unwrap_or_default()
}

impl NodeProgress {
    /// `root` is the wanted one, in DER.
    fn of(node: &Node, root: &[u8]) -> Self {
        let info = node.description.as_ref().and_then(|it| it.tls_info.clone()).unwrap_or_default();
        let key = &info.cert_issuer_public_key;
        let is_renewed = !key.is_empty() && root.windows(key.len()).any(|window| window == key);
        let status = node.certificate.as_ref().and_then(|it| it.status.clone()).unwrap_or_default();
        let stage = match status.state() {
            _ if is_renewed && first_der(&info.trust_root) == root => RotationStage::Done,
            _ if is_renewed => RotationStage::Renewed,
            _ if is_down(node) || node.description.is_none() => RotationStage::Absent,
            _ if node
                .status
                .as_ref()
                .is_some_and(|it| it.state() == node_status::State::Unknown) =>
            {
                RotationStage::Expected
            }
            State::Rotate | State::Renew | State::Pending | State::Failed => {
                RotationStage::Renewing
            }
            State::Issued | State::Unknown => RotationStage::Waiting,
        };
        let name = Some(name(node)).filter(|name| !name.is_empty()).unwrap_or(&node.id).to_owned();
        Self {
            name,
            stage,
            is_down: is_down(node),
            error: status.err,
            can_return: !node.outdated_certificates.is_empty(),
        }
    }

    fn text(&self) -> String {
        let stage = match self.stage {
            RotationStage::Absent => "down, with a certificate of an earlier root",
            RotationStage::Expected => "not connected, and not down yet",
            RotationStage::Waiting => "has a certificate of an earlier root",
            RotationStage::Renewing => "renews its certificate",
            RotationStage::Renewed => "has a new certificate",
            RotationStage::Done => "up to date",
        };
        if self.error.is_empty() { stage.to_owned() } else { format!("{stage}: {}", self.error) }
    }
}

impl RotationProgress {
    pub(super) fn new(root: RootCa, nodes: &[Node]) -> Self {
        let mut progress = Self { root, nodes: BTreeMap::new() };
        let wanted = first_der(progress.wanted());
        progress
            .nodes
            .extend(nodes.iter().map(|node| (node.id.clone(), NodeProgress::of(node, &wanted))));
        progress
    }

    /// The root that signs, in PEM.
    pub(super) fn wanted(&self) -> &Bytes {
        self.root.root_rotation.as_ref().map_or(&self.root.ca_cert, |next| &next.ca_cert)
    }

    /// Whether the rotation has ended, and no node that is up has yet to learn of that.
    pub(super) fn is_complete(&self) -> bool {
        let learns = |node: &NodeProgress| node.stage == RotationStage::Renewed && !node.is_down;
        self.root.root_rotation.is_none() && !self.nodes.values().any(learns)
    }

    fn absent(&self) -> impl Iterator<Item = &NodeProgress> {
        self.nodes.values().filter(|node| node.stage == RotationStage::Absent)
    }

    fn summary(&self) -> String {
        let Some(rotation) = &self.root.root_rotation else {
            return "No root rotation is in progress.".to_owned();
        };
        let renewed =
            self.nodes.values().filter(|node| node.stage >= RotationStage::Renewed).count();
        let summary = format!(
            "Root rotation: {renewed} of {} nodes have a new certificate.",
            self.nodes.len()
        );
        match self.absent().count() {
            absent if absent == 0 || rotation.exclude_down => summary,
            absent => format!(
                "{summary} It waits for {absent} down: start them, remove them, or run `swarmctl cluster ca --exclude-down`."
            ),
        }
    }

    pub(super) fn table(&self) -> Page {
        let mut table = Table::new(&["ID", "Name", "Status"]);
        for (id, node) in &self.nodes {
            table.row(&[id, &node.name, &node.text()]);
        }
        let mut page = Page::of_lines([self.summary()]);
        page.paragraph(&table.align(Layout::LIST));
        page
    }

    /// Returns a line for each node that has changed, and the summary if that has.
    pub(super) fn changes_since(&self, before: Option<&Self>) -> Page {
        let is_news = |(id, node): &(&String, &NodeProgress)| {
            node.stage != RotationStage::Waiting
                && before.and_then(|it| it.nodes.get(*id)).is_none_or(|it| it.text() != node.text())
        };
        let lines = self
            .nodes
            .iter()
            .filter(is_news)
            .map(|(_, node)| format!("{}: {}", node.name, node.text()));
        let summary = self.root.root_rotation.as_ref().map(|_| self.summary());
        Page::of_lines(
            lines.chain(summary.filter(|summary| before.is_none_or(|it| it.summary() != *summary))),
        )
    }

    /// Returns what becomes of the nodes that the rotation has excluded.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |node: &NodeProgress| match node.can_return {
            true => {
                format!("node {} is down, and gets its new certificate when it returns", node.name)
            }
            false => format!(
                "node {} is down, and the cluster has no copy of its certificate: it must join again",
                node.name
            ),
        };
        self.absent().map(warning).collect()
    }
}
