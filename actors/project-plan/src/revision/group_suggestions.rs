//! Suggests a group for the services that look like the members of one clustered program.
//!
//! Services are *similar* if they have one image, and different data at the same path.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::FindingCode,
    local_volume::is_system_path,
    swarm::{Finding, ProjectFacts},
    wire::{Mount, ServiceSpec},
};
use rollout::group::{group_of, words};

/// From how many similar services a number in their names is enough. Two are often separate databases.
const NUMBERED_MEMBERS_MIN: usize = 3;

/// How many sets of similar services are examined, because each is compared with all services.
const SETS_MAX: usize = 20;

/// Returns a suggestion for each set of similar services that are numbered, or that a service of their image names.
pub(super) fn find(specs: &[&ServiceSpec], facts: &ProjectFacts) -> Vec<Finding> {
    let mentions = Vec::from_iter(specs.iter().map(|spec| Mentions::of(spec, facts)));
    let mut findings = Vec::new();

    for similar in similar_services(specs).into_iter().take(SETS_MAX) {
        let image = image_of(similar[0]);
        let mut of_same_image = mentions.iter().filter(|one| image_of(one.spec) == image);
        if !are_numbered(&similar) && !of_same_image.any(|one| one.connects(&similar)) {
            continue;
        }

        let names = Vec::from_iter(similar.iter().map(|spec| spec.name())).join(", ");
        let message =
            format!("{names} look like one clustered program, but are placed and updated together");
        let remedy = "give each of them `x-swarm: {group: NAME}`";
        findings.push(FindingCode::GroupSuggested.general(message).with_remedy(remedy));
    }
    findings
}

/// Returns the sets of two or more similar services.
fn similar_services<'s>(specs: &[&'s ServiceSpec]) -> Vec<Vec<&'s ServiceSpec>> {
    let mut by_image_and_path = BTreeMap::<_, BTreeMap<&str, &ServiceSpec>>::new();

    for spec in specs.iter().filter(|spec| could_be_member(spec)) {
        let Some(data) = first_data_mount(spec) else { continue };
        let by_source = by_image_and_path.entry((image_of(spec), &data.target)).or_default();
        by_source.insert(&data.source, spec);
    }

    let sets = by_image_and_path.into_values().filter(|by_source| by_source.len() > 1);
    sets.map(|by_source| by_source.into_values().collect()).collect()
}

fn could_be_member(spec: &ServiceSpec) -> bool {
    spec.is_of_project() && !spec.is_job() && group_of(spec).is_none()
}

fn image_of(spec: &ServiceSpec) -> Option<&str> {
    Some(&spec.container()?.image)
}

fn first_data_mount(spec: &ServiceSpec) -> Option<&Mount> {
    let volume = spec.task.as_ref()?.binding_mounts().next();
    let is_data = |mount: &&Mount| {
        !mount.readonly && !is_system_path(&mount.source) && !mount.is_named_like_configuration()
    };

    volume.or_else(|| spec.bind_mounts().find(is_data))
}

/// Whether the names of enough services differ only in their digits, such as `db1`, `db2` and `db3`.
fn are_numbered(similar: &[&ServiceSpec]) -> bool {
    let without_digits = |spec: &&ServiceSpec| spec.name().replace(char::is_numeric, "");
    let stems = BTreeSet::from_iter(similar.iter().map(without_digits));

    similar.len() >= NUMBERED_MEMBERS_MIN && stems.len() == 1
}

/// The words in the command, the variables and the health check of a service, and the names in its files.
struct Mentions<'s> {
    spec: &'s ServiceSpec,
    words: BTreeSet<&'s str>,
}

impl<'s> Mentions<'s> {
    fn of(spec: &'s ServiceSpec, facts: &'s ProjectFacts) -> Self {
        let mut texts = Vec::new();

        if let Some(container) = spec.container().filter(|_| spec.is_of_project()) {
            texts.extend(container.command.iter().chain(&container.args).chain(&container.env));
            texts.extend(container.healthcheck.iter().flat_map(|check| &check.test));
        }
        if let Some(own_facts) = facts.services.get(spec.name()) {
            texts.extend(&own_facts.names_in_files);
        }

        Self { spec, words: texts.into_iter().flat_map(|text| words(text)).collect() }
    }

    /// Whether the service ties similar ones together. A member must name another one. Any other service, such as one that
    /// initialises them, must name two.
    fn connects(&self, similar: &[&ServiceSpec]) -> bool {
        let is_connected = |member: &&&ServiceSpec| {
            let attachments = member.task.iter().flat_map(|task| &task.networks);
            let mut names = attachments.flat_map(|attachment| &attachment.aliases);

            member.name() == self.spec.name()
                || names.any(|name| self.words.contains(name.as_str()))
        };

        similar.iter().filter(is_connected).count() > 1
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::ServiceFacts,
        wire::{ContainerSpec, NetworkAttachmentConfig, mount::Type, task_spec::Runtime},
    };

    use super::*;

    /// Returns a service with its own volume at `/data`.
    fn member(name: &str) -> ServiceSpec {
        let mut spec = client(name, "database", "");
        let volume = Mount {
            r#type: Type::Volume.into(),
            source: name.to_owned(),
            target: "/data".to_owned(),
            ..Default::default()
        };

        spec.container_mut().unwrap().mounts.push(volume);
        spec
    }

    fn client(name: &str, image: &str, argument: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().name = name.to_owned();
        spec.edit_facts(|facts| facts.project = "shop".into());

        let args = vec![argument.to_owned()];
        let container = ContainerSpec { image: image.to_owned(), args, ..Default::default() };
        let aliases = vec![name.to_owned()];
        let task = spec.task.get_or_insert_default();
        task.runtime = Some(Runtime::Container(container));
        task.networks.push(NetworkAttachmentConfig { aliases, ..Default::default() });
        spec
    }

    fn is_suggested(specs: &[ServiceSpec], facts: &ProjectFacts) -> bool {
        !find(&Vec::from_iter(specs), facts).is_empty()
    }

    #[test]
    fn three_numbered_services_are_a_group_and_two_are_not() {
        let specs = ["db1", "db2", "db3"].map(member);

        assert!(is_suggested(&specs, &ProjectFacts::default()));
        assert!(!is_suggested(&specs[..2], &ProjectFacts::default()));
    }

    #[test]
    fn peer_in_a_mounted_file_makes_a_group_and_the_own_name_does_not() {
        let specs = ["left", "right"].map(member);
        let with_name = |name: &str| {
            let own = ServiceFacts { names_in_files: vec![name.to_owned()], ..Default::default() };
            ProjectFacts { services: [("left".to_owned(), own)].into(), ..Default::default() }
        };

        assert!(is_suggested(&specs, &with_name("right")));
        assert!(!is_suggested(&specs, &with_name("left")));
    }

    #[test]
    fn init_service_makes_a_group_and_an_application_with_two_databases_does_not() {
        let with_client = |image| {
            let specs = [member("left"), member("right"), client("c", image, "left:1 right:1")];
            is_suggested(&specs, &ProjectFacts::default())
        };

        assert!(with_client("database"));
        assert!(!with_client("application"));
    }
}
