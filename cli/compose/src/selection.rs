//! Narrows a project to the services that a command names, and sets their replicas.

use std::{collections::BTreeSet, mem};

use crate::{
    Diagnostic, Project, Stack, StackService,
    diagnostic::{Place, suggestion},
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
            let known = active.into_iter().flatten().map(|(key, _)| key.as_str());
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

        for mut service in mem::take(&mut self.services) {
            let name = service.spec.name().to_owned();
            if selected.contains(&name) {
                service.depends_on.retain(|dependency, _| selected.contains(dependency));
                self.services.push(service);
            } else {
                self.builds.remove(&name);
                self.inactive_services.insert(name);
                self.unselected.push(service);
            }
        }
    }
}
