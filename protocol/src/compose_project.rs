//! What leaders and nodes do differently for the services of a Compose project.

use std::time::Duration;

pub use crate::released::labels::{
    FRESH_START_LABEL, GROUP_LABEL, NEEDS_HEALTHY_LABEL, PRE_START_LABEL, REMOVED_RUN_LABEL,
    RESTARTS_WITH_LABEL, RUNS_SERVER_LABEL, SENT_FILE_LABEL,
};
use crate::{
    container_option::Instruction,
    image::is_host,
    wire::{Annotations, Mount, ServiceSpec, mount::Type},
};

/// How long a container may take to pass its first health check if its service has no progress deadline.
const FIRST_HEALTH_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether the service with these annotations is from `swarmctl up`.
pub fn is_of_project(service: &Annotations) -> bool {
    service.is_of_project()
}

impl Mount {
    /// Whether what a container writes here outlasts it.
    pub fn holds_data(&self) -> bool {
        !self.readonly && self.r#type() != Type::Tmpfs
    }
}

impl ServiceSpec {
    /// Whether a new task can run beside the task that it replaces.
    pub fn has_overlapping_tasks(&self) -> bool {
        self.uses_canaries() || self.has_start_first_order()
    }
}

/// Returns the names of the services whose new tasks give this one new tasks too.
pub fn restarts_with(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.annotations.iter().flat_map(Annotations::restarting_dependencies)
}

/// Returns the alias that Compose gives to the first container of a service, such as `shop-web-1`.
pub fn first_container_alias<'a>(service: &Annotations, aliases: &'a [String]) -> Option<&'a str> {
    let is_first_of_key = |alias: &str, key: &str| {
        let project = alias.strip_suffix(&format!("-{key}-1"));
        project.is_some_and(|project| service.name.starts_with(project))
    };
    let first =
        aliases.iter().find(|alias| aliases.iter().any(|key| is_first_of_key(alias, key)))?;

    is_of_project(service).then_some(first)
}

/// Returns the name of the container in a slot, such as `shop-web-2`.
pub fn slot_alias(service: &Annotations, aliases: &[String], slot: u64) -> Option<String> {
    let stem = first_container_alias(service, aliases)?.strip_suffix('1')?;
    (slot > 0).then(|| format!("{stem}{slot}"))
}

/// Returns how long a container of a service runs on although it has never passed its health check. Compose stops no
/// container for that, so its files rarely have a `start_period` that covers a first start. Other services get no
/// such time.
pub fn first_health_timeout(service: &Annotations) -> Duration {
    if !is_of_project(service) {
        return Duration::ZERO;
    }

    service.progress_deadline().unwrap_or(FIRST_HEALTH_TIMEOUT)
}

/// Copies the progress deadline of a service into its labels, where [`first_health_timeout`] finds it.
pub fn label_progress_deadline(spec: &mut ServiceSpec) {
    let deadline = spec.update.and_then(|update| update.progress_deadline);
    let Some(deadline) = deadline.filter(|deadline| deadline.seconds > 0) else { return };

    spec.annotations.get_or_insert_default().set_progress_deadline(deadline.seconds);
}

/// Lets the tasks of a service hand on the volumes that the image declares, as Compose does. That excludes jobs,
/// processes, and tasks that overlap and would have the volumes open together.
pub fn keep_image_volumes(spec: &mut ServiceSpec) {
    if spec.has_overlapping_tasks() || spec.is_job() {
        return;
    }

    if let Some(container) = spec.container_mut().filter(|container| !is_host(&container.image)) {
        container.add_instruction(Instruction::KeepImageVolumes).expect("it is valid");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_deadline_replaces_the_ten_minutes_for_a_first_health_check() {
        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().mark_as_of_project();
        let timeout = |spec: &ServiceSpec| first_health_timeout(spec.annotations.as_ref().unwrap());
        assert_eq!(timeout(&spec), Duration::from_secs(600));

        let deadline = prost_types::Duration { seconds: 1_800, nanos: 0 };
        spec.update.get_or_insert_default().progress_deadline = Some(deadline);
        label_progress_deadline(&mut spec);

        assert_eq!(timeout(&spec), Duration::from_secs(1_800));
    }
}
