//! The flags of `cluster update` for notifications. Their URLs are secrets, so they are no part of the cluster's spec.

use clap::Args;
use protocol::{
    swarm::{GetNotificationsRequest, NotificationSettings, SetNotificationsRequest},
    wire::Cluster,
};
use swarm_client::{Client, Error};

use crate::text;

const OFF: &str = "off";

#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "Notifications")]
pub(super) struct NotificationFlags {
    /// Report problems and failed deployments to this webhook of Slack, Mattermost or Discord [default: off]
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    /// Request this URL every minute, so that an outside service notices a dead cluster [default: off]
    #[arg(long, value_name = "URL")]
    notify_heartbeat: Option<String>,
}

impl NotificationFlags {
    /// Returns `None` without any of these flags.
    pub(super) fn request(&self) -> Result<Option<SetNotificationsRequest>, Error> {
        let request = SetNotificationsRequest {
            url: stored_form("--notify", self.notify.as_deref())?,
            heartbeat_url: stored_form("--notify-heartbeat", self.notify_heartbeat.as_deref())?,
        };

        Ok(Some(request).filter(|request| *request != SetNotificationsRequest::default()))
    }
}

/// Refuses an empty value, which an unset variable of a script gives, and which would turn notifications off. The error
/// does not repeat the value.
fn stored_form(flag: &str, value: Option<&str>) -> Result<Option<String>, Error> {
    match value {
        None => Ok(None),
        Some(OFF) => Ok(Some(String::new())),
        Some(url) if url.starts_with("https://") || url.starts_with("http://") => {
            Ok(Some(url.to_owned()))
        }
        Some(_) => Err(Error::usage(format!(
            "{flag} needs a URL that begins with https:// or http://, or the word {OFF}"
        ))),
    }
}

/// Has the leader test and store the URLs, and says so.
pub(super) async fn set(client: &Client, request: &SetNotificationsRequest) -> Result<(), Error> {
    let answer = client.problem_calls().set_notifications(request.clone()).await;
    answer.map_err(|status| Error::of_call("notifications", status))?;

    match request.url.as_deref() {
        None => {}
        Some("") => text::report_line("Turned --notify off"),
        Some(_) => text::report_line("Changed --notify, and sent a test message"),
    }
    match request.heartbeat_url.as_deref() {
        None => {}
        Some("") => text::report_line("Turned --notify-heartbeat off"),
        Some(_) => text::report_line("Changed --notify-heartbeat, and sent the first heartbeat"),
    }
    Ok(())
}

/// Returns the URLs if the caller is an admin, and any is set. An error is ignored, so that the rest of the page is shown.
pub(super) async fn read(client: &Client, cluster: &Cluster) -> Option<NotificationSettings> {
    // Only admins get the tokens. The call of anyone else would be refused, and fill the audit log.
    cluster.root_ca.as_ref()?.join_tokens.as_ref()?;

    let answer = client.problem_calls().get_notifications(GetNotificationsRequest {}).await;
    Some(answer.ok()?.into_inner()).filter(|urls| *urls != NotificationSettings::default())
}
