//! Starts the containers with a restart policy that the engine could not start at its boot, when
//! their overlay networks did not exist yet.

mod logic;

use std::sync::Arc;

use http::Method;
use node_os::audit::AuditClient;
use tokio::time::sleep;

use self::logic::{Attempts, Setback};
use crate::{
    attachments::await_release,
    call::{Api, ApiSocket, VERSION_MAX},
    engine::{checked, escaped, request},
    error::Result,
    routes,
};

/// Starts the containers that wait for their overlay networks. After a boot, the engine or the leader may still be
/// missing, so this retries with a growing delay.
pub(super) async fn resume_containers(api: &Arc<Api>) {
    let mut attempts = Attempts::new();
    loop {
        sleep(attempts.delay).await;
        let Some(setback) = resume_all(api).await else { return };
        if !attempts.goes_on_after(setback) {
            return;
        }
    }
}

/// Starts each container that waits for its networks. Returns a setback if another attempt may start more.
async fn resume_all(api: &Arc<Api>) -> Option<Setback> {
    let target = format!("/containers/json?all=1&filters={}", escaped(r#"{"status":["exited"]}"#));
    let Ok(exited) = api.engine.get(VERSION_MAX, &target).await else {
        return Some(Setback::Outage);
    };

    let mut setbacks = Vec::new();
    for container in logic::standalone_containers(&exited) {
        if let Err(error) = resume(api, container).await {
            tracing::warn!(
                container,
                error = error.message,
                "restart of an attached container failed"
            );
            setbacks.push(Setback::of(error.status));
        }
    }

    if setbacks.contains(&Setback::Outage) { Some(Setback::Outage) } else { setbacks.pop() }
}

/// Starts an exited container if it waits for its networks.
async fn resume(api: &Arc<Api>, container: &str) -> Result<()> {
    // The release of an old address briefly removes the container's endpoint, which `needs_resume` looks for.
    await_release(&api.config, container).await;
    let inspected = api.engine.get(VERSION_MAX, &format!("/containers/{container}/json")).await?;

    if logic::needs_resume(&inspected) { start(api, container).await } else { Ok(()) }
}

/// Starts a container through this API, so that it gets its addresses and a line in the audit log.
async fn start(api: &Arc<Api>, container: &str) -> Result<()> {
    let is_viewer = false;
    let socket = ApiSocket::new(api.clone(), is_viewer);
    let client = AuditClient { from: "restart-policy".into(), ..Default::default() };
    let start = request(Method::POST, &format!("/containers/{container}/start"), None)?;

    let response = routes::answer(socket.into(), client.into(), start).await;
    checked(response).await.map(drop)
}
