//! Decides what a deployment does and says about the volumes that images declare. `paths` are always those that the
//! image of a spec declares.

use std::{collections::BTreeSet, path::Path};

use compose::NAMESPACE_LABEL;
use protocol::{
    image::is_host,
    image_volume::VolumeOwner,
    swarm::{LocalVolume, Sticky},
    wire::{Service, ServiceSpec, Task, TaskSpec, mount::Type, update_config::UpdateOrder},
    writers::Writer,
};
use swarm_client::object::task::{created, image};

use crate::stack::objects::listed;

/// A line for the user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remark {
    Note(String),
    Warning(String),
}

/// A service that the cluster has.
#[derive(Clone)]
pub(super) struct DeployedService {
    pub(super) id: String,
    pub(super) spec: ServiceSpec,
    /// The newest report from its lowest slot.
    pub(super) report: Option<TaskReport>,
}

/// What a task has reported about its image.
#[derive(Clone, Default)]
pub(super) struct TaskReport {
    pub(super) image: String,
    pub(super) paths: Vec<String>,
    pub(super) slot: u64,
    pub(super) node_id: String,
}

impl DeployedService {
    /// Combines a service with its report. `tasks` may include those of other services.
    pub(super) fn new(service: &Service, tasks: &[Task]) -> Self {
        let mut own = Vec::from_iter(tasks.iter().filter(|task| task.service_id == service.id));
        // `created` puts the newest task first.
        own.sort_by_key(|task| (task.slot, created(task)));

        let report = own.into_iter().find_map(|task| {
            Some(TaskReport {
                paths: task.declared_volumes()?.paths.clone(),
                image: image(task.spec.as_ref()).to_owned(),
                slot: task.slot,
                node_id: task.node_id.clone(),
            })
        });
        Self { id: service.id.clone(), spec: service.spec.clone().unwrap_or_default(), report }
    }

    /// Whether a copy is a volume of this service's image.
    pub(super) fn owns(&self, copy: &LocalVolume) -> bool {
        VolumeOwner::of_volume(&copy.name).is_some_and(|owner| owner.service_id == self.id)
    }

    /// Whether any of these copies is a volume of this service's image.
    pub(super) fn owns_any(&self, copies: &[LocalVolume]) -> bool {
        copies.iter().any(|copy| self.owns(copy))
    }

    /// Returns the path and the name of each volume of the image to which the service is bound.
    fn bound_volumes(&self) -> Vec<(&String, String)> {
        let Some(report) = &self.report else { return Vec::new() };
        if !would_be_bound(&self.spec) {
            return Vec::new();
        }

        let owner = VolumeOwner::new(self.spec.name(), report.slot, &self.id);
        let paths = unmounted(&self.spec, &report.paths);
        paths.into_iter().map(|path| (path, owner.volume_at(path))).collect()
    }

    /// Warns of each bound volume that the service loses with a new spec.
    pub(super) fn dropped_by(&self, spec: &ServiceSpec, paths: &[String]) -> Vec<Remark> {
        let name = spec.name();
        let kept_paths = if keeps_volumes(spec) { unmounted(spec, paths) } else { Vec::new() };

        let mut warnings = Vec::new();
        for (path, volume) in self.bound_volumes() {
            if !kept_paths.iter().any(|kept| Path::new(kept) == Path::new(path)) {
                warnings.push(Remark::Warning(format!(
                    "{name}: the data of {path} stays behind in volume {volume}: no data is copied"
                )));
            }
        }
        warnings
    }

    /// Warns of each bound volume that a later service with the same name does not get.
    pub(super) fn left_by_removal(&self) -> Vec<String> {
        let name = self.spec.name();
        let describe = |(path, volume)| {
            format!(
                "{name}: the data of {path} stays in volume {volume}, but the next `up` starts \
                 without it, because only the image declares that volume"
            )
        };

        self.bound_volumes().into_iter().map(describe).collect()
    }
}

fn keeps_volumes(spec: &ServiceSpec) -> bool {
    spec.task.as_ref().is_some_and(|task| task.instructions().keeps_image_volumes())
}

fn sticky(spec: &ServiceSpec) -> Sticky {
    spec.task.as_ref().map(TaskSpec::sticky).unwrap_or_default()
}

/// Whether a service is bound to the volumes of its image, should that declare any.
pub(super) fn would_be_bound(spec: &ServiceSpec) -> bool {
    keeps_volumes(spec) && spec.binds_image_volumes()
}

/// Returns the paths that get a volume of the image, because the spec mounts nothing there.
pub(super) fn unmounted<'p>(spec: &ServiceSpec, paths: &'p [String]) -> Vec<&'p String> {
    let Some(task) = &spec.task else { return Vec::new() };
    paths.iter().filter(|path| !task.has_mount_at(path)).collect()
}

/// Whether a spec asks for start-first, with which each task has new volumes, although the service is a single replica
/// that must keep its data. A service that is already deployed in this way stays so.
pub(super) fn may_become_stop_first(spec: &ServiceSpec, before: Option<&DeployedService>) -> bool {
    let is_container = !is_host(image(spec.task.as_ref()));
    let starts_first = is_container && !keeps_volumes(spec) && !spec.uses_canaries();
    let is_exclusive = Writer::of_service(spec).is_some_and(|writer| writer.is_exclusive(true));
    let needs_data = is_exclusive && spec.replicas_max().is_some_and(|replicas| replicas <= 1);

    starts_first && needs_data && before.is_none_or(|before| keeps_volumes(&before.spec))
}

/// Lets each task of a service hand the volumes of the image on to the next one.
pub(super) fn make_stop_first(spec: &mut ServiceSpec) -> Remark {
    for config in spec.update.iter_mut().chain(&mut spec.rollback) {
        config.set_order(UpdateOrder::StopFirst);
    }
    compose::keep_image_volumes(spec);

    Remark::Note(format!(
        "{}: is updated stop-first, to keep the volumes of its image; with `allow_overlap: true` \
         under x-swarm, each task starts first, and empty",
        spec.name()
    ))
}

/// Says for each volume of the image whether it binds the service, and whether it hides a part of another mount.
pub(super) fn describe(spec: &ServiceSpec, paths: &[String]) -> Vec<Remark> {
    let name = spec.name();

    let mut remarks = Vec::new();
    for path in unmounted(spec, paths) {
        let effect = effect_on_service(spec);
        remarks.push(Remark::Note(format!("{name}: {path} is a volume of its image, {effect}")));

        let outer = spec.task.as_ref().and_then(|task| task.mount_around(path));
        if let Some(outer) = outer.filter(|mount| mount.r#type() != Type::Tmpfs) {
            remarks.push(Remark::Warning(format!(
                "{name}: {} at {} does not contain {path}, which its image declares as a separate \
                 volume: a backup needs both",
                outer.source, outer.target
            )));
        }
    }
    remarks
}

/// Says what a volume of its image means for a service, as the end of a sentence about the volume.
fn effect_on_service(spec: &ServiceSpec) -> &'static str {
    if !keeps_volumes(spec) {
        "and is empty in each new task"
    } else if spec.replicas().is_none() {
        "and each node has its own"
    } else if !spec.binds_image_volumes() {
        "and is empty on another node: several replicas are bound only by `sticky: require` under x-swarm"
    } else if sticky(spec) == Sticky::Prefer {
        "and stays behind if its node cannot run the task"
    } else {
        "and binds the service to its node; `sticky: prefer` under x-swarm lets it start elsewhere, empty"
    }
}

/// Returns the copies that hold a path for any service in the stack of a spec. A copy that a move has left behind is
/// outdated, and so is left out.
pub(super) fn copies_at(
    copies: &[LocalVolume],
    spec: &ServiceSpec,
    path: &str,
) -> Vec<LocalVolume> {
    let prefix = format!("{}_", spec.label(NAMESPACE_LABEL).unwrap_or_default());
    let holds_path = |copy: &&LocalVolume| {
        VolumeOwner::of_volume(&copy.name).is_some_and(|owner| {
            owner.service.starts_with(&prefix) && owner.volume_at(path) == copy.name
        })
    };

    copies.iter().filter(holds_path).filter(|copy| copy.binding != "left behind").cloned().collect()
}

/// Whether tasks use a copy that belongs to one of these services.
pub(super) fn is_used_by_any(copy: &LocalVolume, services: &BTreeSet<String>) -> bool {
    let owner = VolumeOwner::of_volume(&copy.name);
    let is_used = !copy.task_ids.is_empty() || !copy.users.is_empty();

    is_used && owner.is_some_and(|owner| services.contains(owner.service))
}

/// Warns that a path of a new service lacks the data of these earlier copies, and says how to get it.
pub(super) fn earlier_data(
    spec: &ServiceSpec,
    path: &str,
    earlier: &[LocalVolume],
    created: Option<&DeployedService>,
) -> Vec<Remark> {
    let name = spec.name();
    let source = match earlier {
        [] => return Vec::new(),
        [only] => format!("{} --node {}", only.name, only.node_id),
        _ => "VOLUME --node NODE".to_owned(),
    };

    let mut remarks = vec![Remark::Warning(format!(
        "{name}: {path} starts empty, and the data of an earlier service stays behind in volume \
         {}: only a volume in the compose file passes to a new service",
        listed(earlier.iter().map(|copy| copy.name.as_str()).collect())
    ))];

    if let Some(DeployedService { id, report: Some(report), .. }) = created {
        remarks.push(Remark::Note(format!(
            "Hint: {name} gets the earlier data of {path} with `swarmctl volume export {source} \
             --stop | swarmctl volume import {} --node {} --replace`",
            VolumeOwner::new(name, report.slot, id).volume_at(path),
            report.node_id
        )));
    }
    remarks
}
