//! The flags that refer to other objects by name, which a manager must resolve.

use std::collections::BTreeMap;

use clap::Args;
use protocol::wire::{
    ConfigReference, NetworkAttachmentConfig, RuntimeTarget, SecretReference, ServiceSpec,
    config_reference, privileges::credential_spec::Source, secret_reference,
};
use swarm_client::{
    Client, Error,
    payload::{PayloadKind, versions},
};

use super::{
    changes::ServiceChanges,
    edit::{add, each},
    parts::{container, task},
    security::set_credentials,
};
use crate::value::{self, Invalid, List, Reference};

/// The references of a new service.
#[derive(Args)]
pub(super) struct NewReferences {
    /// Networks of the tasks (ID or name, or name=backend,alias=db)
    #[arg(long, allow_hyphen_values = true, value_parser = value::records)]
    network: Option<Vec<List>>,
    /// Secrets that tasks get as files (name or name:file, or source=key,target=key.pem,mode=0400)
    #[arg(long, allow_hyphen_values = true, value_parser = value::records)]
    secret: Option<Vec<List>>,
    /// Configs that tasks get as files (same syntax as --secret)
    #[arg(long, allow_hyphen_values = true, value_parser = value::records)]
    config: Option<Vec<List>>,
}

/// The changed references of a service.
#[derive(Args)]
pub(super) struct ChangedReferences {
    /// Networks of the tasks (ID or name, or name=backend,alias=db)
    #[arg(long, allow_hyphen_values = true, value_parser = value::records)]
    network: Option<Vec<List>>,
    /// Add networks
    #[arg(long, allow_hyphen_values = true, value_parser = value::records)]
    network_add: Option<Vec<List>>,
    /// Remove networks
    #[arg(long, allow_hyphen_values = true)]
    network_rm: Option<Vec<List>>,
    /// Add secrets (name or name:file, or source=key,target=key.pem,mode=0400)
    #[arg(long, visible_alias = "secret-add")]
    #[arg(allow_hyphen_values = true, value_parser = value::records)]
    add_secret: Option<Vec<List>>,
    /// Remove secrets
    #[arg(long, visible_alias = "secret-rm", allow_hyphen_values = true)]
    rm_secret: Option<Vec<List>>,
    /// Add configs (same syntax as --secret-add)
    #[arg(long, visible_alias = "config-add")]
    #[arg(allow_hyphen_values = true, value_parser = value::records)]
    add_config: Option<Vec<List>>,
    /// Remove configs
    #[arg(long, visible_alias = "config-rm", allow_hyphen_values = true)]
    rm_config: Option<Vec<List>>,
    /// Use the newest versions of all secrets (`secret create --replace`)
    #[arg(long)]
    refresh_secrets: bool,
    /// Use the newest versions of all configs (`config create --replace`)
    #[arg(long)]
    refresh_configs: bool,
}

/// The references of the flags, parsed and not resolved yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct References {
    /// The networks that replace the present ones.
    networks: Option<Vec<NetworkAttachmentConfig>>,
    networks_added: Vec<NetworkAttachmentConfig>,
    networks_removed: Vec<NetworkAttachmentConfig>,
    secrets: Vec<Reference>,
    secrets_removed: Vec<String>,
    configs: Vec<Reference>,
    configs_removed: Vec<String>,
    refresh_secrets: bool,
    refresh_configs: bool,
    /// The config that describes the account of Windows containers.
    credential_config: Option<String>,
}

fn read(kind: &str, flag: Option<&[List]>) -> Result<Vec<Reference>, Invalid> {
    let items = List::join(flag).unwrap_or_default();
    items.iter().map(|item| value::reference(kind, item)).collect()
}

fn networks(flag: Option<&[List]>) -> Result<Option<Vec<NetworkAttachmentConfig>>, Invalid> {
    List::join(flag).map(|items| each(value::attachment)(&items)).transpose()
}

impl References {
    pub(super) fn of_new(flags: &NewReferences, changes: &ServiceChanges) -> Result<Self, Error> {
        Ok(Self {
            networks: networks(flags.network.as_deref())?,
            secrets: read("secret", flags.secret.as_deref())?,
            configs: read("config", flags.config.as_deref())?,
            credential_config: changes.credential_config(),
            ..Self::default()
        })
    }

    pub(super) fn of_update(
        flags: &ChangedReferences,
        changes: &ServiceChanges,
    ) -> Result<Self, Error> {
        Ok(Self {
            networks: networks(flags.network.as_deref())?,
            networks_added: networks(flags.network_add.as_deref())?.unwrap_or_default(),
            networks_removed: networks(flags.network_rm.as_deref())?.unwrap_or_default(),
            secrets: read("secret", flags.add_secret.as_deref())?,
            secrets_removed: List::join(flags.rm_secret.as_deref()).unwrap_or_default(),
            configs: read("config", flags.add_config.as_deref())?,
            configs_removed: List::join(flags.rm_config.as_deref()).unwrap_or_default(),
            refresh_secrets: flags.refresh_secrets,
            refresh_configs: flags.refresh_configs,
            credential_config: changes.credential_config(),
        })
    }

    /// Resolves the references and writes them into a spec. Removals come first, so that one command
    /// can replace a reference. Returns the warning about networks that are dropped.
    pub(crate) async fn apply(
        &self,
        client: &mut Client,
        spec: &mut ServiceSpec,
    ) -> Result<Option<String>, Error> {
        let warning = self.apply_networks(client, &mut task(spec).networks).await?;
        let container = container(spec)?;
        self.apply_secrets(client, &mut container.secrets).await?;
        self.apply_configs(client, &mut container.configs).await?;
        if let Some(name) = &self.credential_config {
            let target = config_reference::Target::Runtime(RuntimeTarget {});
            let config = config(client, name, target).await?;
            set_credentials(container, Source::Config(config.config_id.clone()), Some(config));
        }
        Ok(warning)
    }

    async fn apply_networks(
        &self,
        client: &mut Client,
        networks: &mut Vec<NetworkAttachmentConfig>,
    ) -> Result<Option<String>, Error> {
        let mut names = BTreeMap::new();
        if self.networks.is_some() || !self.networks_removed.is_empty() {
            for NetworkAttachmentConfig { target, .. } in &*networks {
                let spec = client.network(target).await?.spec.unwrap_or_default();
                names.insert(target.clone(), spec.annotations.unwrap_or_default().name);
            }
        }
        let name =
            |one: &NetworkAttachmentConfig| names.get(&one.target).unwrap_or(&one.target).clone();
        let before: Vec<_> = networks.iter().map(name).collect();
        if let Some(replacement) = &self.networks {
            *networks = resolved(client, replacement).await?;
        }
        let removed: Vec<_> = self.networks_removed.iter().map(|one| one.target.clone()).collect();
        value::remove("network-rm", networks, &removed, name, |text, one| {
            one.target == text || name(one).eq_ignore_ascii_case(text)
        })?;
        add(networks, resolved(client, &self.networks_added).await?, |one| one.target.clone());
        let after = networks.iter().map(name);
        let warning = value::dropped_warning("network", Some("network-add"), before, after);
        Ok(warning.filter(|_| self.networks.is_some()))
    }

    async fn apply_secrets(
        &self,
        client: &mut Client,
        secrets: &mut Vec<SecretReference>,
    ) -> Result<(), Error> {
        let name = |one: &SecretReference| one.secret_name.clone();
        remove_payloads(client, PayloadKind::Secret, secrets, &self.secrets_removed, name).await?;
        if self.refresh_secrets {
            for one in &mut *secrets {
                let SecretReference { secret_id, secret_name, .. } = one;
                client.refresh(PayloadKind::Secret, secret_id, secret_name).await?;
            }
        }
        for Reference { name, file } in &self.secrets {
            let secret = client.newest_payload(PayloadKind::Secret, name).await?;
            secrets.push(SecretReference {
                secret_name: versions::name(&secret).to_owned(),
                secret_id: secret.id,
                target: Some(secret_reference::Target::File(file.clone())),
            });
        }
        Ok(())
    }

    async fn apply_configs(
        &self,
        client: &mut Client,
        configs: &mut Vec<ConfigReference>,
    ) -> Result<(), Error> {
        let name = |one: &ConfigReference| one.config_name.clone();
        remove_payloads(client, PayloadKind::Config, configs, &self.configs_removed, name).await?;
        if self.refresh_configs {
            // The account of Windows containers names its config a second time, so that one stays.
            let is_file = |one: &&mut ConfigReference| {
                matches!(one.target, Some(config_reference::Target::File(_)))
            };
            for one in configs.iter_mut().filter(is_file) {
                let ConfigReference { config_id, config_name, .. } = one;
                client.refresh(PayloadKind::Config, config_id, config_name).await?;
            }
        }
        for Reference { name, file } in &self.configs {
            let target = config_reference::Target::File(file.clone());
            configs.push(config(client, name, target).await?);
        }
        Ok(())
    }
}

/// Removes the references to all versions of the secrets or configs with some names.
async fn remove_payloads<T>(
    client: &mut Client,
    kind: PayloadKind,
    references: &mut Vec<T>,
    names: &[String],
    name_of: impl Fn(&T) -> String,
) -> Result<(), Error> {
    let mut versions = BTreeMap::new();
    for name in names {
        versions.insert(name.as_str(), client.version_names(kind, name).await?);
    }
    let is_version = |name: &str, one: &T| versions[name].contains(&name_of(one));
    Ok(value::remove(&format!("{}-rm", kind.noun()), references, names, &name_of, is_version)?)
}

/// Returns a reference to the newest version of a config.
async fn config(
    client: &mut Client,
    name: &str,
    target: config_reference::Target,
) -> Result<ConfigReference, Error> {
    let config = client.newest_payload(PayloadKind::Config, name).await?;
    let config_name = versions::name(&config).to_owned();
    Ok(ConfigReference { config_id: config.id, config_name, target: Some(target) })
}

/// Replaces the names of networks by their IDs.
async fn resolved(
    client: &mut Client,
    networks: &[NetworkAttachmentConfig],
) -> Result<Vec<NetworkAttachmentConfig>, Error> {
    let mut resolved = networks.to_vec();
    for network in &mut resolved {
        network.target = client.network(&network.target).await?.id;
    }
    Ok(resolved)
}
