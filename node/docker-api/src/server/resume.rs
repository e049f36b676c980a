//! Starts the containers with a restart policy that the engine could not start at its boot, when their overlay
//! networks did not exist yet.

use std::{sync::Arc, time::Duration};

use http::Method;
use node_os::audit::AuditClient;
use tokio::time::sleep;

use crate::{
    attachments::{EndpointRequest, await_release},
    call::{Api, ApiSocket, VERSION_MAX},
    engine::{checked, escaped, request},
    error::Result,
    json::{items, text},
    routes,
};

/// The first and the longest delay while the engine or the leader is missing.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) async fn resume_containers(api: &Arc<Api>) {
    let mut delay = RETRY_DELAY;
    loop {
        sleep(delay).await;
        if resume(api).await.is_ok() {
            return;
        }
        delay = RETRY_DELAY_MAX.min(2 * delay);
    }
}

async fn resume(api: &Arc<Api>) -> Result<()> {
    let target = format!("/containers/json?all=1&filters={}", escaped(r#"{"status":["exited"]}"#));
    let (stopped, mut outcome) = (api.engine.get(VERSION_MAX, &target).await?, Ok(()));
    for listed in items(&stopped).filter(|it| it["Labels"][node_containers::TASK_LABEL].is_null()) {
        let container = text(&listed["Id"]);
        await_release(&api.config, container).await;
        let found = api.engine.get(VERSION_MAX, &format!("/containers/{container}/json")).await?;
        let mut endpoints = found["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
        // One that an operator has stopped has no error.
        if text(&found["State"]["Error"]).is_empty()
            || ["", "no"].contains(&text(&found["HostConfig"]["RestartPolicy"]["Name"]))
            || !endpoints.any(|(_, endpoint)| EndpointRequest::of(endpoint).is_some())
        {
            continue;
        }
        let client = AuditClient { from: "restart-policy".into(), ..Default::default() };
        let start = request(Method::POST, &format!("/containers/{container}/start"), None)?;
        if let Err(error) = checked(
            routes::answer(ApiSocket::new(api.clone(), false).into(), client.into(), start).await,
        )
        .await
        {
            tracing::warn!(
                container,
                error = error.message,
                "restart of an attached container failed"
            );
            // 500 is a refusal of the engine.
            if error.status.as_u16() > 500 {
                outcome = Err(error);
            }
        }
    }
    outcome
}
