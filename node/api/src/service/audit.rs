//! Which calls get a line in the audit log, and what it says about their requests.

use actors_state::store::View;
use http::{Request, Response};
use http_body_util::BodyExt;
use node_os::audit::{AuditClient, AuditLog, AuditTarget, AuditedCall};
use node_transport::socket::ControlClient;
use prost::Message;
use protocol::{
    id::Id,
    objects::Kind,
    operator::{Operator, OperatorRole},
    rpc::{self, Rpc},
    swarm::{
        ChangeRequest, ChangeSharingRequest, ExecInput, RemoveLocalVolumeRequest, RestoreRequest,
        SetNotificationsRequest, change_request::Change, exec_input::Input, restore_request::Scope,
    },
    wire::{
        Annotations, ClusterSpec, CreateResourceRequest, RemoveNetworkRequest, Resource,
        UpdateClusterRequest, UpdateResourceRequest,
    },
};
use tokio::sync::oneshot;
use tonic::{Code, Status, body::Body};
use tower::{ServiceExt, service_fn};

use super::{
    GrpcCalls,
    access::{CONTROL_SOCKET, IncomingCall},
    first_message::FirstMessage,
};

/// Where a request names its object.
#[derive(Clone, Copy)]
enum TargetField {
    Nowhere,
    /// The first field is the ID of an object of this kind.
    Id(Kind),
    /// The first field has the annotations, or a spec that begins with them.
    Annotations,
    Spec,
    /// The first field is a name.
    Name,
    /// The request is a deployment, a rollback or a command.
    Change,
    Cluster,
    Resource,
    Network,
    LocalVolume,
    Exec,
    /// The request has URLs, which are secrets.
    Notifications,
    /// The request changes the settings of backups, and may have their keys.
    BackupSettings,
    Restore,
    Sharing,
    UpdatedResource,
}

/// Returns `None` for reads, and for the calls with which nodes do their work.
#[expect(clippy::too_many_lines, reason = "one table of all calls")]
fn target_field(rpc: &Rpc) -> Option<TargetField> {
    use TargetField::{
        Annotations, Cluster, Exec, Id, LocalVolume, Name, Network, Notifications, Nowhere,
        Resource, Spec,
    };
    Some(match call_name(rpc) {
        "Control/CreateConfig"
        | "Control/CreateNetwork"
        | "Control/CreateSecret"
        | "Control/CreateService"
        | "Control/CreateVolume" => Spec,
        "Control/CreateExtension" => Annotations,
        "Control/CreateResource" => Resource,
        "Control/UpdateCluster" => Cluster,
        "Control/UpdateConfig" | "Control/RemoveConfig" => Id(Kind::Config),
        "Control/RemoveExtension" => Id(Kind::Extension),
        "Control/UpdateNode"
        | "Control/RemoveNode"
        | "ClusterBackups/ReportBackupImport"
        | "VolumeBackups/HandOver" => Id(Kind::Node),
        "Control/UpdateResource" => TargetField::UpdatedResource,
        "Control/RemoveResource" => Id(Kind::Resource),
        "Control/UpdateSecret" | "Control/RemoveSecret" => Id(Kind::Secret),
        "Control/UpdateService"
        | "Control/RemoveService"
        | "Updates/Pause"
        | "Updates/Resume"
        | "Updates/Promote"
        | "Updates/StartRun"
        | "Updates/StopRun"
        | "Updates/Rebalance" => Id(Kind::Service),
        "Control/RemoveTask" | "ResourceAllocator/DetachNetwork" => Id(Kind::Task),
        "Control/UpdateVolume" | "Control/RemoveVolume" => Id(Kind::Volume),
        "Control/RemoveNetwork" => Network,
        // These requests begin with the same fields.
        "LocalVolumes/RemoveLocalVolume"
        | "VolumeBackups/SaveGroup"
        | "VolumeBackups/RestoreGroup"
        | "VolumeData/MoveVolume"
        | "VolumeData/UseVolume"
        | "VolumeData/ReleaseVolume"
        | "VolumeData/ExportVolume"
        | "VolumeData/ImportVolume" => LocalVolume,
        "Exec/Run" => Exec,
        "Problems/SetNotifications" => Notifications,
        "Changes/Submit" => TargetField::Change,
        "ClusterBackups/InitBackups"
        | "ClusterBackups/SetBackupPolicy"
        | "ClusterBackups/TakeOverBackups" => TargetField::BackupSettings,
        "ClusterBackups/StartRestore" => TargetField::Restore,
        "Sharing/ChangeSharing" => TargetField::Sharing,
        "ClusterBackups/RunBackups"
        | "Stacks/Forget"
        | "HttpRoutes/RenewHost"
        | "FolderMerges/PreviewMerge"
        | "SentFolders/CompareFolder"
        | "VolumeMoves/CancelMove"
        | "ClusterImages/CommitPush"
        | "ClusterImages/RemoveImage"
        | "ClusterImages/UploadBlob" => Name,
        "Backups/Export"
        | "CA/GetUnlockKey"
        | "ClusterBackups/FetchBackupFile"
        | "ClusterBackups/GetBackupKeys"
        | "LocalManager/ExportLocal"
        | "LocalManager/GetLocalUnlockKey" => Nowhere,
        // A command that is refused here makes no other call that would get a line.
        "Permissions/Check" => Nowhere,
        "Dispatcher/Heartbeat"
        | "Dispatcher/Session"
        | "Dispatcher/UpdateTaskStatus"
        | "Dispatcher/UpdateVolumeStatus"
        | "ExecBroker/Attach"
        | "Ingress/Wake"
        | "LogBroker/PublishLogs"
        | "Networks/ListenNetworks"
        | "Raft/ProcessRaftMessage"
        | "Raft/StreamRaftMessage"
        | "Replication/Send" => return None,
        _ if rpc.is_read_only => return None,
        _ => Nowhere,
    })
}

/// The service without its package, and the method.
fn call_name(rpc: &Rpc) -> &'static str {
    rpc.path.rsplit('.').next().unwrap_or_default()
}

/// Whether the calls of a method get a line.
pub(super) fn is_audited(rpc: &Rpc) -> bool {
    target_field(rpc).is_some()
}

/// Whether a call opens a watch. Waiting clients open several a second, so a watch gets a line only
/// if its response has [`WatchesCluster`].
pub(super) fn is_watch(rpc: &Rpc) -> bool {
    call_name(rpc) == "Watch/Watch"
}

/// Marks the response to a watch that can carry the cluster object.
#[derive(Clone)]
pub(super) struct WatchesCluster;

/// Whether a call can return the join tokens to a client of this manager. Such a read is audited.
pub(super) fn reveals_tokens<B>(arrival: &IncomingCall, request: &Request<B>) -> bool {
    let reads_cluster =
        matches!(call_name(arrival.rpc), "Control/GetCluster" | "Control/ListClusters");
    if !reads_cluster && !is_watch(arrival.rpc) {
        return false;
    }

    match arrival.operator() {
        // Among operators, only admins get the tokens.
        Some(connection) => connection
            .known
            .as_ref()
            .is_some_and(|known| known.operator.role == OperatorRole::Admin),
        // A local call comes from the control socket or from the Docker API, and only the socket
        // counts here. The Docker API also reads the cluster for other purposes, and writes its own
        // line when it passes the tokens on.
        None if arrival.is_own() => request.extensions().get::<ControlClient>().is_some(),
        // A forwarded call is already in the audit log of the manager that has forwarded it.
        None => !arrival.is_forwarded(),
    }
}

#[derive(Message)]
struct FirstText {
    #[prost(string, tag = "1")]
    text: String,
}

#[derive(Message)]
struct FirstAnnotations {
    #[prost(message, tag = "1")]
    annotations: Option<Annotations>,
}

#[derive(Message)]
struct FirstSpec {
    #[prost(message, tag = "1")]
    spec: Option<FirstAnnotations>,
}

/// Returns the stack or project of a change, with the kind of the change.
fn changed_stack(change: Change) -> Option<AuditTarget> {
    let (name, kind) = match change {
        Change::Deployment(deployment) => match deployment.project {
            Some(project) => (project.project, "deployment"),
            None => (deployment.finished?.name, "deployment"),
        },
        Change::Rollback(rollback) => (rollback.name, "rollback"),
        Change::Command(command) => (command.project, "command"),
    };
    Some(AuditTarget { name, detail: kind.to_owned(), ..AuditTarget::default() })
}

fn target(field: TargetField, message: &[u8], view: &View) -> Option<AuditTarget> {
    let named = |name| AuditTarget { name, ..AuditTarget::default() };
    let stored = |kind, id: String| {
        let object = view.get(kind, &Id::from(id.as_str()));
        let name = object.as_ref().and_then(|object| object.name()).unwrap_or_default();
        AuditTarget { id, ..named(name.into_owned()) }
    };
    Some(match field {
        TargetField::Nowhere => return None,
        TargetField::Id(kind) => stored(kind, FirstText::decode(message).ok()?.text),
        TargetField::Annotations => {
            named(FirstAnnotations::decode(message).ok()?.annotations?.name)
        }
        TargetField::Name => named(FirstText::decode(message).ok()?.text),
        TargetField::Change => changed_stack(ChangeRequest::decode(message).ok()?.change?)?,
        TargetField::Spec => named(FirstSpec::decode(message).ok()?.spec?.annotations?.name),
        TargetField::Cluster => {
            let request = UpdateClusterRequest::decode(message).ok()?;
            let detail = security_changes(&request, view);
            AuditTarget { detail, ..stored(Kind::Cluster, request.cluster_id) }
        }
        TargetField::Resource => {
            let CreateResourceRequest { annotations, kind, payload } =
                Message::decode(message).ok()?;
            let resource = Resource { annotations, kind, payload, ..Default::default() };
            AuditTarget {
                detail: rights_of_operator(&resource),
                ..named(resource.annotations?.name)
            }
        }
        TargetField::UpdatedResource => {
            let UpdateResourceRequest { resource_id, payload, .. } =
                Message::decode(message).ok()?;
            let before = view.resource(&resource_id.as_str().into());
            let after = before.map(|before| Resource { payload, ..Resource::clone(&before.body) });
            AuditTarget {
                detail: after.as_ref().map(rights_of_operator).unwrap_or_default(),
                ..stored(Kind::Resource, resource_id)
            }
        }
        TargetField::Sharing => changed_sharing(ChangeSharingRequest::decode(message).ok()?),
        TargetField::Network => {
            stored(Kind::Network, RemoveNetworkRequest::decode(message).ok()?.network_id)
        }
        TargetField::LocalVolume => {
            let request = RemoveLocalVolumeRequest::decode(message).ok()?;
            AuditTarget { id: request.node_id, ..named(request.name) }
        }
        TargetField::Notifications => {
            named(changed_urls(&SetNotificationsRequest::decode(message).ok()?))
        }
        TargetField::BackupSettings => named("backups".to_owned()),
        TargetField::Restore => match RestoreRequest::decode(message).ok()?.scope? {
            Scope::Services(restored) => {
                AuditTarget { detail: restored.services.join(","), ..named(restored.project) }
            }
            Scope::LostNodeId(id) => stored(Kind::Node, id),
            Scope::AllLostData(_) => named("all lost data".to_owned()),
        },
        TargetField::Exec => {
            let Input::Start(start) = ExecInput::decode(message).ok()?.input? else { return None };
            let program = start.program().to_owned();
            AuditTarget { program, ..stored(Kind::Task, start.task_id) }
        }
    })
}

/// Returns the role and the projects, if a resource is that of an operator.
fn rights_of_operator(resource: &Resource) -> String {
    match Operator::of(resource) {
        Some(Operator { role, grants: Some(grants), .. }) => {
            format!("{role} of {}", grants.projects.join(","))
        }
        Some(Operator { role, grants: None, .. }) => role.to_string(),
        None => String::new(),
    }
}

fn changed_sharing(request: ChangeSharingRequest) -> AuditTarget {
    let added = request.added_projects.iter().map(|project| format!("+{project}"));
    let removed = request.removed_projects.iter().map(|project| format!("-{project}"));
    let detail =
        format!("{} {}", request.kind().noun(), Vec::from_iter(added.chain(removed)).join(","));

    AuditTarget { name: request.name, detail, ..AuditTarget::default() }
}

/// Names the flags whose URLs a request sets or removes.
fn changed_urls(request: &SetNotificationsRequest) -> String {
    let urls = [("notify", &request.url), ("notify-heartbeat", &request.heartbeat_url)];
    let named = urls.into_iter().filter(|(_, url)| url.is_some());

    Vec::from_iter(named.map(|(flag, _)| flag)).join(",")
}

/// Names what an update asks of the root, the tokens and the unlock key.
fn security_changes(request: &UpdateClusterRequest, view: &View) -> String {
    let stored = view.default_cluster().map(|it| ClusterSpec::clone(&it.spec)).unwrap_or_default();
    let (spec, rotation) =
        (request.spec.clone().unwrap_or_default(), request.rotation.unwrap_or_default());
    let is_locked =
        |spec: &ClusterSpec| spec.encryption_config.is_some_and(|it| it.auto_lock_managers);
    let (was_locked, is_locked) = (is_locked(&stored), is_locked(&spec));
    let (old, new) = (stored.ca_config.unwrap_or_default(), spec.ca_config.unwrap_or_default());
    let changes = [
        (new.force_rotate != old.force_rotate || !new.signing_ca_cert.is_empty(), "root"),
        (new.exclude_down, "exclude-down"),
        (new.external_cas != old.external_cas, "external-ca"),
        (rotation.worker_join_token, "worker-token"),
        (rotation.manager_join_token, "manager-token"),
        (rotation.manager_unlock_key, "unlock-key"),
        (is_locked && !was_locked, "autolock-on"),
        (was_locked && !is_locked, "autolock-off"),
    ];
    Vec::from_iter(changes.into_iter().filter_map(|(is_asked, name)| is_asked.then_some(name)))
        .join(" ")
}

/// The client of a call that does not come over the network: that of the Docker API, of the control socket, or
/// this process itself.
pub(super) fn local_client<B>(request: &Request<B>) -> AuditClient {
    let extensions = request.extensions();
    let on_socket = extensions.get::<ControlClient>().map(|client| AuditClient {
        process: client.process(),
        from: CONTROL_SOCKET.to_owned(),
        ..AuditClient::default()
    });
    let own = || AuditClient { from: "swarmd".to_owned(), ..AuditClient::default() };
    extensions.get().cloned().or(on_socket).unwrap_or_else(own)
}

/// A call whose line is written when this is dropped.
pub(super) struct CallRecord {
    line: AuditedCall,
    target: oneshot::Receiver<AuditTarget>,
    /// The target that only the response names.
    created: Option<AuditTarget>,
    /// Whether the call can be refused after its first message. A move sends its ID before its checks.
    awaits_end_of_stream: bool,
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        self.line
            .set_target(self.created.take().or(self.target.try_recv().ok()).unwrap_or_default());
    }
}

impl CallRecord {
    /// The target is taken from the request while that is read, so a call that is refused before has none.
    pub(super) fn begin(
        log: &AuditLog,
        client: AuditClient,
        rpc: &Rpc,
        view: View,
        request: &mut Request<Body>,
    ) -> Self {
        let field = target_field(rpc).unwrap_or(TargetField::Nowhere);
        let (sender, receiver) = oneshot::channel();
        let mut pending = Some((sender, FirstMessage::default(), view));
        let body = std::mem::take(request.body_mut()).map_frame(move |frame| {
            if let Some(data) = frame.data_ref()
                && let Some((sender, mut first, view)) = pending.take()
            {
                match first.push(data) {
                    Ok(Some(message)) => {
                        drop(sender.send(target(field, message, &view).unwrap_or_default()))
                    }
                    Ok(None) => pending = Some((sender, first, view)),
                    Err(_) => {}
                }
            }
            frame
        });
        *request.body_mut() = Body::new(body);
        Self {
            line: log.begin(client, call_name(rpc)),
            target: receiver,
            created: None,
            awaits_end_of_stream: call_name(rpc) == "VolumeData/MoveVolume",
        }
    }

    /// Records the outcome. Most streams count as successful once they have begun.
    pub(super) fn finish(mut self, response: &mut Response<Body>) {
        self.created = response.extensions().get().cloned();
        self.set_code(code_of(response));

        if self.awaits_end_of_stream {
            self.finish_with_stream(response.body_mut());
        }
    }

    /// Delays the line until a stream is dropped, and records the status at its end.
    fn finish_with_stream(mut self, stream: &mut Body) {
        let observed = std::mem::take(stream).map_frame(move |frame| {
            if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                self.set_code(status.code());
            }
            frame
        });
        *stream = Body::new(observed);
    }

    fn set_code(&mut self, code: Code) {
        if code == Code::PermissionDenied {
            self.line.set_denied();
        }
        self.line.set_outcome(if code == Code::Ok { "OK".to_owned() } else { format!("{code:?}") });
    }
}

pub(super) fn code_of(response: &Response<Body>) -> Code {
    Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
}

/// Returns local services that have no `ApiLayer`, with their calls in the log.
pub fn audited(calls: GrpcCalls, log: AuditLog) -> GrpcCalls {
    GrpcCalls::new(service_fn(move |mut request: Request<Body>| {
        let rpc = rpc::find(request.uri().path()).filter(|rpc| is_audited(rpc));
        let client = local_client(&request);
        let record =
            rpc.map(|rpc| CallRecord::begin(&log, client, rpc, View::default(), &mut request));
        let answer = calls.clone().oneshot(request);
        async move {
            let mut response = answer.await?;
            record.into_iter().for_each(|record| record.finish(&mut response));
            Ok(response)
        }
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::rpc::RPCS;

    use super::*;

    #[test]
    fn every_write_of_an_operator_is_audited_with_its_object() {
        for rpc in RPCS.iter().filter(|rpc| rpc.operator.is_some() && !rpc.is_read_only) {
            let has_object = !matches!(target_field(rpc).expect(rpc.path), TargetField::Nowhere);
            assert_eq!(has_object, call_name(rpc) != "Doubt/EndDoubt", "{}", rpc.path);
        }
    }

    proptest! {
        #[test]
        fn no_request_panics(message in any::<Vec<u8>>(), rpc in proptest::sample::select(RPCS)) {
            target_field(&rpc).and_then(|field| target(field, &message, &View::default()));
        }
    }
}
