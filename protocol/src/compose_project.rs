//! What leaders and nodes do differently for the services of a Compose project.

use std::time::Duration;

use crate::{
    container_option::Instruction,
    image::is_host,
    objects::Task,
    swarm::ComposeService,
    wire::{Mount, ServiceSpec, mount::Type},
};

/// How long a container may take to pass its first health check if its service has no progress deadline.
const FIRST_HEALTH_TIMEOUT: Duration = Duration::from_secs(600);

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

/// Returns the alias that Compose gives to the first container of a project's service, such as `shop-web-1`.
pub fn first_container_alias<'a>(service_name: &str, aliases: &'a [String]) -> Option<&'a str> {
    let is_first_of_key = |alias: &str, key: &str| {
        let project = alias.strip_suffix(&format!("-{key}-1"));
        project.is_some_and(|project| service_name.starts_with(project))
    };

    let mut candidates = aliases.iter().map(String::as_str);
    candidates.find(|alias| aliases.iter().any(|key| is_first_of_key(alias, key)))
}

/// Returns the name of the container in the slot of a task, such as `shop-web-2`. Only projects have such names.
pub fn slot_alias(task: &Task, aliases: &[String]) -> Option<String> {
    if task.slot == 0 || !task.is_of_project() {
        return None;
    }

    let stem = first_container_alias(&task.service_annotations.name, aliases)?.strip_suffix('1')?;
    Some(format!("{stem}{}", task.slot))
}

/// Returns how long a container of a service runs on although it has never passed its health check. Compose stops no
/// container for that, so its files rarely have a `start_period` that covers a first start. Other services get no
/// such time.
pub fn first_health_timeout(facts: &ComposeService) -> Duration {
    if !facts.is_of_project() {
        return Duration::ZERO;
    }

    match facts.progress_deadline_seconds {
        0 => FIRST_HEALTH_TIMEOUT,
        seconds => Duration::from_secs(seconds),
    }
}

/// Copies the progress deadline of a service into its facts, where [`first_health_timeout`] finds it.
pub fn record_progress_deadline(spec: &mut ServiceSpec) {
    let Some(deadline) = spec.update.and_then(|update| update.progress_deadline) else { return };
    let seconds = u64::try_from(deadline.seconds).unwrap_or(0);

    spec.edit_facts(|facts| facts.progress_deadline_seconds = seconds);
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
        spec.edit_facts(|facts| facts.project = "shop".into());
        let timeout = |spec: &ServiceSpec| first_health_timeout(&spec.facts());
        assert_eq!(timeout(&spec), Duration::from_secs(600));

        let deadline = prost_types::Duration { seconds: 1_800, nanos: 0 };
        spec.update.get_or_insert_default().progress_deadline = Some(deadline);
        record_progress_deadline(&mut spec);

        assert_eq!(timeout(&spec), Duration::from_secs(1_800));
    }
}
