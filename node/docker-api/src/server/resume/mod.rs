//! Starts the containers with a restart policy that the engine could not start at its boot, when
//! their overlay networks did not exist yet.

mod logic;

use std::{sync::Arc, time::Duration};

use http::Method;
use node_os::audit::AuditClient;
use tokio::time::sleep;

use crate::{
    attachments::await_release,
    call::{Api, ApiSocket, VERSION_MAX},
    engine::{checked, escaped, request},
    error::Result,
    routes,
};

/// The first and the longest delay while the engine or the leader is missing.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Starts the containers that wait for their overlay networks. After a boot, the engine or the leader may still be
/// missing, so this retries with a growing delay.
pub(super) async fn resume_containers(api: &Arc<Api>) {
    let mut delay = RETRY_DELAY;
    loop {
        sleep(delay).await;
        if resume_all(api).await.is_ok() {
            return;
        }
        delay = RETRY_DELAY_MAX.min(2 * delay);
    }
}

/// Starts each container that waits for its networks. Fails if another attempt may start more.
async fn resume_all(api: &Arc<Api>) -> Result<()> {
    let target = format!("/containers/json?all=1&filters={}", escaped(r#"{"status":["exited"]}"#));
    let exited = api.engine.get(VERSION_MAX, &target).await?;

    let mut outcome = Ok(());
    for container in logic::standalone_containers(&exited) {
        // The release of an old address briefly removes the container's endpoint, which `needs_resume` looks for.
        await_release(&api.config, container).await;
        let target = format!("/containers/{container}/json");
        let inspected = api.engine.get(VERSION_MAX, &target).await?;
        if !logic::needs_resume(&inspected) {
            continue;
        }

        if let Err(error) = start(api, container).await {
            tracing::warn!(
                container,
                error = error.message,
                "restart of an attached container failed"
            );
            if logic::is_temporary(error.status) {
                outcome = Err(error);
            }
        }
    }
    outcome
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
