//! What a deployment means for the tasks that wait because restored managers have lost the switch of a path to another place.

use protocol::swarm::{ProjectData, UsedPlace};
use rollout::plan::data::{LeftData, ServiceMounts};

use super::FoundUses;

impl FoundUses<'_> {
    /// Whether a service will mount a noted place at its path.
    pub(super) fn has_place(
        &self,
        service: &ServiceMounts<'_>,
        place: &UsedPlace,
        before: &ProjectData,
    ) -> bool {
        let spec = self.wanted.iter().find(|spec| spec.name() == service.name);
        let is_on_other_node = spec.is_some_and(|spec| place.is_away_from(spec));

        service.continues(&place.to_use()) && !(is_on_other_node && before.has_lost(place))
    }

    /// Whether a path leaves its data for the place that it has used later.
    pub(in crate::data) fn repeats_lost_switch(
        &self,
        left: &LeftData<'_>,
        services: &[ServiceMounts<'_>],
        before: &ProjectData,
    ) -> bool {
        let Some(service) = services.iter().find(|service| service.name == left.old.service) else {
            return false;
        };
        let is_successor = |place: &UsedPlace| {
            place.service == service.name
                && place.target == left.old.target
                && self.has_place(service, place, before)
        };

        left.stays_unused() && before.lost_places().any(is_successor)
    }

    /// Notes in the new `record` the paths whose tasks need not wait any more: those that get another place, and those
    /// whose newer data this deployment takes or names.
    pub(in crate::data) fn record_decisions(
        &self,
        record: &mut ProjectData,
        services: &[ServiceMounts<'_>],
        before: &ProjectData,
    ) {
        let has_all_answers = self.facts.found.as_ref().is_some_and(|found| found.is_complete);

        for service in services {
            for old in before.uses.iter().filter(|one| one.service == service.name) {
                if !service.continues(old) {
                    record.decide_place(service.name, &old.target);
                }
            }

            for lost in before.lost_places().filter(|place| place.service == service.name) {
                let is_found = self.candidates.iter().any(|place| place.has_target_of(lost))
                    || self.unbound.get(service.name).is_some_and(|volumes| volumes.has(lost));
                let is_judged = is_found || has_all_answers || self.may_leave_data(service.name);

                if is_judged || self.has_place(service, lost, before) {
                    record.decide_place(service.name, &lost.target);
                }
            }
        }
    }
}
