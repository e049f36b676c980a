//! Finds the deployed services of a project by their keys in the compose file.

use std::collections::BTreeSet;

use compose::project_service_name;
use protocol::{
    remedy,
    wire::{RemoveServiceRequest, Service, Task},
};
use swarm_client::{Client, Error, object::service::name};
use tonic::Code;

use crate::{
    connection::Connection,
    remnants::EarlierTasks,
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
        project::is_compose,
    },
    text,
};

/// A project in the cluster.
pub(super) struct DeployedProject {
    pub(super) client: Client,
    pub(super) name: String,
    /// Sorted by name. Empty if the project is not deployed.
    pub(super) services: Vec<Service>,
    /// The keys of all services in the files. Empty if there are no files, or if they cannot be read.
    pub(super) defined_keys: BTreeSet<String>,
}

impl DeployedProject {
    /// Connects to the cluster, and reads the services of the project.
    pub(super) async fn open(files: &ProjectFiles, connection: &Connection) -> Result<Self, Error> {
        let name = files.project_name()?;
        let mut client = connection.open().await?;
        let services = objects::services(&mut client, &name).await?;

        // A project is named after its folder by default, so an unrelated stack can have the same name.
        if !services.is_empty() && !services.iter().any(is_compose) {
            return Err(Error::Failed(format!(
                "stack {name} is not from `swarmctl up`: use `swarmctl service scale`, and the \
                 commands of `swarmctl stack`, such as {}",
                remedy::remove_stack(&name)
            )));
        }

        let outline = files.outline().ok().flatten();
        let defined_keys =
            outline.iter().flat_map(|project| project.service_keys().cloned()).collect();
        Ok(Self { client, name, services, defined_keys })
    }

    /// Reads the services again.
    pub(super) async fn refresh(&mut self) -> Result<(), Error> {
        self.services = objects::services(&mut self.client, &self.name).await?;
        Ok(())
    }

    pub(super) async fn tasks(&mut self) -> Result<Vec<Task>, Error> {
        objects::tasks(&mut self.client, &self.services).await
    }

    /// Returns the service with a full name.
    pub(super) fn named(&self, wanted: &str) -> Option<&Service> {
        self.services.iter().find(|service| name(service) == wanted)
    }

    /// Returns the service with a key. Its full name, which listings show, is accepted too.
    pub(super) fn service(&self, key: &str) -> Result<&Service, Error> {
        self.check_deployed()?;

        self.named(&project_service_name(&self.name, key)).or_else(|| self.named(key)).ok_or_else(|| {
            let keys = objects::listed(self.services.iter().map(|one| self.key_of(one)).collect());
            Error::Failed(format!(
                "project {} has no deployed service {key}: name one of {keys}, or deploy it with \
                 `swarmctl up`",
                self.name
            ))
        })
    }

    /// Returns the services with these keys and the jobs of their hooks, or all if there are no keys. As under Compose, a
    /// service of the files need not be deployed.
    pub(super) fn selected(&self, keys: &[String]) -> Result<Vec<Service>, Error> {
        if let Err(absence) = self.check_deployed() {
            if self.defined_keys.is_empty() {
                return Err(absence);
            }
            text::report_line(absence);
        }
        if keys.is_empty() {
            return Ok(self.services.clone());
        }

        let mut names = BTreeSet::new();
        for key in keys {
            match self.service(key) {
                Ok(service) => drop(names.insert(name(service))),
                Err(_) if self.defined_keys.contains(key) => {}
                Err(unknown) => return Err(unknown),
            }
        }

        let is_named = |service: &&Service| {
            names.contains(name(service))
                || spec_of(service).hook_owner().is_some_and(|owner| names.contains(owner))
        };
        Ok(self.services.iter().filter(is_named).cloned().collect())
    }

    /// Removes the one-off jobs of some services that have ended.
    pub(super) async fn remove_ended_runs(&mut self, services: &[Service]) -> Result<(), Error> {
        let mut ended = objects::runs_of(&mut self.client, services).await?;
        ended.retain(|job| job.runs().is_some_and(|runs| !runs.results.is_empty()));
        let earlier_tasks = EarlierTasks::new(&objects::tasks(&mut self.client, &ended).await?);

        for job in ended {
            let request = RemoveServiceRequest { service_id: job.id };
            match self.client.control.remove_service(request).await {
                // The leader removes the run of an admin later, and may just have removed this one.
                Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => {
                }
                answer => drop(answer?),
            }
        }

        earlier_tasks.await_removal(&mut self.client).await
    }

    /// Returns the IDs of the services with these keys, or of all if there are no keys.
    pub(super) fn service_ids(&self, keys: &[String]) -> Result<Vec<String>, Error> {
        Ok(self.selected(keys)?.into_iter().map(|service| service.id).collect())
    }

    /// Returns the key of a service in the files, or else its name without that of the project.
    pub(super) fn key_of<'s>(&'s self, service: &'s Service) -> &'s str {
        let full_name = name(service);
        match self
            .defined_keys
            .iter()
            .find(|key| project_service_name(&self.name, key) == full_name)
        {
            Some(key) => key,
            None => full_name.strip_prefix(&format!("{}_", self.name)).unwrap_or(full_name),
        }
    }

    pub(super) fn check_deployed(&self) -> Result<(), Error> {
        if !self.services.is_empty() {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "project {} is not deployed: run `swarmctl up`; `swarmctl stack ls` lists the \
             deployed projects",
            self.name
        )))
    }
}
