//! Tries the writes of a submission on a copy of the store, so that a mistake in one service is
//! found before any other is changed.
//!
//! A *submission* is a revision that is not stored yet. A *step* is what a rollout does to one service.

use std::sync::Arc;

use actors_placement::bindings::admission;
use actors_security::access::logic::projects::check_volume_names;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{RolloutStep, rollout_step::Action},
};
use rand::Rng;
use rollout::planner::is_change;

use super::Submission;
use crate::{
    control::{Error, logic::task_payloads, validate::ValidService},
    stacks::logic::{
        observe,
        rights::AuthorRights,
        service_write::{ServiceWrite, check_networks},
        takeover::release_routes,
    },
};

/// An error about one service.
#[derive(Debug)]
pub struct ServiceRefusal {
    pub name: String,
    /// The position of the service among the specs; `None` for a service that would be removed.
    pub position: Option<usize>,
    pub error: Error,
}

impl Submission {
    /// Tries every write of the rollout on a copy of `view`, so that a mistake in one service is found before any
    /// other is changed. Returns the first refusal: the author lacks a right, a spec is invalid or conflicts with
    /// another, or a service has its data on different nodes.
    ///
    /// `needs_objects` says whether the networks and TLS secrets of the specs must exist already. It is false for the
    /// check that a client requests before it creates these objects.
    pub fn check(
        &self,
        view: &View,
        needs_objects: bool,
        random: &mut impl Rng,
    ) -> Result<(), ServiceRefusal> {
        check_volume_names(view, &self.name, self.plan.planner.specs()).map_err(
            |(spec, error)| ServiceRefusal {
                name: spec.name().to_owned(),
                position: self.plan.planner.position(spec.name()),
                error,
            },
        )?;

        let steps = &self.plan.planned_steps;
        let rights = AuthorRights::new(view, &self.author());
        let mut copy = self.copy_with_ports_released(view, steps);

        for step in steps.iter().filter(|step| is_change(step)) {
            let refusal = |error| ServiceRefusal {
                name: step.name.clone(),
                position: self.plan.planner.position(&step.name),
                error,
            };

            rights.check(&self.plan.planner, step).map_err(refusal)?;
            // HTTP routes that the service takes over would count as a conflict while their present holders have them.
            release_routes(&mut copy, step, &self.plan.planner, &rights, Timestamp::default())
                .map_err(refusal)?;

            // A step that only starts tasks has no write to try.
            let Some(write) = self.validated_write(view, step).map_err(refusal)? else { continue };
            if needs_objects && let ServiceWrite::Put(valid) = &write {
                check_networks(view, valid.spec()).map_err(refusal)?;
                valid.check_certificates(view).map_err(refusal)?;
            }
            write
                .apply(
                    &mut copy,
                    step,
                    Some(&self.plan.chores),
                    &self.revision,
                    Timestamp::default(),
                    random,
                )
                .map_err(refusal)?;
        }
        self.check_data_is_together(view, &copy)
    }

    /// Refuses a changed service that could not start where all its data is. `written` has all changes, because it
    /// matters which services share a volume in the end.
    fn check_data_is_together(&self, view: &View, written: &View) -> Result<(), ServiceRefusal> {
        for step in self.plan.planned_steps.iter().filter(|step| is_change(step)) {
            let Some(wanted) = written.service_named(&step.name) else { continue };
            let deployed = view.service_named(&step.name).map(|service| &**service);

            let verdict =
                admission::check_with_copies(written, deployed, wanted, &self.found_copies);
            verdict.map_err(|reason| ServiceRefusal {
                name: step.name.clone(),
                position: self.plan.planner.position(&step.name),
                error: Error::FailedPrecondition(reason),
            })?;
        }
        Ok(())
    }

    /// Returns a copy of the store in which the ports that move between services are free. A real
    /// rollout waits until the allocator has freed them, so they are no conflict.
    fn copy_with_ports_released(&self, view: &View, steps: &[RolloutStep]) -> Transaction {
        let mut copy = Transaction::begin(view);

        let holder_names = steps.iter().flat_map(|step| &step.takes_ports_from);
        for holder in holder_names.filter_map(|name| view.service_named(name)) {
            // The endpoint has the allocated ports, which would conflict just like the ports in the spec.
            let mut released = Service { endpoint: None, ..Service::clone(holder) };
            if let Some(spec) = self.plan.planner.without_moved_ports(&holder.spec) {
                released.spec = Arc::new(spec);
            }
            copy.update(released).expect("the holder is in the view");
        }
        copy
    }

    /// Returns the write for a step that changes its service, with the new spec validated. `None` for
    /// a step that only starts tasks.
    fn validated_write(
        &self,
        view: &View,
        step: &RolloutStep,
    ) -> Result<Option<ServiceWrite>, Error> {
        let running = observe::service(view, step).map(|service| &*service.spec);
        let Some(spec) = self.plan.planner.change(&step.name, running) else {
            return Ok((step.action() == Action::Remove).then_some(ServiceWrite::Remove));
        };

        let valid = ValidService::try_from(Some(spec))?;
        task_payloads::check(view, &step.service_id, &valid)?;
        Ok(Some(ServiceWrite::Put(valid)))
    }
}
