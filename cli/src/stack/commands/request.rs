//! Builds the request for a command, with what the compose files say about its project.

use compose::{DataSettings, Declared, Stack};
use prost::Message;
use protocol::{
    local_volume::SLOT_SUFFIX,
    swarm::{CommandRequest, Project, ProjectService, command_request::Verb, project::Protection},
    wire::{Mount, Service},
};
use swarm_client::object::service::name;

use super::target::DeployedProject;
use crate::stack::{command_runner, files::ProjectFiles};

/// The largest request that still has the files. Managers accept 4 MiB.
const WITH_FILES_BYTES_MAX: usize = 3 << 20;

/// Returns the request that applies a verb to some services. The files only add dependencies, so they may be absent or
/// broken, and a very large project does without them.
pub(super) fn for_services(
    project: &DeployedProject,
    files: &ProjectFiles,
    services: &[Service],
    verb: Verb,
) -> CommandRequest {
    let with_all_profiles = files.with_all_profiles().stack_without_warnings();
    let stack = with_all_profiles.or_else(|_| files.stack_without_warnings());

    let mut request = CommandRequest {
        files: stack.as_ref().ok().map(project_from_files),
        services: services.iter().map(|service| name(service).to_owned()).collect(),
        ..command_runner::new_request(&project.name, verb)
    };
    if request.encoded_len() > WITH_FILES_BYTES_MAX {
        request.files = None;
    }
    request
}

/// Returns the dependencies and the mount sources of each service, the external volumes, and the protection. The source
/// of a bind mount is its path, even if a volume stands for that path in the cluster.
pub(super) fn project_from_files(stack: &Stack) -> Project {
    let mut project = Project {
        external_volumes: stack.external_volumes.keys().cloned().collect(),
        protection: protection(&stack.data),
        ..Default::default()
    };

    for service in &stack.services {
        let mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
        // A single replica also owns the anonymous volumes of the replicas that were scaled away.
        let source_of = |mount: &Mount| {
            if mount.is_named_by_files(&stack.name, service.spec.name()) {
                format!("{}{SLOT_SUFFIX}", mount.first_volume())
            } else {
                mount.source.clone()
            }
        };
        let typed = ProjectService {
            depends_on: service.depends_on.keys().cloned().collect(),
            volumes: mounts.map(source_of).collect(),
        };

        project.services.insert(service.spec.name().to_owned(), typed);
    }
    project
}

fn protection(settings: &DataSettings) -> Option<Protection> {
    if let Some(Declared { place, value: true }) = &settings.protect {
        return Some(Protection::ProtectingFile(place.file_name().to_string()));
    }

    let warning = settings.unread_protection.as_ref()?;
    Some(Protection::UnreadProtection(warning.to_string()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use protocol::container_option::volume_name;

    use super::*;

    fn project_of(file: &str) -> Project {
        let read = |path: &Path| Ok(if path.ends_with("a.yml") { file.into() } else { Vec::new() });
        let options = compose::Options { files: vec!["a.yml".into()], ..Default::default() };
        let loaded = compose::load_as_compose(&options, Some("p"), &read).unwrap();

        project_from_files(&compose::convert(loaded, "p").unwrap())
    }

    #[test]
    fn project_has_the_named_and_anonymous_volumes_but_none_for_a_folder() {
        let project = project_of(
            "{services: {a: {image: a, scale: 2, volumes: [data:/a, shared:/b, ./dir:/c, /d]}},
              volumes: {data: {}, shared: {external: true}}}",
        );
        let volumes = &project.services["p_a"].volumes;

        assert!(volumes.contains(&"p_data".to_owned()));
        assert!(volumes.contains(&format!("p_{}{SLOT_SUFFIX}", volume_name("a", "/d"))));
        assert!(!volumes.contains(&volume_name("p", "dir")));
        assert_eq!(project.external_volumes, ["shared"]);
    }

    #[test]
    fn single_replica_has_the_anonymous_volumes_of_all_slots() {
        let project = project_of("{services: {a: {image: a, volumes: [/d]}}}");

        let in_all_slots = format!("p_{}{SLOT_SUFFIX}", volume_name("a", "/d"));
        assert_eq!(project.services["p_a"].volumes, [in_all_slots]);
    }

    #[test]
    fn project_names_the_file_that_protects_it() {
        let project = project_of("{services: {a: {image: a}}, x-swarm: {protect: true}}");

        let Some(Protection::ProtectingFile(file)) = project.protection else {
            panic!("unprotected")
        };
        assert!(file.ends_with("a.yml"), "{file}");
    }
}
