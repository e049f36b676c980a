//! Decides what a deployment does and says about the volumes that images declare. `paths` are always those that the
//! image of a spec declares.

use protocol::{
    compose_project::keep_image_volumes,
    finding::{Finding, FindingCode},
    image::is_host,
    remedy,
    swarm::Sticky,
    wire::{Service, ServiceSpec, Task, TaskSpec, mount::Type, update_config::UpdateOrder},
    writers::Writer,
};
use swarm_client::object::task::{created, image, is_running, is_wanted};

/// A service that the cluster has.
#[derive(Clone)]
pub(super) struct DeployedService {
    pub(super) spec: ServiceSpec,
    /// The newest report from its lowest slot.
    pub(super) report: Option<TaskReport>,
    /// The running task of its lowest slot.
    pub(super) running_task: Option<TaskPlace>,
}

/// Where the container of a task is.
#[derive(Clone, Default)]
pub(super) struct TaskPlace {
    pub(super) task_id: String,
    /// Its name can pass to the next container.
    pub(super) container_id: String,
    pub(super) node_id: String,
}

impl TaskPlace {
    fn of(task: &Task) -> Self {
        let container = task.status.as_ref().and_then(|status| status.container());
        let container_id = container.map(|found| found.container_id.clone()).unwrap_or_default();

        Self { task_id: task.id.clone(), container_id, node_id: task.node_id.clone() }
    }
}

/// What a task has reported about its image.
#[derive(Clone, Default)]
pub(super) struct TaskReport {
    pub(super) image: String,
    pub(super) paths: Vec<String>,
    /// The paths whose volumes are deleted with the container.
    pub(super) anonymous_paths: Vec<String>,
    pub(super) place: TaskPlace,
}

impl DeployedService {
    /// Combines a service with its report. `tasks` may include those of other services.
    pub(super) fn new(service: &Service, tasks: &[Task]) -> Self {
        let mut own = Vec::from_iter(tasks.iter().filter(|task| task.service_id == service.id));
        // `created` puts the newest task first.
        own.sort_by_key(|task| (task.slot, created(task)));

        let running = own.iter().find(|task| is_wanted(task) && is_running(task));
        let running_task = running.map(|task| TaskPlace::of(task));

        let report = own.into_iter().find_map(|task| {
            let declared = task.declared_volumes()?;
            Some(TaskReport {
                paths: declared.paths.clone(),
                anonymous_paths: declared.anonymous_paths.clone(),
                image: image(task.spec.as_ref()).to_owned(),
                place: TaskPlace::of(task),
            })
        });
        Self { spec: service.spec.clone().unwrap_or_default(), report, running_task }
    }

    /// Returns the present task, and the paths of its anonymous volumes. Its image declares `paths`.
    fn anonymous_volumes<'a>(
        &'a self,
        paths: &'a [String],
    ) -> Option<(&'a TaskPlace, Vec<&'a String>)> {
        if self.spec.is_of_project() || keeps_volumes(&self.spec) {
            let report = self.report.as_ref()?;
            return Some((&report.place, report.anonymous_paths.iter().collect()));
        }

        // The slot adopts the anonymous volumes that a task of `stack deploy` reports. Docker and release 0.6 report nothing.
        let running = self.running_task.as_ref()?;
        if self.report.as_ref().is_some_and(|report| report.place.task_id == running.task_id) {
            return None;
        }
        Some((running, unmounted(&self.spec, paths)))
    }

    /// Warns of each anonymous volume of the present task. The engine keeps it for as long as the ended task is listed.
    pub(super) fn lost_with_task(&self, paths: &[String]) -> Vec<Finding> {
        let Some((place, anonymous_paths)) = self.anonymous_volumes(paths) else {
            return Vec::new();
        };
        if !needs_its_data(&self.spec) {
            return Vec::new();
        }

        let TaskPlace { container_id, node_id, .. } = place;
        let name = self.spec.name();
        let describe = |path| {
            let statement =
                format!("the data of {path} is in an anonymous volume, which no new task gets");
            let remedy = format!(
                "save it on node {node_id} with {}, which `swarmctl volume import` reads",
                remedy::docker_save_folder(format!("{container_id:.12}"), path)
            );
            FindingCode::DataAtRisk.of_service(name, statement).with_remedy(remedy)
        };
        anonymous_paths.into_iter().map(describe).collect()
    }
}

/// Whether a service is a single replica, and has no setting that accepts empty volumes or overlapping tasks.
fn needs_its_data(spec: &ServiceSpec) -> bool {
    is_exclusive(spec) && spec.replicas_max().is_some_and(|replicas| replicas <= 1)
}

/// Whether a service has neither `sticky: prefer` nor `allow_overlap`.
fn is_exclusive(spec: &ServiceSpec) -> bool {
    let is_required_by_default = true;
    Writer::of_service(spec).is_some_and(|writer| writer.is_exclusive(is_required_by_default))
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

/// Whether a spec asks for start-first, with which each task has new volumes, although no setting of the service
/// accepts that. A service that is already deployed with such volumes stays so.
pub(super) fn may_become_stop_first(spec: &ServiceSpec, before: Option<&DeployedService>) -> bool {
    let is_container = !is_host(image(spec.task.as_ref()));
    let starts_first = is_container && !keeps_volumes(spec) && !spec.uses_canaries();
    let can_change = before.is_none_or(|before| {
        let had_no_volumes =
            before.report.as_ref().is_some_and(|report| report.anonymous_paths.is_empty());
        keeps_volumes(&before.spec) || had_no_volumes
    });

    starts_first && !spec.is_job() && is_exclusive(spec) && can_change
}

/// Lets each task of a service hand the volumes of the image on to the next one.
pub(super) fn make_stop_first(spec: &mut ServiceSpec) {
    for config in spec.update.iter_mut().chain(&mut spec.rollback) {
        config.set_order(UpdateOrder::StopFirst);
    }
    keep_image_volumes(spec);
}

/// Says why a service does not get the order start-first.
pub(super) fn stop_first_note(spec: &ServiceSpec) -> Finding {
    let statement = "is updated stop-first, to keep the volumes of its image; with `allow_overlap: true` \
         under x-swarm, each new task starts before the old task stops, but with empty volumes";
    FindingCode::StopFirst.of_service(spec.name(), statement)
}

/// Returns findings about the volumes that the image of a service declares at `paths`, with `VOLUME` in its Dockerfile.
/// A path at which the spec mounts something itself gets none.
///
/// Each other path gets a note on what becomes of its data. It also gets a warning if it lies inside another mount: with
/// `./db` mounted at `/var/lib` and a volume at `/var/lib/mysql`, the data goes to that volume and not to `./db`.
pub(super) fn describe(spec: &ServiceSpec, paths: &[String]) -> Vec<Finding> {
    let name = spec.name();

    // A hook is a job that runs at the start or stop of another service. If it uses the volumes of that service, the
    // findings about that service cover them.
    let is_hook_with_shared_volumes =
        spec.compose.as_ref().is_some_and(|compose| compose.hook_volumes.is_some());
    if is_hook_with_shared_volumes {
        return Vec::new();
    }

    let own_paths = unmounted(spec, paths);
    let mounts_volumes =
        spec.task.as_ref().is_some_and(|task| task.binding_mounts().next().is_some());
    let has_other_data = mounts_volumes || own_paths.len() > 1;

    let mut findings = Vec::new();
    for path in own_paths {
        let effect = effect_on_service(spec, has_other_data);
        let statement = format!("{path} is a volume of its image, {effect}");
        findings.push(FindingCode::ImageVolume.of_service(name, statement));

        // A tmpfs around the path needs no warning, because the user expects it to keep no data.
        let outer = spec.task.as_ref().and_then(|task| task.mount_around(path));
        if let Some(outer) = outer.filter(|mount| mount.r#type() != Type::Tmpfs) {
            let statement = format!(
                "{} at {} does not contain {path}, because the image declares that path as a \
                 separate volume",
                outer.source, outer.target
            );
            let remedy = format!(
                "mount {} at {path}, preferably before the service writes data",
                outer.source
            );
            findings.push(FindingCode::DataAtRisk.of_service(name, statement).with_remedy(remedy));
        }
    }
    findings
}

/// Says what a volume of its image means for a service, as the end of a sentence about the volume.
fn effect_on_service(spec: &ServiceSpec, has_other_data: bool) -> &'static str {
    if !keeps_volumes(spec) {
        "and is empty in each new task"
    } else if spec.replicas().is_none() {
        "and each node has its own copy"
    } else if !spec.binds_image_volumes() {
        "and is empty on another node: several replicas are bound only by `sticky: require` under x-swarm"
    } else if sticky(spec) == Sticky::Prefer {
        "and stays behind if its node cannot run the task"
    } else if has_other_data {
        // `sticky: prefer` would apply to all data of the service.
        "and stays on the node of the service, with its other data"
    } else {
        "and binds the service to its node; `sticky: prefer` under x-swarm lets the service start \
         on another node with an empty volume"
    }
}
