//! Calls for secrets and configs. The messages of both have the same encoding, except that a config has no
//! driver, so those of secrets serve for configs, too.

use protocol::wire::{
    CreateSecretRequest, CreateSecretResponse, ListSecretsRequest, ListSecretsResponse,
    RemoveSecretRequest, RemoveSecretResponse, Secret, SecretSpec, UpdateSecretRequest,
    UpdateSecretResponse, Version, list_secrets_request::Filters,
};
use tonic::Code;

use super::{PayloadKind, versions};
use crate::{connect::Client, error::Error, resolve::only};

impl Client {
    /// Returns the secrets or configs that match any of the names and IDs, and all labels.
    pub async fn payloads(
        &mut self,
        kind: PayloadKind,
        filters: Filters,
    ) -> Result<Vec<Secret>, Error> {
        let request = ListSecretsRequest { filters: Some(filters) };
        let method = format!("List{}s", kind.name());
        let answer: ListSecretsResponse = self.call(&method, request).await?;
        Ok(answer.secrets)
    }

    /// Creates a secret or config, and returns its ID.
    pub async fn create_payload(
        &mut self,
        kind: PayloadKind,
        spec: SecretSpec,
    ) -> Result<String, Error> {
        let request = CreateSecretRequest { spec: Some(spec) };
        let answer: CreateSecretResponse = self.call(&kind.method("Create"), request).await?;
        Ok(answer.secret.unwrap_or_default().id)
    }

    /// Writes the labels of an object, which has the version at which it was read.
    pub async fn update_payload(&mut self, kind: PayloadKind, object: Secret) -> Result<(), Error> {
        let secret_version = object.meta.and_then(|meta| meta.version);
        let request =
            UpdateSecretRequest { secret_id: object.id, secret_version, spec: object.spec };
        let _: UpdateSecretResponse = self.call(&kind.method("Update"), request).await?;
        Ok(())
    }

    /// Removes a secret or config by its ID.
    pub async fn remove_payload(&mut self, kind: PayloadKind, id: &str) -> Result<(), Error> {
        let request = RemoveSecretRequest { secret_id: id.to_owned() };
        let _: RemoveSecretResponse = self.call(&kind.method("Remove"), request).await?;
        Ok(())
    }

    /// Whether an object has the data of a spec. Managers never return the data of a secret, but they
    /// compare it before they check the version of an update. An update of a version that no object
    /// has thus tells the answer and writes nothing.
    pub async fn has_data(
        &mut self,
        kind: PayloadKind,
        object: &Secret,
        spec: &SecretSpec,
    ) -> Result<bool, Error> {
        let mut probe = object.clone();
        probe.meta.get_or_insert_default().version = Some(Version { index: u64::MAX });
        probe.spec.get_or_insert_default().data = spec.data.clone();
        match self.update_payload(kind, probe).await {
            Err(Error::Status(status)) if status.code() == Code::InvalidArgument => Ok(false),
            Err(error) if !error.is_conflict() => Err(error),
            Ok(()) | Err(_) => Ok(true),
        }
    }

    /// Finds a secret or config by its ID, else by its name, else by the beginning of its ID.
    pub async fn payload(&mut self, kind: PayloadKind, name: &str) -> Result<Secret, Error> {
        let names = vec![name.to_owned()];
        // An empty prefix would match every object.
        let id_prefixes = if name.is_empty() { Vec::new() } else { names.clone() };
        let filters = Filters { names, id_prefixes, ..Filters::default() };
        let mut found = self.payloads(kind, filters).await?;
        let exact = found.iter().position(|one| one.id == name);
        let exact = exact.or_else(|| found.iter().position(|one| versions::name(one) == name));
        match exact {
            Some(index) => Ok(found.swap_remove(index)),
            None => only(kind.noun(), name, found),
        }
    }

    /// Finds the secret or config that a service gets for a name: the newest version.
    pub async fn newest_payload(&mut self, kind: PayloadKind, name: &str) -> Result<Secret, Error> {
        let found = self.payloads(kind, versions::filters(name)).await?;
        let newest = versions::newest(name, &found);
        // The name can also be that of a single version.
        let newest = newest.or_else(|| found.iter().find(|one| versions::name(one) == name));
        let missing = || Error::usage(format!("{} not found: {name}", kind.noun()));
        newest.cloned().ok_or_else(missing)
    }

    /// Moves the reference of a service, an ID and a name, to the newest version.
    pub async fn refresh(
        &mut self,
        kind: PayloadKind,
        id: &mut String,
        name: &mut String,
    ) -> Result<(), Error> {
        let found = self.payloads(kind, versions::filters(name)).await?;
        if let Some(newest) = versions::newest_of(id, &found) {
            id.clone_from(&newest.id);
            versions::name(newest).clone_into(name);
        }
        Ok(())
    }

    /// Returns the names of all versions that share a name.
    pub async fn version_names(
        &mut self,
        kind: PayloadKind,
        name: &str,
    ) -> Result<Vec<String>, Error> {
        let found = self.payloads(kind, versions::filters(name)).await?;
        let same = found.iter().filter(|one| versions::shared_name(one) == name);
        Ok(same.map(|one| versions::name(one).to_owned()).collect())
    }
}
