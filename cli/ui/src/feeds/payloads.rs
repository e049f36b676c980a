//! The names of secrets and configs, and the services that use them.
//!
//! A payload is a secret or a config. Both are held in the type `Secret`.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::Timestamp;
use protocol::wire::{ListServicesRequest, Secret, Service};
use swarm_client::{
    Client, Error,
    payload::{
        PayloadKind,
        versions::{name, shared_name},
    },
};

/// A secret or a config, without its data.
pub(crate) struct PayloadRow {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) created_at: Option<Timestamp>,
    pub(crate) users: BTreeSet<String>,
}

/// All secrets and configs that could be listed.
#[derive(Default)]
pub(crate) struct PayloadList {
    pub(crate) rows: Vec<PayloadRow>,
    /// Why the secrets or the configs are missing.
    pub(crate) failure: Option<Error>,
}

/// The names of services, by their references to payloads. Containers refer to IDs, and routes to
/// the name of the secret with their certificate.
type UsersByReference<'s> = BTreeMap<&'s str, BTreeSet<String>>;

/// Lists secrets and configs by name, with their users. If one kind cannot be listed, the other is
/// still returned.
pub(super) async fn read(mut client: Client) -> Result<PayloadList, Error> {
    let listed = client.control.list_services(ListServicesRequest::default()).await?.into_inner();
    let users = users_by_reference(&listed.services);

    let mut list = PayloadList::default();
    for kind in [PayloadKind::Secret, PayloadKind::Config] {
        match client.payloads(kind, Default::default()).await {
            Ok(payloads) => {
                list.rows.extend(payloads.iter().map(|payload| row(kind, payload, &users)));
            }
            Err(error) => list.failure = Some(error),
        }
    }

    list.rows.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(list)
}

/// Maps each reference to a secret or config to the names of the services that have the reference. Containers refer
/// to IDs, and routes to the name of a secret. The map saves a search through all specs for each payload.
fn users_by_reference(services: &[Service]) -> UsersByReference<'_> {
    let mut users = UsersByReference::new();
    for spec in services.iter().filter_map(|service| service.spec.as_ref()) {
        let Some(container) = spec.container() else { continue };
        let secrets = container.secrets.iter().map(|secret| secret.secret_id.as_str());
        let configs = container.configs.iter().map(|config| config.config_id.as_str());
        let certificates = spec.http.iter().flat_map(|route| route.secrets());

        for reference in secrets.chain(configs).chain(certificates) {
            users.entry(reference).or_default().insert(spec.name().to_owned());
        }
    }
    users
}

/// Describes a payload, with the services that mount it or use it as the certificate of a route.
fn row(kind: PayloadKind, payload: &Secret, all_users: &UsersByReference<'_>) -> PayloadRow {
    let mut users = all_users.get(payload.id.as_str()).cloned().unwrap_or_default();
    // A route refers to its certificate by the name that all versions of the secret share, not by ID.
    if kind == PayloadKind::Secret
        && let Some(with_route) = all_users.get(shared_name(payload))
    {
        users.extend(with_route.iter().cloned());
    }

    PayloadRow {
        name: name(payload).to_owned(),
        kind: kind.noun(),
        created_at: payload.meta.and_then(|meta| meta.created_at),
        users,
    }
}
