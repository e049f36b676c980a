//! Which secrets and configs a node needs for its tasks. It receives no others.

use std::collections::{BTreeMap, BTreeSet};

use actors_state::store::View;
use protocol::{
    id::{ConfigId, SecretId},
    objects::{Secret, Task, TaskState},
    wire::{
        self, ResourceReference, ResourceType, assignment::Item,
        assignment_change::AssignmentAction,
    },
};

/// The ID of a secret or config.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PayloadId {
    Secret(SecretId),
    Config(ConfigId),
}

/// The number of tasks and volumes that need each secret and config.
#[derive(Debug, Default)]
pub(super) struct PayloadUsers(BTreeMap<PayloadId, usize>);

impl PayloadUsers {
    /// Replaces one version of a task by another. `None` is a task that the node does not have.
    /// Adds the secrets and configs to `changes` that the node needs from now on, or no longer.
    /// Returns the size of the former in bytes.
    pub(super) fn replace(
        &mut self,
        before: Option<&Task>,
        after: Option<&Task>,
        changes: &mut BTreeMap<PayloadId, AssignmentAction>,
        view: &View,
    ) -> usize {
        let before = before.map(needed).unwrap_or_default();
        let after = after.map(needed).unwrap_or_default();
        self.replace_needed(&before, &after, changes, view)
    }

    /// Like `replace`, for any user with the secrets and configs that it needs before and after.
    pub(super) fn replace_needed(
        &mut self,
        before: &BTreeSet<PayloadId>,
        after: &BTreeSet<PayloadId>,
        changes: &mut BTreeMap<PayloadId, AssignmentAction>,
        view: &View,
    ) -> usize {
        let mut bytes = 0;
        for payload in after.difference(before) {
            let users = self.0.entry(payload.clone()).or_default();
            *users += 1;
            if *users == 1 {
                let action = AssignmentAction::Update;
                bytes += item(view, payload, action).map_or(0, |item| item.encoded_len());
                changes.insert(payload.clone(), action);
            }
        }
        for payload in before.difference(after) {
            match self.0.get_mut(payload) {
                Some(1) | None => {
                    self.0.remove(payload);
                    changes.insert(payload.clone(), AssignmentAction::Remove);
                }
                Some(users) => *users -= 1,
            }
        }
        bytes
    }
}

/// The secrets and configs that a task needs. A task that has ended needs none.
fn needed(task: &Task) -> BTreeSet<PayloadId> {
    if task.status.state > TaskState::RUNNING {
        return BTreeSet::new();
    }
    let mut needed: BTreeSet<_> =
        task.spec.resource_references.iter().filter_map(referenced).collect();
    if let Some(container) = task.spec.container() {
        let secrets = container.secrets.iter().map(|secret| secret.secret_id.as_str().into());
        needed.extend(secrets.map(PayloadId::Secret));
        let configs = container.configs.iter().map(|config| config.config_id.as_str().into());
        needed.extend(configs.map(PayloadId::Config));
    }
    needed
}

fn referenced(reference: &ResourceReference) -> Option<PayloadId> {
    let id = reference.resource_id.as_str();
    match reference.resource_type() {
        ResourceType::Secret => Some(PayloadId::Secret(id.into())),
        ResourceType::Config => Some(PayloadId::Config(id.into())),
        ResourceType::Task | ResourceType::Volume => None,
    }
}

fn has_driver(secret: &Secret) -> bool {
    secret.body.spec.as_ref().is_some_and(|spec| spec.driver.is_some())
}

/// Returns a secret or config for the node. A removal contains only its ID. `None` if the object
/// does not exist, or if a driver has its data: no manager of this project can ask a driver.
pub(super) fn item(view: &View, payload: &PayloadId, action: AssignmentAction) -> Option<Item> {
    Some(match (payload, action) {
        (PayloadId::Secret(id), AssignmentAction::Update) => {
            let secret = view.secret(id).filter(|secret| !has_driver(secret))?;
            Item::Secret((&**secret).into())
        }
        (PayloadId::Config(id), AssignmentAction::Update) => {
            Item::Config((&**view.config(id)?).into())
        }
        (PayloadId::Secret(id), AssignmentAction::Remove) => {
            Item::Secret(wire::Secret { id: id.to_string(), ..Default::default() })
        }
        (PayloadId::Config(id), AssignmentAction::Remove) => {
            Item::Config(wire::Config { id: id.to_string(), ..Default::default() })
        }
    })
}
