//! Decides which restrictions of the files a deployment obeys, refuses or postpones.
//!
//! Docker and our releases up to 0.6 ignore some restrictions. Deploying the same files again must replace no task and must
//! not fail, so such a restriction is *postponed* until its object changes, or for good if it cannot be obeyed. The record of
//! the stack tells it from one that the user has just added: the first deployment that examines an object lists what it
//! postpones, and later ones add nothing.

use std::collections::BTreeMap;

use protocol::{
    finding::FindingCode,
    swarm::{ObjectRestrictions, StackRestrictions},
    wire::{Service, ServiceSpec},
};
use rollout::compare;

use super::{StackPlan, StackSnapshot};
use crate::{Diagnostic, StackService, convert::Restriction};

impl StackSnapshot {
    /// Returns the record for the deployed objects. Without a stored one, they are all from a client that may have ignored
    /// their restrictions.
    pub(super) fn present_restrictions(&self) -> StackRestrictions {
        let Some(mut record) = self.restrictions.clone() else {
            let unexamined = |name: &String| {
                (name.clone(), ObjectRestrictions { is_unexamined: true, ..Default::default() })
            };
            let networks = self.networks.keys().filter(|name| self.uses_network(name));

            return StackRestrictions {
                services: self.services.keys().map(unexamined).collect(),
                networks: networks.map(unexamined).collect(),
            };
        };

        record.services.retain(|name, _| self.services.contains_key(name));
        record.networks.retain(|name, _| self.uses_network(name));
        record
    }

    /// Whether a deployed service of the stack is on a network.
    fn uses_network(&self, name: &str) -> bool {
        let Some(network) = self.networks.get(name) else { return false };

        let specs = self.services.values().flat_map(|service| &service.spec);
        let mut attachments = specs.flat_map(|spec| &spec.task).flat_map(|task| &task.networks);
        attachments.any(|attachment| attachment.target == network.id)
    }
}

/// Whether the files may have had a restriction already when its object was last deployed.
pub(super) fn was_stated(recorded: Option<&ObjectRestrictions>, name: &str) -> bool {
    recorded
        .is_some_and(|entry| entry.is_unexamined || entry.postponed.iter().any(|one| one == name))
}

/// Replaces the entry of an object. An empty one is left out, so that the record of a large stack stays small.
pub(super) fn set_entry(
    entries: &mut BTreeMap<String, ObjectRestrictions>,
    name: &str,
    entry: ObjectRestrictions,
) {
    if entry == ObjectRestrictions::default() {
        entries.remove(name);
    } else {
        entries.insert(name.to_owned(), entry);
    }
}

/// Fails for the first restriction that cannot be obeyed.
pub(super) fn check_obeyed<'r>(
    mut restrictions: impl Iterator<Item = &'r Restriction>,
) -> Result<(), Diagnostic> {
    let refusal = restrictions.find_map(|one| Some(one.place.diagnostic(one.refusal.as_ref()?)));
    refusal.map_or(Ok(()), Err)
}

impl StackPlan {
    /// Lifts the restrictions from the spec of a service if they are postponed. Fails for a new one that cannot be obeyed.
    pub(super) fn settle_restrictions(
        &mut self,
        wanted: &mut StackService,
        running: Option<&Service>,
    ) -> Result<(), Diagnostic> {
        let name = wanted.spec.name().to_owned();
        let mut entry = ObjectRestrictions {
            confirmed_ports: wanted.restrictions.confirmed_ports.iter().copied().collect(),
            ..Default::default()
        };

        let recorded = self.restrictions.services.get(&name);
        let (old, new): (Vec<_>, Vec<_>) = wanted
            .restrictions
            .listed
            .iter()
            .cloned()
            .partition(|one| was_stated(recorded, &one.name));
        check_obeyed(new.iter())?;

        let mut postponed = old;
        let deployed = running.and_then(|service| service.spec.as_ref());
        let may_wait = deployed.filter(|_| new.is_empty() && !postponed.is_empty());
        match may_wait.and_then(|spec| self.spec_while_postponed(wanted, spec)) {
            Some(lifted) => wanted.spec = lifted,
            None => postponed.retain(|one| one.refusal.is_some()),
        }

        for restriction in postponed {
            self.warn_of_postponement(&name, &restriction);
            entry.postponed.push(restriction.name);
        }
        set_entry(&mut self.restrictions.services, &name, entry);
        Ok(())
    }

    /// Returns the spec without its restrictions, if the service is deployed in that form.
    fn spec_while_postponed(
        &self,
        wanted: &StackService,
        deployed: &ServiceSpec,
    ) -> Option<ServiceSpec> {
        let lifted = wanted.restrictions.lifted_from(&wanted.spec);
        let written = compare::updated(deployed, self.references.resolve(&lifted));
        let keeps_tasks = written.is_none_or(|written| {
            compare::has_same_tasks(deployed, &written) && written.endpoint == deployed.endpoint
        });
        keeps_tasks.then_some(lifted)
    }

    fn warn_of_postponement(&mut self, service: &str, restriction: &Restriction) {
        let (outlook, remedy) = match &restriction.refusal {
            Some(refusal) => ("cannot get it", refusal.as_str()),
            None => (
                "gets it with its next change",
                "to apply it now, change the service, such as by an entry under `labels`",
            ),
        };

        let text = format!("{service} was deployed without this restriction, and {outlook}");
        let message = restriction.place.diagnostic(text);
        self.findings
            .push(FindingCode::SettingsPostponed.about(service, message).with_remedy(remedy));
    }
}
