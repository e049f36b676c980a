//! Warns operators, with advice, where tasks do not have the data that their spec suggests, where a drain or a lost
//! node would separate tasks from their data, and where an existing volume has other driver options than the spec
//! asks for.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume. A volume can have a *copy* on
//! several nodes; new users go to the *main* copy, which the binding `MAIN` names.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::{
    bindings::{
        MAIN, UsedVolume, VolumeHome, VolumeUser, binding, describe_ambiguity, describe_unfit_copy,
        image_volumes::has_local_volumes, record, remedies::use_command,
    },
    scheduler::remedies_for_node,
    singleton::is_live,
    spec::satisfies_constraints,
};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    reason::StatusReason,
    swarm::LocalVolume,
    template::{Context, expand},
    wire::{Driver, Mount, node_status::State},
};

/// The most warnings about one service.
const WARNINGS_MAX: usize = 10;

/// How many copies of volumes are compared with their definitions. Each costs a call to a node.
const COMPARED_MAX: usize = 4 * WARNINGS_MAX;

/// Returns the tasks of a service that should run and have local volumes, each with its user. To save time, no task is
/// read if the service has no local volumes.
fn tasks_with_users<'v>(
    view: &'v View,
    service: &Service,
) -> impl Iterator<Item = (&'v Arc<Task>, VolumeUser)> {
    let has_volumes =
        service.task_spec().is_some_and(|spec| has_local_volumes(view, &service.id, spec));
    let tasks_to_read = if !has_volumes {
        0
    } else if service.spec.is_job() {
        // All tasks of a job belong to the same user.
        1
    } else {
        usize::MAX
    };

    view.tasks_of_service(&service.id)
        .filter(|task| is_wanted(task))
        .take(tasks_to_read)
        .filter_map(|task| Some((task, VolumeUser::of(view, task)?)))
}

/// Returns the warning for the first task of a service that has started without its data.
pub fn first_left_behind(view: &View, service: &Service) -> Option<String> {
    tasks_with_users(view, service).find_map(|(_, user)| {
        user.volumes.iter().find_map(|volume| {
            let started_on_unfit_copy =
                if user.is_required { None } else { unfit_copy(view, &user, &volume.name) };
            left_behind(view, &user, &volume.name).or(started_on_unfit_copy)
        })
    })
}

/// Returns why the first task of a service that requires its data cannot get it: the copy is unfit, or its node is lost.
pub fn first_awaited(view: &View, service: &Service) -> Option<String> {
    let mut required = tasks_with_users(view, service).filter(|(_, user)| user.is_required);
    required.find_map(|(task, user)| {
        if task.status.err.is(StatusReason::DataAwaited) {
            return Some(task.status.err.to_string());
        }

        user.volumes.iter().find_map(|UsedVolume { name, .. }| {
            let bound = binding(view, name, &user.name).or_else(|| binding(view, name, MAIN))?;
            if is_lost(view, &bound.node_id) {
                let node = view.node_name(&bound.node_id);
                return Some(format!("volume {name} is on {node}, which is down or removed"));
            }
            unfit_copy(view, &user, name)
        })
    })
}

/// Whether a node is down or removed, or has not returned since the restore of a backup.
fn is_lost(view: &View, node_id: &str) -> bool {
    view.node(&node_id.into()).is_none_or(|node| {
        node.status.state() == State::Down || node.status.is_awaited_after_restore()
    })
}

/// Returns a warning if the copy to which a user is bound may not have its data.
fn unfit_copy(view: &View, user: &VolumeUser, volume: &str) -> Option<String> {
    let node_id = binding(view, volume, &user.name)?.node_id;
    describe_unfit_copy(view, user, &VolumeHome { volume: volume.to_owned(), node_id })
}

/// Returns the warnings about a service that follow from the store alone, each once.
pub fn of_service(view: &View, service: &Service) -> Vec<String> {
    let mut seen = BTreeSet::new();

    tasks_with_users(view, service)
        .flat_map(|(task, user)| of_task(view, task, &user))
        .filter(|warning| seen.insert(warning.clone()))
        .take(WARNINGS_MAX)
        .collect()
}

/// Returns the warnings about each volume of a task: it is unclear which copy has the data, the data is on another
/// node, or the node with the data cannot run the task.
fn of_task(view: &View, task: &Task, user: &VolumeUser) -> Vec<String> {
    let mut warnings = Vec::new();
    for volume in &user.volumes {
        let name = &volume.name;
        warnings.extend(describe_ambiguity(view, name, &record(view, name)));

        let Some(bound) = binding(view, name, &user.name) else { continue };
        let data_elsewhere = left_behind(view, user, name)
            .or_else(|| separate_data(view, user, volume, &bound.node_id));
        warnings.extend(data_elsewhere);
        // A task that waits without a node has this text as its status.
        if !task.node_id.is_empty() {
            warnings.extend(unfit_copy(view, user, name));
        }
        warnings.extend(unusable_node(view, task, user, name, &bound.node_id));
    }
    warnings
}

/// Returns a warning if a user has changed its node without its data in a volume.
fn left_behind(view: &View, user: &VolumeUser, volume: &str) -> Option<String> {
    let bound = binding(view, volume, &user.name)?;
    let left: Vec<_> = bound.left_node_ids.iter().map(|id| view.node_name(id)).collect();
    let first = bound.left_node_ids.first()?;
    let here = view.node_name(&bound.node_id);

    let home = VolumeHome { volume: volume.to_owned(), node_id: bound.node_id.clone() };
    let way_back = if view.node(&first.as_str().into()).is_some() {
        format!("return to it with {}", use_command(view, &home, first))
    } else {
        "join that machine again and select its copy".to_owned()
    };

    Some(format!(
        "{} is on {here}, but its data in volume {volume} stayed behind on {}: {way_back}, \
         or accept the new copy with {}",
        user.name,
        left.join(", "),
        use_command(view, &home, &home.node_id)
    ))
}

/// Returns a warning if a user on the node `node_id` should share the main copy of a volume, but
/// that copy is on another node.
fn separate_data(
    view: &View,
    user: &VolumeUser,
    volume: &UsedVolume,
    node_id: &str,
) -> Option<String> {
    let main = binding(view, &volume.name, MAIN)?;
    if !volume.follows_main || main.node_id == node_id {
        return None;
    }

    Some(format!(
        "{} has separate data in volume {} on {}: its other users have theirs on {}",
        user.name,
        volume.name,
        view.node_name(node_id),
        view.node_name(&main.node_id)
    ))
}

/// Returns a warning if the node with the data of a task is down, or excluded by constraints.
fn unusable_node(
    view: &View,
    task: &Task,
    user: &VolumeUser,
    volume: &str,
    node_id: &str,
) -> Option<String> {
    let here = view.node_name(node_id);
    if user.is_required && is_live(task) && is_lost(view, node_id) {
        let home = VolumeHome { volume: volume.to_owned(), node_id: node_id.to_owned() };
        return Some(format!(
            "{} is not replaced, because volume {volume} is on {here}, which is down: {}",
            user.name,
            remedies_for_node(view, user, &home)
        ));
    }

    let node = view.node(&node_id.into())?;
    if satisfies_constraints(user.service.task_spec()?, node) {
        return None;
    }
    let consequence = consequence_of_leaving(view, user, volume, node_id);
    let constraints = user.service.spec.constraints().join(", ");
    Some(format!("the constraints ({constraints}) exclude {here}: {consequence}"))
}

/// Says what a drain of its node means for a task with local volumes. The text names only the first volume, as an
/// example.
pub fn of_drain(view: &View, task: &Task) -> Option<String> {
    let user = VolumeUser::of(view, task)?;
    let volume = user.volumes.first()?;
    Some(consequence_of_leaving(view, &user, &volume.name, task.node_id.as_str()))
}

/// Says what happens if a user must leave the node that has its data: the task starts elsewhere with an empty volume,
/// or waits if it requires the data.
pub(super) fn consequence_of_leaving(
    view: &View,
    user: &VolumeUser,
    volume: &str,
    node_id: &str,
) -> String {
    let name = &user.name;
    let node = view.node_name(node_id);
    if !user.is_required {
        return format!(
            "{name} starts elsewhere without its data, because volume {volume} stays on {node}"
        );
    }

    let home = VolumeHome { volume: volume.to_owned(), node_id: node_id.to_owned() };
    format!(
        "{name} cannot start elsewhere, because volume {volume} is on {node}; {}",
        remedies_for_node(view, user, &home)
    )
}

/// Returns the volumes to check for outdated driver options: a volume that exists keeps its options when the spec
/// changes, and the operator should be warned of that. A service *defines* a volume if its mount names a driver, or
/// did so in the previous spec. Each entry has the options that the spec asks for, and the node of a task. The list
/// is limited, because each entry costs a call to that node.
pub fn defined_volumes(view: &View, service: &Service) -> Vec<LocalVolume> {
    let Some(container) = service.spec.container() else { return Vec::new() };

    let mut defined = Vec::new();
    for mount in container.mounts.iter().filter(|mount| mount.is_named_volume()) {
        let Some(driver) = defined_driver(service, mount) else { continue };

        let mut seen_nodes = BTreeSet::new();
        let one_task_per_node = view
            .tasks_of_service(&service.id)
            .filter(|task| !task.node_id.is_empty() && seen_nodes.insert(&task.node_id));
        for task in one_task_per_node.take(WARNINGS_MAX) {
            defined.extend(expanded_volume(view, task, mount, &driver));
        }
    }

    defined.truncate(COMPARED_MAX);
    defined
}

/// Returns the volume driver that a service defines for a mount. If only the previous spec names a driver, the update
/// has asked for the default driver. Returns `None` if neither spec names a driver: the volume is then defined outside
/// the service, and there is nothing to compare.
fn defined_driver(service: &Service, mount: &Mount) -> Option<Driver> {
    let driver_of = |mount: &Mount| mount.volume_options.as_ref()?.driver_config.clone();
    if let Some(driver) = driver_of(mount) {
        return Some(driver);
    }

    let old_mounts = &service.previous_spec.as_ref()?.container()?.mounts;
    let had_driver =
        old_mounts.iter().any(|old| old.source == mount.source && driver_of(old).is_some());
    had_driver.then(Driver::default)
}

/// Returns the volume that a mount means on the node of a task, with its templates expanded.
/// Returns `None` if the node has not reported, or a template is invalid.
fn expanded_volume(
    view: &View,
    task: &Task,
    mount: &Mount,
    driver: &Driver,
) -> Option<LocalVolume> {
    let description = view.node(&task.node_id)?.description.as_ref()?;
    let context = Context::of_task(&task.into(), description);

    let name = expand(&mount.source, &context).ok()?;
    let mut options = BTreeMap::new();
    for (key, template) in &driver.options {
        options.insert(key.clone(), expand(template, &context).ok()?);
    }

    Some(LocalVolume { name, options, node_id: task.node_id.to_string(), ..Default::default() })
}

/// Returns a warning if an existing volume has other driver options than its definition. The
/// warning names only their keys, because the values can be passwords.
pub fn other_options(view: &View, defined: &LocalVolume, found: &LocalVolume) -> Option<String> {
    let all_keys: BTreeSet<_> = defined.options.keys().chain(found.options.keys()).collect();
    let differing_keys: Vec<_> = all_keys
        .into_iter()
        .filter(|key| defined.options.get(*key) != found.options.get(*key))
        .map(String::as_str)
        .collect();
    if differing_keys.is_empty() {
        return None;
    }

    Some(format!(
        "volume {} exists on {} with other driver options ({}), and tasks still use the old ones: \
         give the volume another name",
        found.name,
        view.node_name(&found.node_id),
        differing_keys.join(", ")
    ))
}
