//! The parts of a spec that several flags change.

use protocol::wire::{ContainerSpec, ServiceSpec, TaskSpec, task_spec::Runtime};
use swarm_client::Error;

pub(super) fn task(spec: &mut ServiceSpec) -> &mut TaskSpec {
    spec.task.get_or_insert_default()
}

pub(super) fn container(spec: &mut ServiceSpec) -> Result<&mut ContainerSpec, Error> {
    let new = || Runtime::Container(ContainerSpec::default());
    match task(spec).runtime.get_or_insert_with(new) {
        Runtime::Container(container) => Ok(container),
        Runtime::Attachment(_) | Runtime::Generic(_) => {
            Err(Error::usage("the tasks of this service are no containers"))
        }
    }
}

/// Changes an optional part. A missing part that stays empty stays missing, because an empty one
/// would count as a change and replace the tasks.
pub(super) fn change_part<M: Default + PartialEq, T>(
    part: &mut Option<M>,
    change: impl FnOnce(&mut M) -> Result<T, Error>,
) -> Result<T, Error> {
    let was_missing = part.is_none();
    let outcome = change(part.get_or_insert_default())?;
    if was_missing && part.as_ref() == Some(&M::default()) {
        *part = None;
    }
    Ok(outcome)
}
