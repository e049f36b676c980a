//! The secrets and configs of this node.

use std::{cell::RefCell, collections::BTreeMap, fmt, rc::Rc};

use protocol::wire::{
    self, assignment::Item, assignment_change::AssignmentAction, assignments_message::Type,
};

/// The secrets and configs that managers have assigned to this node. Clones share them. They exist
/// only in memory, and a new daemon has none before its first assignment message.
#[derive(Clone, Default)]
pub struct Payloads(Rc<RefCell<AssignedPayloads>>);

#[derive(Default)]
struct AssignedPayloads {
    secrets: BTreeMap<String, wire::Secret>,
    configs: BTreeMap<String, wire::Config>,
    is_complete: bool,
}

impl Payloads {
    /// Applies the secrets and configs of an assignment message. A complete message replaces all.
    pub fn apply(&self, message: &wire::AssignmentsMessage) {
        let mut held = self.0.borrow_mut();
        if message.r#type() == Type::Complete {
            *held = AssignedPayloads { is_complete: true, ..AssignedPayloads::default() };
        }
        for change in &message.changes {
            let action = change.action();
            match change.assignment.as_ref().and_then(|assignment| assignment.item.as_ref()) {
                Some(Item::Secret(secret)) => {
                    change_payload(&mut held.secrets, action, &secret.id, secret);
                }
                Some(Item::Config(config)) => {
                    change_payload(&mut held.configs, action, &config.id, config);
                }
                Some(Item::Task(_) | Item::Volume(_)) | None => {}
            }
        }
    }

    /// Whether a manager has sent all secrets and configs that the tasks of this node need. The
    /// cluster does not have those that are missing then.
    pub fn is_complete(&self) -> bool {
        self.0.borrow().is_complete
    }

    /// Returns a secret for a task. Some secrets have a separate value for each task, with the ID
    /// `<secret ID>.<task ID>`.
    pub fn secret(&self, task: &str, secret: &str) -> Option<wire::Secret> {
        let held = self.0.borrow();
        let of_task = held.secrets.get(&format!("{secret}.{task}"));
        of_task.or_else(|| held.secrets.get(secret)).cloned()
    }

    /// Returns a config.
    pub fn config(&self, config: &str) -> Option<wire::Config> {
        self.0.borrow().configs.get(config).cloned()
    }
}

/// Shows no payload, because the text may end in a log.
impl fmt::Debug for Payloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Payloads").finish_non_exhaustive()
    }
}

fn change_payload<T: Clone>(
    held: &mut BTreeMap<String, T>,
    action: AssignmentAction,
    id: &str,
    payload: &T,
) {
    match action {
        AssignmentAction::Update => drop(held.insert(id.to_owned(), payload.clone())),
        AssignmentAction::Remove => drop(held.remove(id)),
    }
}
