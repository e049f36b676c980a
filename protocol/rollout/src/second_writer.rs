//! Finds the services that would go on writing to data which a deployment gives to another service, as
//! after a rename. Services of the same files share their data on purpose, and are not compared.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    cluster_image,
    image::ImageReference,
    wire::ServiceSpec,
    writers::{Writer, WrittenData},
};

use crate::NAMESPACE_LABEL;

/// The slot that stands for all replicas. If two services have volumes in common, their first slots do.
const FIRST_SLOT: u64 = 1;

/// What a deployed service is to the service that begins to write to its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriterRelation {
    /// It belongs to the same stack, and is no longer in the files.
    Orphan,
    /// It is the same service in a stack with another name.
    RenamedStack,
    /// It is any other service, which may well share the data on purpose.
    Unrelated,
}

/// Two services that would write to the same data.
#[derive(Debug)]
#[non_exhaustive]
pub struct SecondWriter<'s> {
    /// The service of the files.
    pub new: &'s ServiceSpec,
    /// The service that stays although it is not in the files.
    pub old: &'s ServiceSpec,
    /// The data that both write to.
    pub data: WrittenData,
    /// What `old` is to `new`.
    pub relation: WriterRelation,
}

/// Returns where a service of `wanted` begins to write beside a service that is not in the files.
/// `deployed` has the services of the cluster, without those that the deployment removes.
/// `is_required_by_default` says whether the cluster makes `sticky: require` the default.
pub fn find<'s>(
    wanted: &[&'s ServiceSpec],
    deployed: &[&'s ServiceSpec],
    is_required_by_default: bool,
) -> Vec<SecondWriter<'s>> {
    let wanted_names: BTreeSet<_> = wanted.iter().map(|spec| spec.name()).collect();
    let mut present_writers = BTreeMap::<_, Vec<_>>::new();
    for &spec in deployed {
        for data in continuously_written(spec) {
            present_writers.entry(data).or_default().push(spec);
        }
    }

    let is_exclusive = |spec: &ServiceSpec| {
        Writer::of_service(spec).is_some_and(|writer| writer.is_exclusive(is_required_by_default))
    };

    let mut found = Vec::new();
    for &new in wanted.iter().filter(|spec| is_exclusive(spec)) {
        for data in continuously_written(new) {
            let Some(writers) = present_writers.get(&data) else { continue };
            let writes_already = writers.iter().any(|old| old.name() == new.name());
            if writes_already {
                continue;
            }

            for &old in writers.iter().filter(|old| !wanted_names.contains(old.name())) {
                let relation = relation(old, new);
                found.push(SecondWriter { new, old, data: data.clone(), relation });
            }
        }
    }
    found
}

/// Returns the data that a service keeps open. A job, such as a backup, is meant to run beside a server.
pub fn continuously_written(spec: &ServiceSpec) -> BTreeSet<WrittenData> {
    if spec.is_job() || spec.replicas_max() == Some(0) {
        return BTreeSet::new();
    }
    Writer::of_service(spec).map(|writer| writer.data(FIRST_SLOT)).unwrap_or_default()
}

fn relation(old: &ServiceSpec, new: &ServiceSpec) -> WriterRelation {
    if old.label(NAMESPACE_LABEL) == new.label(NAMESPACE_LABEL) {
        return WriterRelation::Orphan;
    }

    // Other constraints can mean another node, and so other files under the same name.
    let is_same_service = name_in_files(old) == name_in_files(new)
        && runs_same_program(old, new)
        && old.constraints() == new.constraints();
    if is_same_service { WriterRelation::RenamedStack } else { WriterRelation::Unrelated }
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

    fn relations(wanted: &[&ServiceSpec], deployed: &[&ServiceSpec]) -> Vec<WriterRelation> {
        find(wanted, deployed, true).iter().map(|found| found.relation).collect()
    }

    #[test]
    fn new_writer_is_related_to_the_old_one_by_its_names() {
        for (new, expected) in [
            (writer("shop", "postgres"), WriterRelation::Orphan),
            (writer("store", "db"), WriterRelation::RenamedStack),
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
        let mode = Some(Mode::Replicated(ReplicatedService { replicas: 0 }));
        let stopped = ServiceSpec { mode, ..writer("shop", "db") };

        assert_eq!(relations(&[&writer("shop", "postgres")], &[&stopped]), []);
    }

    #[test]
    fn reader_may_start_beside_an_orphan() {
        let mut reader = writer("shop", "report");
        reader.container_mut().unwrap().mounts[0].readonly = true;

        assert_eq!(relations(&[&reader], &[&writer("shop", "db")]), []);
    }
}
