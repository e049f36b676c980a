//! Finds the services that would go on writing to data which a deployment gives to another service, as
//! after a rename. Services to which the same files give the same data share it on purpose.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    cluster_image,
    finding::{Finding, FindingCode},
    image::ImageReference,
    local_volume::is_system_path,
    swarm::ImagePaths,
    wire::{Mount, ServiceSpec, Task, mount::Type},
    writers::{Writer, WrittenData},
};

use crate::NAMESPACE_LABEL;

/// The most findings about other services that write to the same data.
const FINDINGS_MAX: usize = 10;

/// The slot that stands for all replicas. If two services have volumes in common, their first slots do.
const FIRST_SLOT: u64 = 1;

/// What a deployed service is to the service that begins to write to its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
pub struct WriterChange<'s> {
    /// The specs that are written, by their names.
    pub wanted: BTreeMap<&'s str, &'s ServiceSpec>,
    /// The services of the cluster, without those that the deployment removes.
    pub deployed: Vec<&'s ServiceSpec>,
    /// The services of the files that no active profile selects.
    pub inactive: BTreeSet<&'s str>,
    /// For a wanted service: the services that are not written, and to which the files give some of the same data.
    pub unselected_sharers: BTreeMap<&'s str, &'s [String]>,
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

        let mut sharers = self.unselected_sharers.get(new.name()).copied().into_iter().flatten();
        if sharers.any(|sharer| sharer == old.name()) {
            return None;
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

impl SecondWriter<'_> {
    /// Whether the two services would damage their files, and do not merely share them. `images` says what the images
    /// of deployed services declare.
    fn is_harm(&self, images: &BTreeMap<String, ImagePaths>) -> bool {
        let Self { new, old, data, .. } = self;

        let homes = new.required_node().zip(old.required_node());
        if homes.is_some_and(|(new_home, old_home)| new_home != old_home) {
            return false;
        }

        let is_old_store = |mount: &Mount| WrittenData::named_by(mount) == *data;
        let runs_same_database =
            has_same_image(old, new) && stores(old, images.get(old.name())).any(is_old_store);

        // A service that mounts a folder further up, as a file manager does, need not write to this one.
        let has_foreign_folder = old.label(NAMESPACE_LABEL) != new.label(NAMESPACE_LABEL)
            && continuously_written(old).iter().any(|written| is_within_folder(written, data));

        runs_same_database || has_foreign_folder
    }
}

fn is_within_folder(inner: &WrittenData, outer: &WrittenData) -> bool {
    matches!(
        (inner, outer),
        (WrittenData::Folder(inner), WrittenData::Folder(outer)) if Path::new(inner).starts_with(outer)
    )
}

/// Returns the *stores* of a service: its lasting, writable mounts at the paths that its image declares as volumes.
/// That is where a database keeps its files.
pub fn stores<'s>(
    spec: &'s ServiceSpec,
    image: Option<&'s ImagePaths>,
) -> impl Iterator<Item = &'s Mount> {
    let is_declared = move |mount: &&Mount| {
        let mut paths = image.into_iter().flat_map(|image| &image.paths);
        paths.any(|path| Path::new(path) == Path::new(&mount.target))
    };
    let lasts = |mount: &&Mount| {
        let is_folder = mount.r#type() == Type::Bind && !is_system_path(&mount.source);
        is_folder || mount.binds() || mount.is_network_volume()
    };

    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| !mount.readonly).filter(lasts).filter(is_declared)
}

/// Names the services that begin to write to the data of others. `images` says what the images of deployed services
/// declare.
pub fn sharing_findings(
    writers: &[SecondWriter<'_>],
    images: &BTreeMap<String, ImagePaths>,
) -> Vec<Finding> {
    let describe = |writer: &SecondWriter<'_>| {
        let new = writer.new.name();
        let old = writer.old.name();
        let message = format!(
            "service {new}: {old} also writes to {}, and two writers on one node corrupt a database",
            writer.data
        );

        let finding = FindingCode::SecondWriter.about(new, message);
        if !writer.is_harm(images) {
            return finding;
        }
        finding.with_remedy(format!("give {new} other data, or first stop {old}")).as_harm()
    };

    let mut findings = Vec::from_iter(writers.iter().map(describe));
    findings.sort_by_key(|finding| !finding.is_harm);
    findings.truncate(FINDINGS_MAX);
    findings
}

/// Returns the data that a service keeps open. A job, such as a backup, is meant to run beside a server.
pub fn continuously_written(spec: &ServiceSpec) -> BTreeSet<WrittenData> {
    if spec.is_job() || spec.replicas_max() == Some(0) {
        return BTreeSet::new();
    }
    Writer::of_service(spec).map(|writer| writer.data(FIRST_SLOT)).unwrap_or_default()
}

/// Returns the names of those `others` that write to some data of a service, once that is started.
pub fn sharers_among<'s>(
    spec: &ServiceSpec,
    others: impl Iterator<Item = &'s ServiceSpec>,
) -> Vec<String> {
    let mut started = spec.clone();
    started.start();
    let written = continuously_written(&started);

    let shares = |other: &&ServiceSpec| {
        continuously_written(other).iter().any(|data| data.overlaps_any(&written))
    };
    others.filter(shares).map(|other| other.name().to_owned()).collect()
}

/// Returns `db` for the service `shop_db` of the stack `shop`.
fn name_in_files(spec: &ServiceSpec) -> Option<&str> {
    spec.name().strip_prefix(spec.label(NAMESPACE_LABEL)?)?.strip_prefix('_')
}

/// Whether two services run the same command in any version of the same image.
fn runs_same_program(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let has_same_command = one
        .container()
        .zip(other.container())
        .is_some_and(|(one, other)| one.command == other.command && one.args == other.args);

    has_same_command && has_same_image(one, other)
}

/// Whether two services run any version of the same image.
fn has_same_image(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let Some((one, other)) = one.container().zip(other.container()) else { return false };

    // An image that a project builds is named after the project, so the names say nothing.
    let are_built = [one, other].iter().all(|spec| spec.image.starts_with(cluster_image::PREFIX));
    are_built || ImageReference::of(&one.image).name == ImageReference::of(&other.image).name
}

/// Whether the image of a task declares a volume that the next task of the slot gets.
pub fn keeps_declared_volumes(task: &Task) -> bool {
    let Some((spec, declared)) = task.spec.as_ref().zip(task.declared_volumes()) else {
        return false;
    };
    spec.instructions().keeps_image_volumes()
        && declared.paths.iter().any(|path| !spec.has_mount_at(path))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        Annotations, ContainerSpec, ReplicatedService, TaskSpec, service_spec::Mode,
        task_spec::Runtime,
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
    fn unselected_service_shares_on_purpose_if_the_files_give_it_the_data() {
        let side = writer("shop", "side");
        let db = writer("shop", "db");
        let scaled_down = stopped(&db);
        let sharers = sharers_among(&db, [&side, &stopped(&writer("shop", "old"))].into_iter());
        assert_eq!(sharers, ["shop_side"]);

        let change = WriterChange {
            inactive: ["shop_side"].into(),
            unselected_sharers: [("shop_db", &sharers[..])].into(),
            ..change(&[&db], &[&scaled_down, &side])
        };

        assert!(change.second_writers().is_empty());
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

    /// Whether it is a harm that `new` begins to write beside `old`, whose image declares these paths.
    fn is_harm(new: &ServiceSpec, old: &ServiceSpec, declared: &[&str]) -> bool {
        let paths = declared.iter().map(ToString::to_string).collect();
        let images = [(old.name().to_owned(), ImagePaths { paths })].into();

        sharing_findings(&change(&[new], &[old]).second_writers(), &images)[0].is_harm
    }

    /// Returns a service of a project that writes to a folder of its node.
    fn folder_writer(stack: &str, folder: &str) -> ServiceSpec {
        let mut spec = writer(stack, stack);
        spec.edit_facts(|facts| facts.project = "shop".into());
        spec.container_mut().unwrap().mounts =
            vec![Mount { r#type: Type::Bind.into(), source: folder.into(), ..Mount::default() }];
        spec
    }

    #[test]
    fn shared_volume_is_a_harm_only_for_the_same_database() {
        let mut old = writer("shop", "db");
        old.container_mut().unwrap().mounts[0].target = "/state".into();
        let mut new = writer("tools", "backup");

        assert!(is_harm(&new, &old, &["/state"]));
        assert!(!is_harm(&new, &old, &["/other"]));

        new.container_mut().unwrap().image = "restic".into();
        assert!(!is_harm(&new, &old, &["/state"]));
    }

    #[test]
    fn folder_of_another_project_is_a_harm_unless_that_only_mounts_a_parent() {
        let new = folder_writer("store", "/srv/shop/pg");

        assert!(is_harm(&new, &folder_writer("shop", "/srv/shop/pg"), &[]));
        assert!(!is_harm(&new, &folder_writer("files", "/srv"), &[]));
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
