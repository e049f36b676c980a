//! Simulated roots. A root is a word. A certificate names its root in its second line, and each further line
//! is a cross-signed certificate: `NEW by OLD`.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use actors::leadership::bootstrap::testing::founding;
use bytes::Bytes;
use protocol::wire::NodeTlsInfo;

use super::Identity;

/// What the machines have on their disks beside their identities. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Roots(Rc<RefCell<RootTable>>);

#[derive(Default)]
struct RootTable {
    /// For the key of each certificate, the roots that it verifies against, its issuer first.
    chains: BTreeMap<String, Vec<Bytes>>,
    /// The root that each machine trusts.
    trusted: BTreeMap<u64, Bytes>,
}

impl Roots {
    /// Records a certificate that a machine has received.
    pub(crate) fn record(&self, identity: &Identity, certificate: &[u8]) {
        let text = String::from_utf8_lossy(certificate);
        let mut lines = text.lines().skip(1);
        let mut chain = Vec::from_iter(lines.next());
        for (new, old) in lines.filter_map(|line| line.split_once(" by ")) {
            assert_eq!(chain.last(), Some(&new), "trust: a chain of certificates has a gap");
            chain.push(old);
        }
        let chain = chain.into_iter().map(|root| Bytes::from(root.to_owned())).collect();
        self.0.borrow_mut().chains.insert(identity.key.clone(), chain);
    }

    /// The roots that a certificate verifies against, its issuer first.
    pub(crate) fn chain(&self, identity: &Identity) -> Vec<Bytes> {
        self.0
            .borrow()
            .chains
            .get(&identity.key)
            .cloned()
            .unwrap_or_else(|| vec![founding().root_pem])
    }

    pub(crate) fn trusted(&self, machine: u64) -> Bytes {
        self.0.borrow().trusted.get(&machine).cloned().unwrap_or_else(|| founding().root_pem)
    }

    /// A machine takes a root only if its own certificate verifies against it.
    pub(crate) fn offer(&self, machine: u64, identity: &Identity, root: &Bytes) {
        if self.chain(identity).contains(root) {
            self.0.borrow_mut().trusted.insert(machine, root.clone());
        }
    }

    /// What the agent of a machine reports.
    pub(crate) fn tls_info(&self, machine: u64, identity: &Identity) -> NodeTlsInfo {
        NodeTlsInfo {
            trust_root: self.trusted(machine),
            cert_issuer_subject: "root".into(),
            cert_issuer_public_key: self.chain(identity).swap_remove(0),
        }
    }
}
