//! `/_ping`, `/version`, `/info` and `/distribution`.

use std::{env::consts::ARCH, sync::Arc, time::Duration};

use axum::response::{IntoResponse, Response};
use http::{
    StatusCode,
    header::{CACHE_CONTROL, PRAGMA},
};
use nix::sys::{sysinfo::sysinfo, utsname::uname};
use protocol::wire::{ListNodesRequest, Node};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::viewer::visible_info;
use crate::{
    call::{Call, VERSION_MAX, VERSION_MIN},
    cluster::ControlApi,
    distribution,
    error::{Error, Result},
    json::{self, SwarmInfo},
    node::{ClusterMember, NodeState},
    response,
};

/// How long `/info` waits for the leader. Health checks use it.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) async fn ping(call: Call) -> Response {
    let swarm = match &*call.socket.api.config.state.borrow() {
        NodeState::Changing => "pending",
        NodeState::Idle => "inactive",
        NodeState::Locked => "locked",
        NodeState::Member(member) if member.is_manager => "active/manager",
        NodeState::Member(_) => "active/worker",
    };
    let cache = [(CACHE_CONTROL, "no-cache, no-store, must-revalidate"), (PRAGMA, "no-cache")];
    let mut response = (cache, [("swarm", swarm)], "OK").into_response();
    if let Some(builder) = call.engine().ping().await.ok().and_then(|ping| ping.builder) {
        response.headers_mut().insert("builder-version", builder);
    }
    response
}

/// Returns the host name and the version of the kernel.
fn machine() -> [String; 2] {
    let names = uname().map(|it| [it.nodename(), it.release()].map(|it| it.display().to_string()));
    names.unwrap_or_default()
}

pub(super) async fn version(call: Call) -> Result<Response> {
    let architecture = ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    let engine = call.engine().get_if_present(call.version, "/version").await?;
    let mut answer = engine.filter(Value::is_object).unwrap_or_else(|| {
        json!({
            "Platform": { "Name": "swarmd" }, "Version": VERSION, "GitCommit": "", "GoVersion": "",
            "Os": "linux", "Arch": architecture, "KernelVersion": machine()[1],
        })
    });
    let [highest, lowest] = [VERSION_MAX, VERSION_MIN].map(|minor| format!("1.{minor}"));
    let details = json!({ "ApiVersion": highest, "MinAPIVersion": lowest });
    let mut components = answer["Components"].as_array().cloned().unwrap_or_default();
    components.push(json!({ "Name": "swarmd", "Version": VERSION, "Details": details }));
    answer["Components"] = components.into();
    (answer["ApiVersion"], answer["MinAPIVersion"]) = (highest.into(), lowest.into());
    Ok(response::value(StatusCode::OK, &answer))
}

pub(super) async fn info(call: Call) -> Result<Response> {
    let swarm = async {
        let state = match call.member().await {
            Ok(Some(member)) => return swarm(&call, member).await,
            Ok(None) if call.is_locked() => "locked",
            Ok(None) => "inactive",
            Err(_) => "pending",
        };
        json!({
            "NodeID": "", "NodeAddr": "", "LocalNodeState": state, "ControlAvailable": false,
            "Error": "", "RemoteManagers": null,
        })
    };
    let (engine, swarm) = tokio::join!(call.engine().get_if_present(call.version, "/info"), swarm);
    let engine = engine?.filter(Value::is_object).map(|info| visible_info(&call, info));
    let mut answer = engine.unwrap_or_else(|| {
        let [name, kernel] = machine();
        json!({
            "ID": swarm["NodeID"], "Name": name, "KernelVersion": kernel, "ServerVersion": VERSION,
            "OSType": "linux", "OperatingSystem": "Linux", "Architecture": ARCH,
            "NCPU": std::thread::available_parallelism().map_or(1, usize::from),
            "MemTotal": sysinfo().map_or(0, |system| system.ram_total()),
            "Containers": 0, "Images": 0, "Debug": false,
            "Warnings": ["WARNING: this node has no Docker engine, so only the swarm commands work"],
        })
    });
    answer["Swarm"] = swarm;
    Ok(response::value(StatusCode::OK, &answer))
}

async fn swarm(call: &Call, member: Arc<ClusterMember>) -> Value {
    let control = call.control_of(member.clone());
    let managers = (member.managers)().into_iter();
    let managers =
        Vec::from_iter(managers.map(|it| json!({ "NodeID": it.node_id, "Addr": it.addr })));
    let mut swarm = json!({
        "NodeID": member.node_id, "NodeAddr": (member.address)(), "LocalNodeState": "active",
        "ControlAvailable": control.is_some(), "Error": "", "RemoteManagers": managers,
    });
    if let Some(control) = control {
        let late = |_| Err(Error::unavailable("no answer from the leader"));
        let added = timeout(LEADER_TIMEOUT, add_cluster(&control, &mut swarm)).await;
        if let Err(error) = added.unwrap_or_else(late) {
            swarm["Error"] = error.message.into();
        }
    }
    swarm
}

async fn add_cluster(control: &ControlApi, swarm: &mut Value) -> Result<()> {
    let mut cluster = control.cluster().await?;
    cluster.root_ca.get_or_insert_default().join_tokens = None;
    swarm["Cluster"] = json::to_value(SwarmInfo(cluster, control.member.tls_info.borrow().clone()));
    let (mut count, mut managers) = (0, Vec::new());
    for node in control.list::<Node>(ListNodesRequest::default()).await? {
        count += 1;
        managers
            .extend(node.manager_status.map(|it| json!({ "NodeID": node.id, "Addr": it.addr })));
    }
    (swarm["Nodes"], swarm["Managers"]) = (count.into(), managers.len().into());
    swarm["RemoteManagers"] = managers.into();
    Ok(())
}

pub(super) async fn distribution(call: Call) -> Result<Response> {
    let image = call.id.strip_suffix("/json").ok_or_else(super::no_page)?;
    // The docker CLI would pin an image of that name.
    if protocol::image::is_host(image) {
        return Err(Error::not_found("the image host stands for a process, and is in no registry"));
    }

    let found = if image.starts_with(protocol::cluster_image::PREFIX)
        && let Some(member) = call.member().await?
    {
        distribution::inspect_stored(&call.as_client(&member.calls), image).await?
    } else {
        distribution::inspect(call.engine(), image, &call.registry_auth()).await?
    };
    Ok(response::value(StatusCode::OK, &found))
}
