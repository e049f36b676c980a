//! Compares the spec from a file with that of a running service. Docker's engines write the same
//! settings in several ways, and a manager replaces tasks for any difference. So the spec to write
//! keeps the running form of equal parts, and the values that a file does not state.

use logins::registry_of;
use protocol::{
    image::ImageReference,
    release::ClientProgram,
    settings,
    wire::{ContainerSpec, Mount, ServiceSpec, TaskSpec},
};

/// The label with the image of a service as the file names it.
pub const IMAGE_LABEL: &str = protocol::cluster_image::NAME_LABEL;

/// Returns the image of a service as its compose file has named it, before a digest was added.
pub fn named_image(spec: &ServiceSpec) -> Option<&String> {
    spec.annotations.as_ref()?.labels.get(IMAGE_LABEL)
}

/// Returns the spec to write so that a running service has the `wanted` settings, or `None` if it has them already. An
/// endpoint or a task spec that differs only in form is kept as it runs, so that no task is replaced needlessly.
pub fn updated(running: &ServiceSpec, mut wanted: ServiceSpec) -> Option<ServiceSpec> {
    inherit(running, &mut wanted);
    postpone_new_folders(running, &mut wanted);
    postpone_compose_labels(running, &mut wanted);
    postpone_hook_settings(running, &mut wanted);
    postpone_default_restart(running, &mut wanted);
    if *running == wanted {
        return None;
    }

    let before = canonical(running);
    let after = canonical(&wanted);
    if before == after {
        return None;
    }

    if before.endpoint == after.endpoint {
        wanted.endpoint.clone_from(&running.endpoint);
    }

    let new_credentials = after.container().and_then(|container| container.pull_options.clone());
    if task_without_credentials(before) == task_without_credentials(after) {
        wanted.task.clone_from(&running.task);
        if let Some(container) = wanted.container_mut() {
            container.pull_options = new_credentials;
        }
    }
    Some(wanted)
}

/// Copies into `wanted` the values of a running service that a compose file does not state, so that they do not count
/// as differences: autoscaled replicas, the counter of forced updates, registry credentials, and the digest to which
/// the image was resolved.
fn inherit(running: &ServiceSpec, wanted: &mut ServiceSpec) {
    if let Some(replicas) = running.replicas() {
        wanted.autoscale_to(replicas);
    }

    let names_same_image = named_image(running) == named_image(wanted);
    let Some(old_task) = &running.task else { return };
    let Some(new_task) = &mut wanted.task else { return };
    let Some(old) = old_task.container() else { return };
    let Some(new) = new_task.container_mut() else { return };

    if new.pull_options.is_none() && registry_of(&old.image) == registry_of(&new.image) {
        new.pull_options.clone_from(&old.pull_options);
    }
    if names_same_image && is_pinned_form(&old.image, &new.image) {
        new.image.clone_from(&old.image);
        inherit_platforms(old_task, new_task);
    }
    // A higher counter asks for new tasks. A lower one is that of a file or of an earlier revision.
    new_task.force_update = new_task.force_update.max(old_task.force_update);
}

/// Leaves out Compose's labels if they are the only change of tasks that release 0.3 has deployed. They arrive with the
/// next change.
fn postpone_compose_labels(running: &ServiceSpec, wanted: &mut ServiceSpec) {
    let Some(old) = running.container() else { return };
    let gains_labels = wanted.container().is_some_and(ContainerSpec::is_labelled_as_compose);
    if old.is_labelled_as_compose() || !gains_labels {
        return;
    }

    let mut unlabelled = wanted.clone();
    if let Some(container) = unlabelled.container_mut() {
        container.remove_compose_labels_except(&old.labels);
    }
    if has_same_tasks(running, &unlabelled) {
        *wanted = unlabelled;
    }
}

/// Leaves out the permission to create the sources of a project's bind mounts if it is the only change of the tasks. Those of
/// release 0.6 lack it for mounts in the long form. It arrives with the next change.
fn postpone_new_folders(running: &ServiceSpec, wanted: &mut ServiceSpec) {
    let Some(old) = running.container().filter(|_| wanted.is_of_project()) else { return };
    let may_create =
        |mount: &Mount| mount.bind_options.is_some_and(|options| options.createmountpoint);
    // Options without any setting come from `create_host_path: false`, whose removal is a change.
    let was_silent = |old: &Mount| !may_create(old) && old.bind_options != Some(Default::default());
    let lacked_permission =
        |mount: &Mount| old.mounts.iter().any(|old| old.target == mount.target && was_silent(old));

    let mut mounts = wanted.container().into_iter().flat_map(|container| &container.mounts);
    if !mounts.any(|mount| may_create(mount) && lacked_permission(mount)) {
        return;
    }

    let mut without_permission = wanted.clone();
    for mount in without_permission.container_mut().into_iter().flat_map(|new| &mut new.mounts) {
        if lacked_permission(mount)
            && let Some(options) = &mut mount.bind_options
        {
            options.createmountpoint = false;
        }
    }
    postpone_compose_labels(running, &mut without_permission);
    if has_same_tasks(running, &without_permission) {
        *wanted = without_permission;
    }
}

/// Leaves a change of the settings of a hook, such as its shared volumes, to its next run. Every update of a job runs it.
fn postpone_hook_settings(running: &ServiceSpec, wanted: &mut ServiceSpec) {
    if wanted.hook_owner().is_some() && has_same_tasks(running, wanted) {
        wanted.compose.get_or_insert_default().copy_settings_from(&running.facts());
        unset_empty(&mut wanted.compose);
    }
}

/// Leaves out that the files set no `restart` if a service was deployed without that fact. Its present version counts as
/// having stayed up, so the fact matters only for the next one.
fn postpone_default_restart(running: &ServiceSpec, wanted: &mut ServiceSpec) {
    let has_default = |spec: &ServiceSpec| {
        spec.compose.as_ref().is_some_and(|compose| compose.has_default_restart)
    };

    if has_default(wanted) && !has_default(running) && has_same_tasks(running, wanted) {
        wanted.compose.get_or_insert_default().has_default_restart = false;
        unset_empty(&mut wanted.compose);
    }
}

/// Whether two specs describe the same tasks. A change of registry credentials alone replaces no running task.
pub fn has_same_tasks(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    task_without_credentials(canonical(one)) == task_without_credentials(canonical(other))
}

fn task_without_credentials(mut spec: ServiceSpec) -> Option<TaskSpec> {
    if let Some(container) = spec.container_mut() {
        container.pull_options = None;
    }
    spec.task
}

/// Whether `running` is the image `wanted` pinned to a digest, as `nginx:1@sha256:HEX` is for `nginx:1` and for itself.
fn is_pinned_form(running: &str, wanted: &str) -> bool {
    let ImageReference { without_digest, digest, .. } = ImageReference::of(running);
    digest.is_some() && [without_digest, running].contains(&wanted)
}

/// Copies the platforms of a pinned image, which Docker stores together with its digest.
fn inherit_platforms(running: &TaskSpec, wanted: &mut TaskSpec) {
    if let Some(old) = &running.placement
        && let Some(new) = &mut wanted.placement
        && new.platforms.is_empty()
    {
        new.platforms.clone_from(&old.platforms);
    }
}

/// Unsets a message that has no content, so that it compares equal to an absent message.
fn unset_empty<M: Default + PartialEq>(message: &mut Option<M>) {
    message.take_if(|message| *message == M::default());
}

/// Returns one form for all specs that mean the same, for comparisons. Clients differ in the order of lists, and in
/// whether an unused message is empty or absent; either form will do, as long as all specs get the same.
pub fn canonical(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    // Release 0.6 and Docker store the facts only as labels. The places merely describe the pin and the mounts.
    spec.forget_facts();
    // Docker stores a setting only as its label, so labels are turned into settings here.
    // An invalid label is still compared as a label.
    settings::resolve(None, &mut spec, ClientProgram::Other).ok();

    for config in spec.update.iter_mut().chain(&mut spec.rollback) {
        unset_empty(&mut config.delay);
    }
    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    ports.sort_by_key(|port| {
        (port.target_port, port.published_port, port.protocol, port.publish_mode)
    });

    if let Some(container) = spec.container_mut() {
        canonicalize_container(container);
    }
    let task = spec.task.get_or_insert_default();
    task.networks.sort_by(|one, other| one.target.cmp(&other.target));
    task.placement.get_or_insert_default();
    let resources = task.resources.get_or_insert_default();
    unset_empty(&mut resources.limits);
    unset_empty(&mut resources.reservations);
    spec
}

/// Gives equivalent container specs one form: sorts their lists, and removes the difference between empty and absent
/// messages.
fn canonicalize_container(container: &mut ContainerSpec) {
    container.env.sort();
    container.ulimits.sort_by(|one, other| one.name.cmp(&other.name));
    container.secrets.sort_by_cached_key(|secret| format!("{secret:?}"));
    container.configs.sort_by_cached_key(|config| format!("{config:?}"));
    container.mounts.sort_by(|one, other| one.target.cmp(&other.target));
    for mount in &mut container.mounts {
        // Docker engines do not pass `consistency` on to managers, so it is reset to its default, 0.
        mount.consistency = 0;
        unset_empty(&mut mount.bind_options);
        unset_empty(&mut mount.tmpfs_options);
        unset_empty(&mut mount.volume_options);
    }
    if let Some(check) = &mut container.healthcheck {
        let times = [
            &mut check.interval,
            &mut check.timeout,
            &mut check.start_period,
            &mut check.start_interval,
        ];
        times.into_iter().for_each(unset_empty);
    }
    unset_empty(&mut container.dns_config);
    unset_empty(&mut container.pull_options);
    container.privileges.get_or_insert_default();
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::{HookVolumes, ServicePlaces},
        wire::{mount::BindOptions, task_spec::Runtime},
    };

    use super::*;

    #[test]
    fn stored_service_is_tried_once_only_with_its_next_version() {
        let stored = ServiceSpec { task: Some(TaskSpec::default()), ..Default::default() };
        let mut wanted = stored.clone();
        wanted.compose.get_or_insert_default().has_default_restart = true;
        assert_eq!(updated(&stored, wanted.clone()), None);

        wanted.task.get_or_insert_default().log_driver = Some(Default::default());
        assert_eq!(updated(&stored, wanted.clone()).unwrap().compose, wanted.compose);
    }

    #[test]
    fn permission_to_create_a_folder_alone_replaces_no_task() {
        let spec = |may_create: Option<bool>, image: &str| {
            let bind_options = may_create
                .map(|createmountpoint| BindOptions { createmountpoint, ..Default::default() });
            let mounts = vec![Mount { bind_options, ..Default::default() }];
            let container = ContainerSpec { image: image.into(), mounts, ..Default::default() };
            let task =
                TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };

            let mut spec = ServiceSpec { task: Some(task), ..Default::default() };
            spec.edit_facts(|facts| facts.project = "shop".into());
            spec
        };

        let same_image = spec(Some(true), "app:1");
        let new_image = spec(Some(true), "app:2");
        assert_eq!(updated(&spec(None, "app:1"), same_image.clone()), None);
        assert_eq!(updated(&spec(None, "app:1"), new_image.clone()), Some(new_image));
        assert_eq!(updated(&spec(Some(false), "app:1"), same_image.clone()), Some(same_image));
    }

    #[test]
    fn recorded_facts_and_places_are_no_difference() {
        let mut recorded = ServiceSpec::default();
        recorded.edit_facts(|facts| {
            facts.project = "shop".into();
            facts.places = Some(ServicePlaces::default());
        });
        let labelled = ServiceSpec { compose: None, ..recorded.clone() };

        assert_eq!(updated(&labelled, recorded.clone()), None);
        assert_eq!(updated(&recorded, labelled), None);
    }

    #[test]
    fn changed_setting_does_not_run_a_hook() {
        let mut deployed = ServiceSpec { task: Some(TaskSpec::default()), ..Default::default() };
        deployed.edit_facts(|facts| facts.hook_owner = "db".into());

        let mut wanted = deployed.clone();
        wanted.edit_facts(|facts| facts.stops_for_backup = true);

        assert_eq!(updated(&deployed, wanted), None);
    }

    #[test]
    fn other_facts_of_a_hook_are_not_postponed() {
        let mut deployed = ServiceSpec { task: Some(TaskSpec::default()), ..Default::default() };
        deployed.edit_facts(|facts| facts.hook_owner = "db".into());

        let mut wanted = deployed.clone();
        wanted.permit_fresh_start_on(&["/srv/db"], 1);

        assert!(updated(&deployed, wanted).unwrap().fresh_start().is_some());
    }

    #[test]
    fn hook_gets_the_volumes_of_its_service_only_with_its_next_run() {
        let mut deployed = ServiceSpec { task: Some(TaskSpec::default()), ..Default::default() };
        deployed.edit_facts(|facts| facts.hook_owner = "db".into());

        let mut wanted = deployed.clone();
        wanted.compose.get_or_insert_default().hook_volumes = Some(HookVolumes::default());
        assert_eq!(updated(&deployed, wanted.clone()), None);

        wanted.task.get_or_insert_default().force_update = 1;
        assert_eq!(updated(&deployed, wanted.clone()).unwrap().compose, wanted.compose);
    }
}
