//! Narrows a project to the services that a command names, and sets their replicas.

use std::collections::BTreeSet;

use crate::{
    Diagnostic, Project, Stack, StackService,
    diagnostic::{Place, suggestion},
    plan::name_in,
    project_service_name,
    tree::{Field, Node},
};

/// Whether the services that the named ones depend on are selected too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dependencies {
    Included,
    Excluded,
}

impl Project<'_> {
    /// Fails unless each key is that of a service of the active profiles.
    pub fn check_services<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k str>,
    ) -> Result<(), Diagnostic> {
        let active = self.root.get("services").and_then(Node::as_map);
        let is_active = |key: &str| active.is_some_and(|active| active.contains_key(key));
        let Some(unknown) = keys.into_iter().find(|key| !is_active(key)) else { return Ok(()) };

        let advice = if self.inactive.contains_key(unknown) {
            "activate its profile with --profile".to_owned()
        } else {
            let known = self.service_keys().map(String::as_str);
            suggestion(unknown, known, "name one of its `services`")
        };
        let file = Place::file(&self.root.place.file);
        Err(file.diagnostic(format!("the project has no service {unknown}: {advice}")))
    }

    /// Overrides the replicas of a service. That precedes the conversion, in which replicas decide on the names of
    /// anonymous volumes and on fixed addresses.
    pub fn set_replicas(&mut self, key: &str, replicas: u64) -> Result<(), Diagnostic> {
        self.check_services([key])?;
        let service = self.root.get_mut("services").and_then(|services| services.get_mut(key));
        let Some(service) = service else { return Ok(()) };

        let mode = Field(service.get("deploy").and_then(|deploy| deploy.get("mode"))).text()?;
        if mode.starts_with("global") {
            return Err(service.error("a global service has no replicas: leave out --scale"));
        }

        if let Some(deploy) = service.get_mut("deploy") {
            deploy.remove("replicas");
        }
        service.insert("scale", service.with_text(replicas.to_string()));
        Ok(())
    }

    /// Lets the containers of a service stay ended, as under Compose, unless the files say how they restart.
    pub fn disable_default_restart(&mut self, key: &str) {
        let service = self.root.get_mut("services").and_then(|services| services.get_mut(key));
        let Some(service) = service else { return };

        let policy = service.get("deploy").and_then(|deploy| deploy.get("restart_policy"));
        if policy.is_none() && service.get("restart").is_none() {
            service.insert("restart", service.with_text("no".to_owned()));
        }
    }
}

impl Stack {
    /// Returns the service with a full name.
    pub fn service(&self, name: &str) -> Option<&StackService> {
        self.services.iter().find(|service| service.spec.name() == name)
    }

    /// Keeps only the services of a project with these keys, or all if there are no keys. The others count as
    /// inactive, so a deployment neither updates nor prunes them.
    pub fn select(&mut self, keys: &[String], dependencies: Dependencies) {
        if keys.is_empty() {
            return;
        }

        let mut selected =
            BTreeSet::from_iter(keys.iter().map(|key| project_service_name(&self.name, key)));
        if dependencies == Dependencies::Included {
            // Each service follows those that it depends on, so one pass from the end finds all.
            for service in self.services.iter().rev() {
                if selected.contains(service.spec.name()) {
                    selected.extend(service.depends_on.keys().cloned());
                }
            }
        }

        self.retain(|service| selected.contains(service.owner_name()));
    }

    /// Makes the other services inactive, and drops the networks and external objects that the remaining ones do not use.
    pub fn retain(&mut self, is_kept: impl Fn(&StackService) -> bool) {
        for service in self.services.extract_if(.., |service| !is_kept(service)) {
            self.builds.remove(service.spec.name());
            self.inactive_services.insert(service.spec.name().to_owned());
            self.unselected.push(service);
        }
        for service in &mut self.services {
            service.depends_on.retain(|dependency, _| !self.inactive_services.contains(dependency));
        }

        let used = used_names(&self.services);
        self.networks.retain(|network| used.contains(name_in(network.value.annotations.as_ref())));
        self.external_networks.retain(|network| used.contains(network.value.as_str()));
        self.external_volumes.retain(|name, _| used.contains(name.as_str()));
        for payloads in [&mut self.secrets, &mut self.configs] {
            payloads.external.retain(|payload| used.contains(payload.value.as_str()));
        }
    }

    /// Drops the secrets and configs that no service uses. A deployed route would follow a new version at once.
    pub fn drop_unused_payloads(&mut self) {
        let used = used_names(&self.services);
        for payloads in [&mut self.secrets, &mut self.configs] {
            payloads
                .own
                .retain(|payload| used.contains(name_in(payload.value.annotations.as_ref())));
        }
    }
}

fn used_names(services: &[StackService]) -> BTreeSet<&str> {
    services.iter().flat_map(StackService::used_names).collect()
}

impl StackService {
    /// Returns the full name of the service, or for the job of a hook that of its service.
    pub fn owner_name(&self) -> &str {
        self.spec.hook_owner().unwrap_or(self.spec.name())
    }

    /// Returns the names of the networks, volumes, secrets and configs that the service refers to.
    fn used_names(&self) -> Vec<&str> {
        let networks = self.spec.task.iter().flat_map(|task| &task.networks);
        let mut names = Vec::from_iter(networks.map(|network| network.target.as_str()));
        names.extend(self.spec.http.iter().flat_map(|route| route.secrets()));

        if let Some(container) = self.spec.container() {
            names.extend(container.mounts.iter().map(|mount| mount.source.as_str()));
            names.extend(container.secrets.iter().map(|secret| secret.secret_name.as_str()));
            names.extend(container.configs.iter().map(|config| config.config_name.as_str()));
        }
        names
    }
}
