//! Removes the secrets and configs that a stack no longer needs.

use std::collections::{BTreeMap, BTreeSet};

use actors_state::store::{CHANGES_PER_TRANSACTION, Transaction, View};
use protocol::{
    defaults::SHARED_NAME_LABEL,
    swarm::{ListUnusedResponse, Stack},
    wire::Annotations,
};
use rollout::NAMESPACE_LABEL;

use super::{read, rights::AuthorRights};
use crate::control::logic::{config, secret};

/// The last change of the transaction is the stack. The next rollout removes the rest.
const REMOVALS_MAX: usize = CHANGES_PER_TRANSACTION - 1;

/// The objects to remove.
pub(crate) struct PayloadSweep {
    unused: ListUnusedResponse,
    /// Whether the user has asked for it, and so is told what is gone.
    is_requested: bool,
}

impl PayloadSweep {
    /// Finds the old versions of sent files.
    pub(super) fn of_sent_files(view: &View, stack: &Stack) -> Self {
        let secrets = unused_sent_files(view, &stack.name);
        Self { unused: ListUnusedResponse { secrets, ..Default::default() }, is_requested: false }
    }

    /// Finds what a completed rollout removes. With `--prune-secrets`, that is all that its author may remove.
    pub(super) fn after_success(view: &View, stack: &Stack) -> Self {
        if !stack.chores.as_ref().is_some_and(|chores| chores.prunes_payloads) {
            return Self::of_sent_files(view, stack);
        }

        let rights =
            AuthorRights::new(view, &stack.revisions[0].author.clone().unwrap_or_default());
        let mut unused = read::unused(view, &stack.name).unwrap_or_default();
        unused.secrets.retain(|id, _| rights.may_remove_payload(id));
        unused.configs.retain(|id, _| rights.may_remove_payload(id));

        Self { unused, is_requested: true }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unused == ListUnusedResponse::default()
    }

    /// Removes the objects, except those that a service has got meanwhile.
    pub(super) fn apply(self, tx: &mut Transaction, stack: &mut Stack) {
        let mut removed = ListUnusedResponse::default();

        for (id, name) in self.unused.secrets {
            if tx.len() < REMOVALS_MAX && secret::remove(tx, &id).is_ok() {
                removed.secrets.insert(id, name);
            }
        }
        for (id, name) in self.unused.configs {
            if tx.len() < REMOVALS_MAX && config::remove(tx, &id).is_ok() {
                removed.configs.insert(id, name);
            }
        }

        if self.is_requested {
            stack.pruned = Some(removed);
        }
    }
}

/// Returns the secrets that have carried files of a project, and that nothing needs any more. The secrets
/// that compose files declare belong to the user, who may have no other copy, so only `--prune-secrets` removes those.
fn unused_sent_files(view: &View, stack: &str) -> BTreeMap<String, String> {
    let annotated = view
        .secrets()
        .filter_map(|secret| Some((&secret.id, secret.body.spec.as_ref()?.annotations.as_ref()?)));
    let is_own =
        |secret: &Annotations| secret.labels.get(NAMESPACE_LABEL).is_some_and(|own| own == stack);
    let own = Vec::from_iter(annotated.filter(|(_, secret)| is_own(secret)));

    // The versions from release 0.3 lack the label, and are known by the name that they share with later ones.
    let labelled = own.iter().filter(|(_, secret)| secret.is_sent_file());
    let sent_names = BTreeSet::from_iter(labelled.map(|(_, secret)| shared_name(secret)));
    if sent_names.is_empty() {
        return BTreeMap::new();
    }

    let mut unused = read::unused(view, stack).unwrap_or_default().secrets;
    let sent = own.iter().filter(|(_, secret)| sent_names.contains(shared_name(secret)));
    sent.filter_map(|(id, _)| unused.remove_entry(id.as_str())).collect()
}

fn shared_name(secret: &Annotations) -> &str {
    secret.labels.get(SHARED_NAME_LABEL).unwrap_or(&secret.name)
}
