//! Finds the services that would go on writing to data which a deployment gives to another service, as
//! after a rename. Services to which the same files give the same data share it on purpose.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    cluster_image,
    finding::{Finding, FindingCode},
    image::ImageReference,
    wire::{ServiceSpec, Task},
    writers::{Writer, WrittenData},
};

use crate::NAMESPACE_LABEL;

/// The most findings about other services that write to the same data.
const FINDINGS_MAX: usize = 10;

/// The slot that stands for all replicas. If two services have volumes in common, their first slots do.
const FIRST_SLOT: u64 = 1;

/// What a deployed service is to the service that begins to write to its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriterRelation {
    /// It belongs to the same stack, and is no longer in the files.
    Orphan,
    /// It is the same service in a stack with another name, or in an inactive profile.
    SameService,
    /// It gives the data up in the same deployment, but may do so after the new service has started.
    LateHandover,
    /// It is any other service, which may well share the data on purpose.
    Unrelated,
}

/// Two services that would write to the same data.
#[derive(Debug)]
#[non_exhaustive]
pub struct SecondWriter<'s> {
    /// The service of the files.
    pub new: &'s ServiceSpec,
    /// The service that writes to the data so far.
    pub old: &'s ServiceSpec,
    /// The data that both write to.
    pub data: WrittenData,
    /// What `old` is to `new`.
    pub relation: WriterRelation,
}

/// A deployment, or the change of one service, as far as it decides who writes to which data.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WriterChange<'s> {
    /// The specs that are written, by their names.
    pub wanted: BTreeMap<&'s str, &'s ServiceSpec>,
    /// The services of the cluster, without those that the deployment removes.
    pub deployed: Vec<&'s ServiceSpec>,
    /// The services of the files that no active profile selects.
    pub inactive: BTreeSet<&'s str>,
    /// The services whose write waits for a dependency.
    pub delayed: BTreeSet<&'s str>,
    /// Whether the cluster makes `sticky: require` the default.
    pub is_required_by_default: bool,
}

impl<'s> WriterChange<'s> {
    /// Returns where a wanted service begins to write beside a service that the files do not give that data.
    pub fn second_writers(&self) -> Vec<SecondWriter<'s>> {
        let present: Vec<_> = self
            .deployed
            .iter()
            .map(|&spec| (spec, continuously_written(spec)))
            .filter(|(_, written)| !written.is_empty())
            .collect();

        let mut found = Vec::new();
        for &new in self.wanted.values() {
            for data in self.taken_over_by(new) {
                for &(old, _) in present.iter().filter(|(_, written)| data.overlaps_any(written)) {
                    if let Some(relation) = self.relation(old, new, &data) {
                        found.push(SecondWriter { new, old, data: data.clone(), relation });
                    }
                }
            }
        }
        found
    }

    /// Returns the data that a service writes to before the change.
    fn written_before(&self, name: &str) -> BTreeSet<WrittenData> {
        let deployed = self.deployed.iter().copied().find(|spec| spec.name() == name);
        deployed.map(continuously_written).unwrap_or_default()
    }

    /// Returns the data that is new to a service, unless the service accepts other writers.
    fn taken_over_by(&self, new: &ServiceSpec) -> BTreeSet<WrittenData> {
        let is_exclusive = Writer::of_service(new)
            .is_some_and(|writer| writer.is_exclusive(self.is_required_by_default));

        // `start` checks nothing, so a service that is deployed as stopped counts already.
        let mut started = new.clone();
        started.start();
        let mut written = continuously_written(&started);
        if !is_exclusive || written.is_empty() {
            return BTreeSet::new();
        }

        let before = self.written_before(new.name());
        written.retain(|data| !data.overlaps_any(&before));
        written
    }

    /// Returns what a present writer of `data` is to a new one; `None` if there is nothing to report.
    fn relation(
        &self,
        old: &ServiceSpec,
        new: &ServiceSpec,
        data: &WrittenData,
    ) -> Option<WriterRelation> {
        if let Some(updated) = self.wanted.get(old.name()) {
            let shares_on_purpose = data.overlaps_any(&continuously_written(updated));
            let is_safe = shares_on_purpose || self.is_awaited(old, new);
            return (!is_safe).then_some(WriterRelation::LateHandover);
        }

        let is_same_service = if self.inactive.contains(old.name()) {
            runs_same_program(old, new)
        } else if old.label(NAMESPACE_LABEL) == new.label(NAMESPACE_LABEL) {
            return Some(WriterRelation::Orphan);
        } else {
            // Other constraints can mean another node, and so other files under the same name.
            name_in_files(old) == name_in_files(new)
                && runs_same_program(old, new)
                && old.constraints() == new.constraints()
        };
        Some(if is_same_service { WriterRelation::SameService } else { WriterRelation::Unrelated })
    }

    /// Whether the scheduler lets `new` wait until `old` has given its data up. For that it must know the
    /// update of `old` in time, and `new` must give up nothing itself, because two services could then block
    /// each other.
    fn is_awaited(&self, old: &ServiceSpec, new: &ServiceSpec) -> bool {
        let written = continuously_written(new);
        let keeps_own_data =
            self.written_before(new.name()).iter().all(|data| data.overlaps_any(&written));

        keeps_own_data && !self.delayed.contains(old.name())
    }
}

/// Names the services that begin to write to the data of others.
pub fn sharing_findings(writers: &[SecondWriter<'_>]) -> Vec<Finding> {
    let describe = |SecondWriter { new, old, data, .. }: &SecondWriter<'_>| {
        let message = format!(
            "service {}: {} also writes to {data}, and two writers on one node corrupt a database",
            new.name(),
            old.name()
        );
        FindingCode::SecondWriter.about(new.name(), message)
    };

    writers.iter().take(FINDINGS_MAX).map(describe).collect()
}

/// Returns the data that a service keeps open. A job, such as a backup, is meant to run beside a server.
pub fn continuously_written(spec: &ServiceSpec) -> BTreeSet<WrittenData> {
    if spec.is_job() || spec.replicas_max() == Some(0) {
        return BTreeSet::new();
    }
    Writer::of_service(spec).map(|writer| writer.data(FIRST_SLOT)).unwrap_or_default()
}

/// Returns `db` for the service `shop_db` of the stack `shop`.
fn name_in_files(spec: &ServiceSpec) -> Option<&str> {
    spec.name().strip_prefix(spec.label(NAMESPACE_LABEL)?)?.strip_prefix('_')
}

/// Whether two services run the same command in any version of the same image.
fn runs_same_program(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let Some((one, other)) = one.container().zip(other.container()) else { return false };

    // An image that a project builds is named after the project, so the names say nothing.
    let are_built = [one, other].iter().all(|spec| spec.image.starts_with(cluster_image::PREFIX));
    let is_same_image =
        ImageReference::of(&one.image).name == ImageReference::of(&other.image).name;
    (are_built || is_same_image) && one.command == other.command && one.args == other.args
}

/// Whether the image of a task declares a volume that the next task of the slot gets.
pub(crate) fn keeps_declared_volumes(task: &Task) -> bool {
    let Some((spec, declared)) = task.spec.as_ref().zip(task.declared_volumes()) else {
        return false;
    };
    spec.instructions().keeps_image_volumes()
        && declared.paths.iter().any(|path| !spec.has_mount_at(path))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Annotations, ContainerSpec, Mount, ReplicatedService, TaskSpec, mount::Type,
        service_spec::Mode, task_spec::Runtime,
    };

    use super::*;

    /// Returns a service that writes to the volume `data`.
    fn writer(stack: &str, name: &str) -> ServiceSpec {
        let mount =
            Mount { r#type: Type::Volume.into(), source: "data".into(), ..Mount::default() };
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let runtime = Some(Runtime::Container(container));
        let name = format!("{stack}_{name}");
        let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();

        ServiceSpec {
            annotations: Some(Annotations { name, labels, ..Default::default() }),
            task: Some(TaskSpec { runtime, ..Default::default() }),
            ..Default::default()
        }
    }

    fn stopped(spec: &ServiceSpec) -> ServiceSpec {
        let mode = Some(Mode::Replicated(ReplicatedService { replicas: 0 }));
        ServiceSpec { mode, ..spec.clone() }
    }

    fn change<'s>(wanted: &[&'s ServiceSpec], deployed: &[&'s ServiceSpec]) -> WriterChange<'s> {
        WriterChange {
            wanted: wanted.iter().map(|&spec| (spec.name(), spec)).collect(),
            deployed: deployed.to_vec(),
            is_required_by_default: true,
            ..Default::default()
        }
    }

    fn relations(wanted: &[&ServiceSpec], deployed: &[&ServiceSpec]) -> Vec<WriterRelation> {
        change(wanted, deployed).second_writers().iter().map(|found| found.relation).collect()
    }

    #[test]
    fn handover_is_reported_only_if_a_dependency_delays_it() {
        let old = writer("shop", "db");
        let retired = stopped(&old);
        let new = writer("shop", "postgres");
        let mut change = change(&[&retired, &new], &[&old]);
        assert!(change.second_writers().is_empty());

        change.delayed.insert("shop_db");

        assert_eq!(change.second_writers()[0].relation, WriterRelation::LateHandover);
    }

    #[test]
    fn same_program_in_an_inactive_profile_is_the_same_service() {
        let old = writer("shop", "db");
        let new = writer("shop", "postgres");
        let change = WriterChange { inactive: ["shop_db"].into(), ..change(&[&new], &[&old]) };

        assert_eq!(change.second_writers()[0].relation, WriterRelation::SameService);
    }

    #[test]
    fn new_writer_is_related_to_the_old_one_by_its_names() {
        for (new, expected) in [
            (writer("shop", "postgres"), WriterRelation::Orphan),
            (writer("store", "db"), WriterRelation::SameService),
            (writer("tools", "backup"), WriterRelation::Unrelated),
        ] {
            assert_eq!(relations(&[&new], &[&writer("shop", "db")]), [expected]);
        }
    }

    #[test]
    fn services_of_the_files_share_on_purpose() {
        let web = writer("shop", "web");

        assert_eq!(relations(&[&web, &writer("shop", "worker")], &[&web]), []);
    }

    #[test]
    fn service_that_shares_already_may_stay_beside_an_orphan() {
        let web = writer("shop", "web");

        assert_eq!(relations(&[&web], &[&web, &writer("shop", "worker")]), []);
    }

    #[test]
    fn orphan_without_replicas_is_no_writer() {
        let stopped = stopped(&writer("shop", "db"));

        assert_eq!(relations(&[&writer("shop", "postgres")], &[&stopped]), []);
    }

    #[test]
    fn reader_may_start_beside_an_orphan() {
        let mut reader = writer("shop", "report");
        reader.container_mut().unwrap().mounts[0].readonly = true;

        assert_eq!(relations(&[&reader], &[&writer("shop", "db")]), []);
    }
}
