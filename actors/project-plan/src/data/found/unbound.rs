//! The found volumes that an image has given to several replicas, or to a global service. No use records them. Their
//! names contain the ID of the service, so only a service that is created with that ID gets them.

use protocol::{
    finding::FindingCode,
    image_volume::VolumeOwner,
    swarm::{DataFacts, FoundData, ProjectData, SlotNodes, UsedPlace, data_use::Kind},
    wire::ServiceSpec,
};
use rollout::planner::Running;

use super::{describe, is_of_other_origin, is_service_id, keeps_image_volumes};
use crate::data::{DataPlan, unbound::mounts_volume_of};

/// The volumes that a service has last had from its image, under an ID that the managers do not know.
pub(super) struct UnboundVolumes<'f> {
    spec: &'f ServiceSpec,
    found: &'f FoundData,
    noted_id: &'f str,
    /// The notes about the volumes of the first replica.
    places: Vec<&'f UsedPlace>,
    known_id: KnownId,
}

/// The other ID that the managers have for the service.
enum KnownId {
    Absent,
    Reserved(String),
    Deployed,
}

impl<'f> UnboundVolumes<'f> {
    /// Returns `None` if the service is bound to the volumes of its image, or if the managers know their ID.
    pub(super) fn of(
        spec: &'f ServiceSpec,
        facts: &'f DataFacts,
        record: &ProjectData,
        running: &Running,
    ) -> Option<Self> {
        let found = facts.found.as_ref().filter(|_| !keeps_image_volumes(spec))?;
        let name = spec.name();

        let mut places = Vec::from_iter(found.places.iter().filter(|place| {
            place.service == name
                && place.kind() == Kind::ImageVolume
                && !is_of_other_origin(place, facts)
        }));
        let last = places.iter().copied().max_by_key(|place| place.generation)?;
        let noted_id = service_id_in(last).filter(|id| is_service_id(id))?;
        places.retain(|place| service_id_in(place) == Some(noted_id));

        let known_id = match (running.get(name), record.next_service_id(name)) {
            (Some(deployed), _) if deployed.id == noted_id => return None,
            (Some(_), _) => KnownId::Deployed,
            (None, Some(id)) if id == noted_id => return None,
            (None, Some(id)) => KnownId::Reserved(id.to_owned()),
            (None, None) => KnownId::Absent,
        };
        Some(Self { spec, found, noted_id, places, known_id })
    }

    /// Whether a note is about one of these volumes.
    pub(super) fn has(&self, note: &UsedPlace) -> bool {
        self.places.iter().any(|place| place.location == note.location)
    }

    /// Lets a service that will be created return to these volumes as after `down`, each replica on its node.
    pub(super) fn reserve(&self, record: &mut ProjectData) {
        if matches!(self.known_id, KnownId::Deployed) {
            return;
        }
        let name = self.spec.name();

        // The recorded uses would lead back to the other ID.
        record.uses.retain(|one| one.service != name || one.kind() != Kind::ImageVolume);
        record.reserved_service_ids.insert(name.to_owned(), self.noted_id.to_owned());

        let mut nodes = SlotNodes::default();
        for copy in &self.found.volumes {
            if let Some(owner) = VolumeOwner::of_volume(&copy.name)
                && owner.service_id == self.noted_id
                && owner.slot > 0
            {
                nodes.node_ids.insert(owner.slot, copy.node_id.clone());
            }
        }
        record.slot_nodes.insert(name.to_owned(), nodes);
    }

    /// Names the volumes that the service does not get: these, or the ones that the managers know.
    pub(super) fn report(&self, plan: &mut DataPlan, may_leave_data: bool) {
        match &self.known_id {
            KnownId::Absent => {}
            KnownId::Reserved(id) => {
                let statement = format!(
                    "it returns to data that the managers did not know: {}; any volumes with {id} \
                     in their names stay behind",
                    describe(&self.places)
                );
                let finding = FindingCode::DataLeftBehind.of_service(self.spec.name(), statement);
                plan.findings.push(finding);
            }
            KnownId::Deployed => self.report_missed(plan, may_leave_data),
        }
    }

    fn report_missed(&self, plan: &mut DataPlan, may_leave_data: bool) {
        let mut missed = self.places.clone();
        missed.retain(|place| !mounts_volume_of(self.spec, &place.to_use()));
        if missed.is_empty() {
            return;
        }

        let statement = format!(
            "it lacks the volumes of its image that the nodes have, and that the managers do not \
             know, such as {}",
            describe(&missed)
        );
        let finding = FindingCode::DataLeftBehind
            .of_service(self.spec.name(), statement)
            .with_remedy("to use them, run `swarmctl down` without -v, and then `swarmctl up`");

        plan.findings.push(if may_leave_data { finding } else { finding.as_harm() });
        plan.record.left_uses.extend(missed.iter().map(|place| place.to_use()));
    }
}

fn service_id_in(place: &UsedPlace) -> Option<&str> {
    VolumeOwner::of_volume(&place.location).map(|owner| owner.service_id)
}
