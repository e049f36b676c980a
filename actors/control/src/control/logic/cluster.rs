//! Updates of the cluster settings, and the response that shows them: see `docs/internals/design/control.md`.

use std::sync::Arc;

use actors_placement::{docker::docker_manager, singleton::is_live};
use actors_security::ca::logic::calls::MANAGER_KEYS;
use actors_sessions::overlay::logic::encryption_obstacle;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::ClusterId,
    image::is_host,
    objects::{Cluster, Task},
    settings::CLUSTER,
    token::{InvalidToken, JoinToken},
    unlock_key::UnlockKey,
    wire::{ClusterSpec, EncryptionKey, KeyRotation, RootCa, node_status},
};
use rand::CryptoRng;

use super::{docker_managers::check_settings, node};
use crate::control::{Error, validate::ValidCluster};

pub use actors_state::redaction::cluster as to_response;

/// The shortest certificate validity that SwarmKit's managers accept, in seconds.
const SWARMKIT_EXPIRY_MIN: i64 = 60 * 60;

/// Returns a cluster by its id.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Cluster>, Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    view.cluster(&ClusterId::from(id)).ok_or_else(|| Error::not_found("cluster", id))
}

/// Replaces the spec of a cluster that was read at `version`. `rotation` selects the secrets to replace.
///
/// The update also drops removed nodes whose certificates expired long before `now`.
pub fn update(
    transaction: &mut Transaction,
    id: &str,
    version: u64,
    valid: ValidCluster,
    rotation: KeyRotation,
    now: Timestamp,
    random: &mut impl CryptoRng,
) -> Result<(), Error> {
    let stored = get(transaction, id)?.clone();
    let (mut spec, root) = valid.into_parts(&stored.root_ca)?;
    check_expiry(transaction, &stored.spec, &spec)?;
    check_settings(transaction, CLUSTER, Some(&stored.spec), &spec)?;

    keep_omitted_settings(&stored.spec, &mut spec);
    super::http::check_cluster(transaction, &spec)?;
    let starts_encryption =
        spec.encrypt_networks == Some(true) && stored.spec.encrypt_networks != Some(true);
    if starts_encryption {
        check_encryption(transaction)?;
    }
    spec.data_key_request = spec.data_key_request.min(version).max(stored.spec.data_key_request);

    let mut tokens = stored.root_ca.join_tokens.clone().unwrap_or_default();
    if rotation.worker_join_token {
        tokens.worker = rotated(&tokens.worker, random)?;
    }
    if rotation.manager_join_token {
        tokens.manager = rotated(&tokens.manager, random)?;
    }

    let mut cluster = Cluster::clone(&stored);
    cluster.meta.version = version;
    let rest = Arc::make_mut(&mut cluster.rest);
    set_unlock_key(&mut rest.unlock_keys, &spec, rotation.manager_unlock_key, random)?;
    node::prune(&mut rest.blacklisted_certificates, now, node::REMOVED_NODES_MAX);
    cluster.spec = Arc::new(spec);
    cluster.root_ca = Arc::new(RootCa { join_tokens: Some(tokens), ..root });
    Ok(transaction.update(cluster)?)
}

/// Copies each setting that the new spec omits from the stored spec, so that a client such as Docker's does not reset the
/// settings that it does not know.
fn keep_omitted_settings(stored: &ClusterSpec, spec: &mut ClusterSpec) {
    spec.exec = spec.exec.or(stored.exec);
    spec.task_docker_api = spec.task_docker_api.or(stored.task_docker_api);
    spec.encrypt_networks = spec.encrypt_networks.or(stored.encrypt_networks);
    spec.publish_ipv6 = spec.publish_ipv6.or(stored.publish_ipv6);
    spec.require_volumes = spec.require_volumes.or(stored.require_volumes);
    if spec.http.is_none() {
        spec.http.clone_from(&stored.http);
    }
}

/// Refuses to turn on the encryption of all networks while a node with containers in unencrypted overlay networks
/// cannot follow. A node that cannot encrypt would lose these networks, and a node that is down may keep sending plain
/// text.
fn check_encryption(view: &View) -> Result<(), Error> {
    for node in view.nodes() {
        let obstacle = if node.status.state() == node_status::State::Down {
            Some("it is down, so they may go on in plain text".to_owned())
        } else {
            encryption_obstacle(node)
        };
        let Some(reason) = obstacle else { continue };

        if view.tasks_on_node(&node.id).any(|task| uses_plain_overlay(task)) {
            return Err(Error::FailedPrecondition(format!(
                "node {} has containers in overlay networks, and {reason}; correct that, or drain \
                 or remove the node",
                node.id
            )));
        }
    }
    Ok(())
}

/// Whether a task is a live container in an overlay network that is not encrypted. A task with the image `host` is a
/// plain process, and does not count.
fn uses_plain_overlay(task: &Task) -> bool {
    let is_process = task.spec.container().is_some_and(|container| is_host(&container.image));
    if is_process || !is_live(task) {
        return false;
    }

    let mut networks = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    networks.any(|network| network.is_overlay() && !network.is_encrypted())
}

/// Managers lock their keys as long as the cluster has an unlock key.
fn set_unlock_key(
    keys: &mut Vec<EncryptionKey>,
    spec: &ClusterSpec,
    rotates: bool,
    random: &mut impl CryptoRng,
) -> Result<(), Error> {
    let locks = spec.encryption_config.is_some_and(|config| config.auto_lock_managers);
    if rotates && !locks {
        let text = "the cluster has no unlock key to rotate: turn autolock on";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }
    keys.retain(|key| key.subsystem != MANAGER_KEYS || locks && !rotates);
    if locks && keys.iter().all(|key| key.subsystem != MANAGER_KEYS) {
        let mut key = vec![0; size_of::<UnlockKey>()];
        random.fill_bytes(&mut key);
        keys.push(EncryptionKey {
            subsystem: MANAGER_KEYS.into(),
            key: key.into(),
            ..Default::default()
        });
    }
    Ok(())
}

/// Rejects a certificate validity that is too short for SwarmKit's managers: as leaders, they would reject
/// every later update of the cluster.
fn check_expiry(view: &View, before: &ClusterSpec, after: &ClusterSpec) -> Result<(), Error> {
    let expiry = |spec: &ClusterSpec| spec.ca_config.as_ref()?.node_cert_expiry;
    let is_too_short = expiry(after).is_some_and(|expiry| expiry.seconds < SWARMKIT_EXPIRY_MIN);
    if is_too_short && expiry(after) != expiry(before) && docker_manager(view).is_some() {
        return Err(Error::FailedPrecondition(
            "minimum certificate expiry time is 1h0m0s in a cluster with managers of Docker or SwarmKit"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Returns the token with a new secret. The old token no longer admits nodes.
fn rotated(token: &str, random: &mut impl CryptoRng) -> Result<String, Error> {
    let token: JoinToken = token.parse().map_err(|error: InvalidToken| {
        Error::Internal(format!("the stored join token cannot be read: {error}"))
    })?;
    Ok(token.rotated(random).to_string())
}
