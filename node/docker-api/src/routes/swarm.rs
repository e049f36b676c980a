//! `/swarm`.

use axum::response::Response;
use http::StatusCode;
use prost::Message;
use protocol::{
    swarm::{
        AwaitKeyFilesRequest, AwaitKeyFilesResponse, InitClusterRequest, InitClusterResponse,
        JoinClusterRequest, LeaveClusterRequest, UnlockManagerRequest,
    },
    unlock_key::UnlockKey,
    wire::{
        ClusterSpec, GetUnlockKeyRequest, GetUnlockKeyResponse, KeyRotation, UpdateClusterRequest,
        UpdateClusterResponse,
    },
};
use serde_json::json;

use crate::{
    GrpcCalls,
    call::{Call, JsonBody},
    cluster::unary,
    error::{Error, Result},
    json::{InitialSpec, Json, SwarmInfo},
    response,
};

const HAS_CLUSTER: &str = "This node is already part of a swarm. Use \"docker swarm leave\" to leave \
                           this swarm and join another one.";
const NO_MEMBER: &str = "This node is not part of a swarm";

pub(super) async fn inspect(call: Call) -> Result<Response> {
    let control = call.control().await?;
    let cluster = control.cluster().await?;
    Ok(response::object(SwarmInfo(cluster, control.member.tls_info.borrow().clone())))
}

pub(super) async fn update(call: Call, body: JsonBody) -> Result<()> {
    let cluster_version = call.object_version("swarm")?;
    let rotation = KeyRotation {
        worker_join_token: call.strict_flag("rotateWorkerToken")?,
        manager_join_token: call.strict_flag("rotateManagerToken")?,
        manager_unlock_key: call.strict_flag("rotateManagerUnlockKey")?,
    };
    let control = call.control().await?;
    let cluster = control.cluster().await?;

    let mut spec = cluster.spec;
    let had_autolock = has_autolock(spec.as_ref());
    spec.read(&body.0)?;
    let changes_unlock_key =
        had_autolock != has_autolock(spec.as_ref()) || rotation.manager_unlock_key;

    let rotation = Some(rotation);
    let request = UpdateClusterRequest { cluster_id: cluster.id, cluster_version, spec, rotation };
    let updated: UpdateClusterResponse = control.call("UpdateCluster", request).await?;

    let new_version = updated.cluster.and_then(|cluster| cluster.meta?.version);
    if changes_unlock_key && let Some(version) = new_version {
        await_key_files(&control.calls, version.index).await?;
    }
    Ok(())
}

fn has_autolock(spec: Option<&ClusterSpec>) -> bool {
    let encryption = spec.and_then(|spec| spec.encryption_config);
    encryption.is_some_and(|encryption| encryption.auto_lock_managers)
}

/// Waits until the managers have rewritten their key files for this version of the cluster. Until
/// then, a manager that restarts still needs the former unlock key.
async fn await_key_files(calls: &GrpcCalls, cluster_version: u64) -> Result<()> {
    let path = "/swarm.v1.LocalManager/AwaitKeyFiles".to_owned();
    let AwaitKeyFilesResponse { failures, .. } =
        unary(calls, path, AwaitKeyFilesRequest { cluster_version }).await?;
    if failures.is_empty() {
        return Ok(());
    }

    let failures = failures.join("; ");
    Err(Error::unavailable(format!("{failures}; `docker swarm unlock-key` prints the key")))
}

async fn change<R: Message + Default + 'static>(
    call: &Call,
    method: &str,
    request: impl Message + 'static,
) -> Result<R> {
    let path = format!("/swarm.v1.LocalNode/{method}");
    let answer = unary(&call.as_client(&call.socket.api.config.local_node), path, request).await;
    answer.map_err(|status| Error::plain(&status))
}

async fn check_has_no_cluster(call: &Call) -> Result<()> {
    call.member().await?.map_or(Ok(()), |_| Err(Error::unavailable(HAS_CLUSTER)))
}

pub(super) async fn init(call: Call, body: JsonBody) -> Result<Response> {
    let request: InitClusterRequest = body.read()?;
    body.read::<InitialSpec>()?;
    let is_new = !request.force_new_cluster || call.member().await?.is_none();
    if is_new {
        check_has_no_cluster(&call).await?;
    }
    let InitClusterResponse { node_id } = change(&call, "InitCluster", request).await?;
    let applied = apply_initial_spec(&call, &body).await;
    if is_new && applied.is_err() {
        // The cluster would lack a setting that the client relies on.
        change::<()>(&call, "LeaveCluster", LeaveClusterRequest { force: true }).await?;
    }
    applied.map(|()| response::object(node_id))
}

async fn apply_initial_spec(call: &Call, body: &JsonBody) -> Result<()> {
    let control = call.control().await?;
    let cluster = control.cluster().await?;
    let mut spec = InitialSpec(cluster.spec.unwrap_or_default());
    spec.read(&body.0)?;
    let cluster_version = cluster.meta.and_then(|meta| meta.version);
    let (cluster_id, spec) = (cluster.id, Some(spec.0));
    let request = UpdateClusterRequest { cluster_id, cluster_version, spec, rotation: None };
    control.write("UpdateCluster", request).await
}

pub(super) async fn join(call: Call, body: JsonBody) -> Result<()> {
    let request: JoinClusterRequest = body.read()?;
    check_has_no_cluster(&call).await?;
    change(&call, "JoinCluster", request).await
}

pub(super) async fn leave(call: Call) -> Result<()> {
    if matches!(call.member().await, Ok(None)) && !call.is_locked() {
        return Err(Error::unavailable(NO_MEMBER));
    }
    change(&call, "LeaveCluster", LeaveClusterRequest { force: call.flag("force") }).await
}

/// Answers with the cluster's unlock key. While no leader answers, an operator gets the key that
/// this manager knows; a task does not.
pub(super) async fn unlock_key(call: Call) -> Result<Response> {
    let calls = call.control().await?.calls;
    let ask = |path: &str| unary(&calls, path.to_owned(), GetUnlockKeyRequest {});
    let answer: GetUnlockKeyResponse = match ask("/docker.swarmkit.v1.CA/GetUnlockKey").await {
        Err(status) if status.code() == tonic::Code::Unavailable && call.socket.task.is_none() => {
            ask("/swarm.v1.LocalManager/GetLocalUnlockKey").await.map_err(|_| status)?
        }
        answer => answer?,
    };

    let key = answer.unlock_key[..].try_into().map(|key| UnlockKey(key).to_string());
    Ok(response::value(StatusCode::OK, &json!({ "UnlockKey": key.unwrap_or_default() })))
}

pub(super) async fn unlock(call: Call, body: JsonBody) -> Result<()> {
    change(&call, "UnlockManager", body.read::<UnlockManagerRequest>()?).await
}
