//! The flags with which the container of a run differs from those of its service.
//!
//! They have the notations of compose files, so they are read as the keys of a small file.

use std::{env, path::Path};

use clap::Args;
use compose::{Options, Project};
use protocol::{
    compose_container::{CONTAINER_NAME_LABEL, is_container_name},
    container_option::PORT_ADDRESS,
    swarm::RunOptions,
    wire::{ContainerSpec, ServiceSpec, port_config::PublishMode},
};
use serde_json::{Value, json};
use swarm_client::{Client, Error};

use crate::stack::project::check_external_volumes;

/// What errors call that file.
const FILE_NAME: &str = "the flags";

#[derive(Args, Default, PartialEq)]
pub(super) struct Overrides {
    /// Add a Linux capability
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<String>,
    /// Give the container a label
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Name of the container in its Docker engine
    #[arg(long, value_parser = container_name)]
    name: Option<String>,
    /// Publish a port on the node of the task
    #[arg(short, long, value_name = "PUBLISHED:TARGET")]
    publish: Vec<String>,
    /// Publish the ports of the service on the node of the task
    #[arg(short = 'P', long, conflicts_with = "publish")]
    service_ports: bool,
    /// Give the container the DNS names of the service
    #[arg(long)]
    use_aliases: bool,
    /// User of the command, as NAME or UID[:GID]
    #[arg(short, long)]
    user: Option<String>,
    /// Mount a volume or a path; through a context, a path that holds no data of the project is a read-only copy
    #[arg(short, long, alias = "volumes", value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
}

fn container_name(text: &str) -> Result<String, &'static str> {
    is_container_name(text).then(|| text.to_owned()).ok_or("use letters, digits, `_`, `.` and `-`")
}

/// Returns the `NAME` of `NAME=VALUE`, or the whole text if it has no value.
fn variable_name(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(name, _)| name)
}

impl Overrides {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a spec with only the ports, mounts, variables and capabilities of the flags. Fails if they name an external
    /// volume that no node has, because the run would create it.
    ///
    /// The flags have the syntax of a compose file, so they are loaded as a file that exists only in memory.
    pub(super) async fn additions(
        &self,
        client: &Client,
        project: Option<&Project<'_>>,
    ) -> Result<ServiceSpec, Error> {
        let file = self.as_file(project).to_string();
        let reader = |path: &Path| {
            if path.ends_with(FILE_NAME) {
                Ok(file.clone().into_bytes())
            } else {
                // Other files, such as those of `--env-from-file`, are on disk.
                compose::read_file(path)
            }
        };

        let options = Options {
            files: vec![FILE_NAME.into()],
            // An empty file takes the place of `.env`; the variables are those of the project.
            env_files: vec!["/dev/null".into()],
            environment: project.map(|project| project.variables().clone()).unwrap_or_default(),
            folder: env::current_dir()?,
            ..Options::default()
        };
        let name = project.and_then(Project::name).unwrap_or("run");
        let loaded = compose::load_as_compose(&options, Some(name), &reader)?;
        let mut stack = compose::convert(loaded, name)?;

        // The check warns of nodes that do not answer. Drop that, because the task of the run reports them too.
        let mut ignored_warnings = Vec::new();
        Box::pin(check_external_volumes(client, &stack, &mut ignored_warnings)).await?;
        let mut spec = stack.services.remove(0).spec;

        // The conversion gives an anonymous volume (`-v /cache`) a fixed name, so all runs would share it. Remove that name:
        // each run then gets a new volume, which is deleted with its container.
        let service = spec.name().to_owned();
        for mount in spec.container_mut().into_iter().flat_map(|container| &mut container.mounts) {
            if mount.is_named_by_files(name, &service) {
                mount.make_temporary();
            }
        }
        Ok(spec)
    }

    fn as_file(&self, project: Option<&Project<'_>>) -> Value {
        let literal =
            |values: &[String]| Vec::from_iter(values.iter().map(|value| value.replace('$', "$$")));

        // As under Compose, a name is the key of one of the project's volumes, or else that of any volume.
        let of_project = project.map(Project::to_json).unwrap_or_default();
        let mut volumes = json!({});
        for source in self.volume.iter().filter_map(|mount| mount.split(':').next()) {
            if source.starts_with(char::is_alphanumeric) {
                volumes[source] =
                    of_project["volumes"].get(source).cloned().unwrap_or(json!({ "name": source }));
            }
        }

        let service = json!({
            "image": "unused",
            "cap_add": self.cap_add,
            "cap_drop": self.cap_drop,
            "env_file": literal(&self.env_from_file),
            "ports": self.publish,
            "volumes": literal(&self.volume),
        });
        json!({ "services": { "run": service }, "volumes": volumes })
    }

    /// Applies the flags to a run. `additions` is the result of [`Self::additions`].
    pub(super) fn apply(&self, additions: &ServiceSpec, run: &mut RunOptions) -> Result<(), Error> {
        run.keeps_aliases = self.use_aliases;
        for label in &self.label {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            run.labels.insert(key.to_owned(), value.to_owned());
        }
        if let Some(name) = &self.name {
            run.labels.insert(CONTAINER_NAME_LABEL.to_owned(), name.clone());
        }

        let Some(spec) = &mut run.spec else { return Ok(()) };
        let placement = spec.task.get_or_insert_default().placement.get_or_insert_default();
        placement.constraints.extend_from_slice(additions.constraints());

        let ports = &mut spec.endpoint.get_or_insert_default().ports;
        if !self.service_ports {
            *ports = additions.ports().to_vec();
        }
        for port in ports {
            port.set_publish_mode(PublishMode::Host);
        }

        let Some((added, container)) = additions.container().zip(spec.container_mut()) else {
            return Ok(());
        };
        self.change_container(added, container).map_err(Error::Failed)
    }

    /// Applies the flags to the container of a run. `added` holds the capabilities, mounts, variables and port
    /// addresses of the flags. Its capabilities, mounts and variables replace those of `container` that have the same
    /// name or target. Fails if a port address cannot be added.
    fn change_container(
        &self,
        added: &ContainerSpec,
        container: &mut ContainerSpec,
    ) -> Result<(), String> {
        if let Some(user) = &self.user {
            container.user.clone_from(user);
        }
        if let Some(directory) = &self.workdir {
            container.dir.clone_from(directory);
        }

        container.capability_add.retain(|name| !added.capability_drop.contains(name));
        container.capability_drop.retain(|name| !added.capability_add.contains(name));
        container.capability_add.extend_from_slice(&added.capability_add);
        container.capability_drop.extend_from_slice(&added.capability_drop);

        container.mounts.retain(|own| added.mounts.iter().all(|new| new.target != own.target));
        container.mounts.extend_from_slice(&added.mounts);

        container
            .env
            .retain(|own| added.env.iter().all(|new| variable_name(new) != variable_name(own)));
        container.env.extend_from_slice(&added.env);

        // `PORT_ADDRESS` holds the host addresses of published ports, such as 127.0.0.1 in `127.0.0.1:80:80`. The run
        // publishes the ports of the service only with `--service-ports`, so only then does it keep their addresses.
        if !self.service_ports {
            container.remove_option(PORT_ADDRESS);
        }
        added
            .option(PORT_ADDRESS)
            .try_for_each(|address| container.add_option(PORT_ADDRESS, address))
    }
}
