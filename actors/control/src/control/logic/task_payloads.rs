//! Does with the templates, secrets and configs of a service what a node does for each task. What
//! would fail on every node is refused before the service has tasks.

use actors_state::store::View;
use bytes::Bytes;
use protocol::{
    id::{ConfigId, SecretId},
    template::{Context, Expansion, InvalidPayload, PayloadValues},
    wire::{ConfigReference, Driver, SecretReference, ServiceSpec, config_reference::Target},
};

use crate::control::{
    Error,
    validate::{ValidService, sample_context},
};

/// A secret or config that a spec refers to.
struct StoredPayload<'a> {
    kind: &'static str,
    name: &'a str,
    data: &'a Bytes,
    templating: Option<&'a Driver>,
}

/// Checks the spec for the service `id`, which may be new. Call it before the transaction: templates
/// can take long, and the store shares its thread with raft. The data of a payload never changes.
pub fn check(view: &View, id: &str, valid: &ValidService) -> Result<(), Error> {
    let old = view.service(&id.into()).map(|service| &*service.spec);
    // The transaction reports missing references.
    match check_change(view, old, valid.spec()) {
        Err(Error::NotFound(_)) => Ok(()),
        verdict => verdict,
    }
}

/// Only a change that reaches the tasks is checked, so that a service can always be scaled.
fn check_change(view: &View, old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Result<(), Error> {
    let is_same = |old: &ServiceSpec| old.task == spec.task && old.annotations == spec.annotations;
    let Some(container) = spec.container().filter(|_| !old.is_some_and(is_same)) else {
        return Ok(());
    };
    let labels = spec.annotations.as_ref().map(|annotations| annotations.labels.clone());
    let context = Context { service_labels: labels.unwrap_or_default(), ..sample_context(spec) };
    let mut expansion = Expansion::new(&context);
    expansion.container(container).map_err(|error| Error::invalid(error.to_string()))?;
    let values = PayloadValues::of_container(
        container,
        |reference| secret(view, reference).map(|secret| secret.data.clone()),
        |reference| config(view, reference).map(|config| config.data.clone()),
    )?;
    let secrets = container.secrets.iter().map(|reference| secret(view, reference));
    let files = container.configs.iter().filter(|one| matches!(one.target, Some(Target::File(_))));
    for payload in secrets.chain(files.map(|reference| config(view, reference))) {
        let StoredPayload { kind, name, data, templating } = payload?;
        match expansion.payload(data, templating, &values) {
            Ok(_) => {}
            Err(InvalidPayload::Template(error)) if error.depends_on_values() => {}
            Err(error @ InvalidPayload::TooLarge) => return Err(Error::invalid(error.to_string())),
            Err(error) => {
                let text = format!("failed to expand templated {kind} {name}: {error}");
                return Err(Error::invalid(text));
            }
        }
    }
    Ok(())
}

fn secret<'a>(view: &'a View, reference: &SecretReference) -> Result<StoredPayload<'a>, Error> {
    let missing = || Error::not_found("secret", &reference.secret_id);
    let secret = view.secret(&SecretId::from(&*reference.secret_id)).ok_or_else(missing)?;
    let spec = secret.body.spec.as_ref().ok_or_else(missing)?;
    let (data, templating) = (&spec.data, spec.templating.as_ref());
    Ok(StoredPayload { kind: "secret", name: secret.name(), data, templating })
}

fn config<'a>(view: &'a View, reference: &ConfigReference) -> Result<StoredPayload<'a>, Error> {
    let missing = || Error::not_found("config", &reference.config_id);
    let config = view.config(&ConfigId::from(&*reference.config_id)).ok_or_else(missing)?;
    let spec = config.body.spec.as_ref().ok_or_else(missing)?;
    let (data, templating) = (&spec.data, spec.templating.as_ref());
    Ok(StoredPayload { kind: "config", name: config.name(), data, templating })
}
