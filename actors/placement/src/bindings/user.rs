//! Which volumes a slot or a job uses, and how much it needs them.
//!
//! Such a slot or job is a *user* of the volumes. Several nodes can have a volume of the same name:
//! a user either *follows* the *main copy*, which it shares with other users, or gets separate
//! data.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    image::is_host,
    image_volume::is_generated_name,
    local_volume::{DOCKER, PROCESS, is_name},
    objects::{Service, Task},
    swarm::Sticky,
    template::{Context, expand},
    wire::{Annotations, Mount, TaskSpec, service_spec::Mode},
};

use super::{MAIN, binding, global_runs, image_volumes, record};
use crate::succession::is_required_by_default;

/// The slot that gets the main copy of a volume which the replicas of a service do not share.
pub(super) const FIRST_SLOT: u64 = 1;

/// The slot that is assumed for a job, because the user name of a job contains no slot number.
const JOB_SLOT: u64 = 0;

/// A slot of a replicated service, or a whole job, that has local volumes.
#[derive(Clone, Debug)]
pub struct VolumeUser {
    /// `SERVICE.SLOT`, or the name of the job.
    pub name: String,
    pub service: Arc<Service>,
    pub slot: u64,
    pub volumes: Vec<UsedVolume>,
    /// Whether its tasks wait for the node with the data.
    pub is_required: bool,
}

/// A volume of a user.
#[derive(Clone, Debug)]
pub struct UsedVolume {
    pub name: String,
    /// Whether the spec defines it as a device or a folder of the node. It can be recreated without a loss of data.
    pub is_device: bool,
    /// Whether the user goes to the main copy. Further replicas get separate data.
    pub follows_main: bool,
    /// Whether only the assignment of a task tells its node to mount the volume.
    pub is_in_assignment: bool,
}

impl VolumeUser {
    /// Returns the user that a task belongs to, with the volumes in the task's own spec.
    pub fn of(view: &View, task: &Task) -> Option<Self> {
        let service = view.service(&task.service_id)?;
        Self::new(view, service, &task.spec, &task.service_annotations, task.slot)
    }

    /// Returns the user in a slot, with the volumes that a new task would mount there: those of the service's
    /// current spec.
    pub fn in_slot(view: &View, service: &Arc<Service>, slot: u64) -> Option<Self> {
        Self::new(view, service, service.task_spec()?, service.spec.annotations.as_ref()?, slot)
    }

    /// Returns the user with a name such as `db.2` (a slot) or `backup` (a job), if its service
    /// exists. The slot need not exist, because a service that was scaled down may be scaled up
    /// again.
    pub fn named(view: &View, name: &str) -> Option<Self> {
        let (service_name, slot) = match name.rsplit_once('.') {
            Some((service_name, slot)) => (service_name, slot.parse().ok()?),
            None => (name, JOB_SLOT),
        };
        Self::in_slot(view, view.service_named(service_name)?, slot)
    }

    /// Returns the user in a slot, with the volumes of `spec`; `None` if none of them is local.
    fn new(
        view: &View,
        service: &Arc<Service>,
        spec: &TaskSpec,
        annotations: &Annotations,
        slot: u64,
    ) -> Option<Self> {
        // Global tasks never change their node.
        if matches!(service.spec.mode?, Mode::Global(_) | Mode::GlobalJob(_)) {
            return None;
        }

        let mut volumes = local_volumes(view, service, spec, annotations, slot);
        volumes
            .retain(|volume| global_runs::nodes_with_copy(view, service, &volume.name).is_empty());

        let of_image = image_volumes::bound(view, service, spec, slot);
        let keeps_by_spec = !of_image.is_empty() && spec.instructions().keeps_image_volumes();
        for volume in of_image {
            volumes.push(UsedVolume {
                is_in_assignment: !keeps_by_spec || is_generated_name(&volume.name),
                name: volume.name,
                is_device: false,
                follows_main: true,
            });
        }
        if volumes.is_empty() {
            return None;
        }

        let name = if service.spec.is_job() {
            service.name().to_owned()
        } else {
            format!("{}.{slot}", service.name())
        };

        // `sticky` is read from the service and not from `spec`: a change of the setting replaces
        // no task, so the spec of a task may have an old value.
        let is_required = match service.task_spec()?.sticky() {
            Sticky::Require => true,
            Sticky::Prefer => false,
            // `swarmctl up` sets `require` only for the volumes in the file.
            Sticky::Default if keeps_by_spec => true,
            Sticky::Default if has_implied_sticky(view, service) => {
                let may_grow = service.spec.replicas_max().is_some_and(|replicas| replicas > 1);
                is_required_by_cluster(view, spec, may_grow)
                    && !volumes.iter().any(|volume| is_on_docker(view, volume, &name))
            }
            Sticky::Default => is_required_by_cluster(view, spec, has_several_replicas(service)),
        };
        Some(Self { name, service: service.clone(), slot, volumes, is_required })
    }

    /// Whether the user mounts the volume with this name.
    pub fn mounts(&self, volume: &str) -> bool {
        self.volumes.iter().any(|used| used.name == volume)
    }

    /// Returns the source that a mount of the service has for this user, with its templates expanded.
    pub fn source_of(&self, mount: &Mount) -> Option<String> {
        let annotations = self.service.spec.annotations.as_ref()?;
        expand(&mount.source, &slot_context(&self.service, annotations, self.slot)).ok()
    }

    /// Whether the user is a whole job, and not a slot.
    pub fn is_job(&self) -> bool {
        self.service.spec.is_job()
    }

    /// Returns the executor that runs the tasks of the user, and so has their volumes.
    pub fn executor(&self) -> &'static str {
        let is_process =
            self.service.spec.container().is_some_and(|container| is_host(&container.image));
        if is_process { PROCESS } else { DOCKER }
    }

    /// Returns the placement constraints of the user's service.
    pub fn constraints(&self) -> &[String] {
        self.service.spec.constraints()
    }

    /// Returns the tasks of the user, including those that have ended. A job is one user, whatever slots its
    /// tasks have.
    pub fn tasks<'v>(&self, view: &'v View) -> Vec<&'v Arc<Task>> {
        if self.is_job() {
            view.tasks_of_service(&self.service.id).collect()
        } else {
            view.tasks_in_slot(&self.service.id, self.slot).collect()
        }
    }
}

/// Returns the values for the templates in the names of a slot's volumes.
pub(super) fn slot_context(service: &Service, annotations: &Annotations, slot: u64) -> Context {
    Context {
        service_id: service.id.to_string(),
        service_name: annotations.name.clone(),
        service_labels: annotations.labels.clone(),
        task_slot: slot.to_string(),
        ..Context::default()
    }
}

fn has_several_replicas(service: &Service) -> bool {
    matches!(service.spec.mode, Some(Mode::Replicated(mode)) if mode.replicas > 1)
}

/// Returns the volumes that keep the data of a slot on its node, with their templates expanded.
fn local_volumes(
    view: &View,
    service: &Service,
    spec: &TaskSpec,
    annotations: &Annotations,
    slot: u64,
) -> Vec<UsedVolume> {
    // Most specs have no such mount, and need no context.
    if spec.binding_mounts().next().is_none() {
        return Vec::new();
    }

    let context = slot_context(service, annotations, slot);
    // Each replica but the first gets separate data under the same volume name, unless the spec
    // tells the replicas to share their volumes.
    let gets_separate_data = has_several_replicas(service)
        && slot != FIRST_SLOT
        && spec.instructions().volume_sharing_stack().is_none();

    let mut volumes = Vec::new();
    for mount in spec.binding_mounts() {
        // An invalid template or name needs no binding, nor does a remote volume, such as one on
        // NFS.
        let Ok(name) = expand(&mount.source, &context) else { continue };
        if is_name(&name) && !record(view, &name).is_remote {
            // A volume such as `db-{{.Task.Slot}}` belongs to one slot, whose copy is the main
            // copy.
            let follows_main = !gets_separate_data || mount.is_per_slot();
            let is_device = mount.is_device_volume();
            volumes.push(UsedVolume { name, is_device, follows_main, is_in_assignment: false });
        }
    }
    volumes
}

/// Whether the default of the cluster makes the tasks of a service wait for the node with their
/// data. It does not apply to several replicas that all mount the same volume names, because no
/// such replica has a volume of its own.
fn is_required_by_cluster(view: &View, spec: &TaskSpec, has_several_replicas: bool) -> bool {
    let has_own_data =
        !has_several_replicas || spec.binding_mounts().any(|mount| mount.is_per_slot());

    has_own_data && is_required_by_default(view)
}

/// Whether no operator has set `sticky`, neither for a service nor for the cluster. Docker's workers then behave as
/// under SwarmKit, because they can neither list nor move their volumes.
pub(super) fn has_implied_sticky(view: &View, service: &Service) -> bool {
    let is_set_for_cluster =
        view.default_cluster().is_some_and(|cluster| cluster.spec.require_volumes.is_some());

    !is_set_for_cluster && service.task_spec().is_some_and(|spec| spec.sticky() == Sticky::Default)
}

/// Whether a node runs Docker or SwarmKit in place of `swarmd`.
pub(super) fn is_docker_node(view: &View, node_id: &str) -> bool {
    let description = view.node(&node_id.into()).and_then(|node| node.description.as_ref());
    description.is_some_and(|description| description.is_engine())
}

/// Whether the data that a user has in a volume is on one of Docker's workers.
fn is_on_docker(view: &View, volume: &UsedVolume, user: &str) -> bool {
    let home = binding(view, &volume.name, user).or_else(|| binding(view, &volume.name, MAIN));
    home.is_some_and(|home| is_docker_node(view, &home.node_id))
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::wire::{self, mount::Type, task_spec::Runtime};

    use super::*;

    /// Returns a store with the service `db`. Its two replicas mount `all`, and one volume each.
    fn store_with_database() -> Transaction {
        let mount = |source: &str| Mount {
            r#type: Type::Volume.into(),
            source: source.into(),
            ..Default::default()
        };
        let mounts = vec![mount("all"), mount("{{.Service.Name}}-{{.Task.Slot}}")];
        let runtime = Runtime::Container(wire::ContainerSpec { mounts, ..Default::default() });
        let spec = wire::ServiceSpec {
            annotations: Some(Annotations { name: "db".into(), ..Default::default() }),
            task: Some(TaskSpec { runtime: Some(runtime), ..Default::default() }),
            mode: Some(Mode::Replicated(wire::ReplicatedService { replicas: 2 })),
            ..Default::default()
        };
        let service = wire::Service { id: "s".into(), spec: Some(spec), ..Default::default() };

        let mut tx = Transaction::begin(&View::default());
        tx.create(Service::from(service)).unwrap();
        tx
    }

    #[test]
    fn name_of_a_user_leads_to_the_volumes_of_its_slot() {
        let user = VolumeUser::named(&store_with_database(), "db.2").unwrap();

        let names = Vec::from_iter(user.volumes.iter().map(|volume| &volume.name));
        // The service mounts `all` and `{{.Service.Name}}-{{.Task.Slot}}`.
        assert_eq!(names, ["all", "db-2"]);
    }

    #[test]
    fn second_replica_follows_the_main_copy_only_of_its_own_volume() {
        let user = VolumeUser::named(&store_with_database(), "db.2").unwrap();

        // Both replicas mount `all`, whose main copy goes to slot 1. Only slot 2 mounts `db-2`.
        let [common, per_slot] = &user.volumes[..] else { panic!("{:?}", user.volumes) };
        assert!(!common.follows_main);
        assert!(per_slot.follows_main);
    }

    #[test]
    fn invalid_slot_or_unknown_service_names_no_user() {
        let store = store_with_database();
        // A valid name is `SERVICE.SLOT`, and `db` is the only service.
        for name in ["", ".", "db.x", "db.-1", "web.1"] {
            assert!(VolumeUser::named(&store, name).is_none(), "{name}");
        }
    }
}
