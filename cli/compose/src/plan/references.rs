//! Replaces the names of networks, secrets and configs in a spec by the objects of the cluster.

use std::collections::BTreeMap;

use protocol::wire::{ServiceSpec, privileges::credential_spec::Source};
use rollout::payload::PayloadKind;

/// The version of a secret or config that services get.
#[derive(Clone, Debug)]
pub struct PayloadVersion {
    /// Empty until it is created.
    pub id: String,
    pub name: String,
}

/// The objects that the names in compose files stand for.
#[derive(Debug, Default)]
pub struct StackReferences {
    /// The IDs of the networks that exist.
    pub(super) networks: BTreeMap<String, String>,
    secrets: BTreeMap<String, PayloadVersion>,
    configs: BTreeMap<String, PayloadVersion>,
}

impl StackReferences {
    /// Records the ID of a network that was just created.
    pub fn add_network(&mut self, name: String, id: String) {
        self.networks.insert(name, id);
    }

    /// Records the version that services get for the name of a secret or config.
    pub fn add(&mut self, kind: PayloadKind, name: &str, version: PayloadVersion) {
        let versions = match kind {
            PayloadKind::Secret => &mut self.secrets,
            PayloadKind::Config => &mut self.configs,
        };
        versions.insert(name.to_owned(), version);
    }

    /// Returns the IDs of all secrets and configs of the files, including those that no service uses.
    pub fn payload_ids(&self) -> Vec<String> {
        let versions = self.secrets.values().chain(self.configs.values());
        versions.map(|version| version.id.clone()).collect()
    }

    /// Returns a spec with the IDs of all objects that exist.
    pub(super) fn resolve(&self, spec: &ServiceSpec) -> ServiceSpec {
        let mut spec = spec.clone();
        for network in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
            network.target = self.networks.get(&network.target).unwrap_or(&network.target).clone();
        }
        let Some(container) = spec.container_mut() else { return spec };
        let secrets = container
            .secrets
            .iter_mut()
            .map(|one| (&self.secrets, &mut one.secret_id, &mut one.secret_name));
        let configs = container
            .configs
            .iter_mut()
            .map(|one| (&self.configs, &mut one.config_id, &mut one.config_name));
        for (versions, id, name) in secrets.chain(configs) {
            if let Some(version) = versions.get(name) {
                id.clone_from(&version.id);
                name.clone_from(&version.name);
            }
        }
        let account = container.privileges.as_mut().and_then(|all| all.credential_spec.as_mut());
        if let Some(Source::Config(config)) = account.and_then(|account| account.source.as_mut())
            && let Some(version) = self.configs.get(config)
        {
            config.clone_from(&version.id);
        }
        spec
    }
}

/// Removes the references to secrets and configs that do not exist yet, so that a manager can check the rest.
pub fn remove_unresolved(spec: &mut ServiceSpec) {
    let Some(container) = spec.container_mut() else { return };
    container.secrets.retain(|secret| !secret.secret_id.is_empty());
    container.configs.retain(|config| !config.config_id.is_empty());
    if let Some(privileges) = &mut container.privileges {
        privileges
            .credential_spec
            .take_if(|account| account.source == Some(Source::Config(String::new())));
    }
}
