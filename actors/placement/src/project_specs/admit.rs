//! Gives a spec that a client submits its facts. They follow from the stored service and the record, because a client
//! could claim any.

use actors_state::store::View;
use project_plan::facts::lift_mounts;
use protocol::{
    facts::admit_labels,
    objects::Service,
    swarm::ServicePlaces,
    wire::{Mount, ServiceSpec},
};

use super::{RecordedService, earlier_specs, restore};

/// Completes the spec with which a client creates a service, or changes the `stored` one.
pub fn admit(view: &View, stored: Option<&Service>, submitted: &mut ServiceSpec) {
    let labelled = stored.map(|stored| spec_with_labels_of(stored, submitted));
    admit_labels(labelled, submitted);

    if let Some(recorded) = RecordedService::of_spec(view, submitted) {
        match stored.and_then(|stored| restored_spec(stored, submitted)) {
            Some(earlier) => {
                submitted.set_places(recorded.places(earlier));
                restore(view, stored, submitted);
            }
            None => {
                let before = stored.map(|stored| &*stored.spec);
                submitted.set_places(places_after_change(&recorded, before, submitted));
            }
        }
    }

    // The store drops the facts while a manager would lose them. They must not look like a change of the spec.
    if !view.is_upgraded() {
        submitted.forget_facts();
    }
}

/// Gives the job of a one-off run its places, so that moves and backups know which data it uses.
pub fn admit_run(view: &View, source: &Service, job: &mut ServiceSpec) {
    if let Some(recorded) = RecordedService::of(view, source) {
        job.set_places(places_after_change(&recorded, Some(&*source.spec), job));
    }
}

/// Returns the stored spec whose facts decide on the generated labels. That is the present one, unless the client
/// returns to an earlier spec as a whole.
fn spec_with_labels_of<'s>(stored: &'s Service, submitted: &ServiceSpec) -> &'s ServiceSpec {
    let is_submitted = |spec: &&ServiceSpec| {
        spec.annotations == submitted.annotations
            && spec.mode == submitted.mode
            && spec.task == submitted.task
    };

    let mut kept_specs = [&*stored.spec].into_iter().chain(earlier_specs(stored));
    kept_specs.find(is_submitted).unwrap_or(&stored.spec)
}

/// Returns the earlier spec whose pin and mounts a client brings back. `service rollback --to` and the dashboard send it as
/// an ordinary update.
fn restored_spec<'s>(stored: &'s Service, submitted: &ServiceSpec) -> Option<&'s ServiceSpec> {
    let stays_in_place = submitted.constraints() == stored.spec.constraints()
        && mounts(submitted) == mounts(&stored.spec);
    if stays_in_place {
        return None;
    }

    earlier_specs(stored).find(|earlier| earlier.task == submitted.task)
}

/// Keeps the facts of the pin and the mounts that are as `before`. The record says what the others are.
fn places_after_change(
    recorded: &RecordedService,
    before: Option<&ServiceSpec>,
    after: &ServiceSpec,
) -> ServicePlaces {
    let old_places = before.map(|before| recorded.places(before)).unwrap_or_default();
    let old_mounts = before.map(mounts).unwrap_or_default();

    let unchanged = mounts(after).iter().filter(|mount| old_mounts.contains(mount));
    let known = Vec::from_iter(unchanged.filter_map(|mount| old_places.of_mount(mount).cloned()));

    // A user who removes the pin can add it again.
    let home = recorded.record.homes.get(&recorded.name).map(String::as_str);
    let new_pin = home.filter(|home| before.is_none_or(|before| !before.requires_node(home)));
    let pin = old_places.pinned_node().or(new_pin).filter(|node_id| after.requires_node(node_id));

    ServicePlaces {
        pinned_node_id: pin.unwrap_or_default().to_owned(),
        mounts: lift_mounts(after, &known, &recorded.record),
    }
}

fn mounts(spec: &ServiceSpec) -> &[Mount] {
    spec.container().map_or(&[], |container| &container.mounts)
}
