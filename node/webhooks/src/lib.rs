//! Calls the URLs to which a cluster sends its notifications. These URLs are secrets, so no error quotes one.

mod answer;
#[cfg(test)]
mod tests;

use std::time::Duration;

use actors_manager::notifications::traits::{WebhookError, WebhookFuture, Webhooks};
use node_os::{blocking::spawn_blocking, error_chain::error_chain};
use reqwest::{Client, RequestBuilder, Url, header::CONTENT_TYPE, redirect::Policy};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Some filters in front of chats refuse a request without this header.
const USER_AGENT: &str = concat!("swarmd/", env!("CARGO_PKG_VERSION"));

/// The flag of a message for which Discord shows no previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

/// The HTTP client. Calls are rare, so each has a connection of its own, and reads the roots of this machine again.
pub struct WebhookClient;

impl Webhooks for WebhookClient {
    fn post<'a>(&'a self, url: &'a str, text: &'a str) -> WebhookFuture<'a> {
        Box::pin(async move {
            let request = client().await?.post(with_confirmation(checked(url)?));
            send(request.header(CONTENT_TYPE, "application/json").body(chat_message(text))).await
        })
    }

    fn ping<'a>(&'a self, url: &'a str) -> WebhookFuture<'a> {
        Box::pin(async move { send(client().await?.get(checked(url)?)).await })
    }
}

/// Returns one body for all chats, each of which ignores the keys of the others.
fn chat_message(text: &str) -> String {
    let body = json!({
        // Slack and Mattermost
        "text": text,
        "unfurl_links": false,
        "unfurl_media": false,
        // Discord
        "content": text,
        "allowed_mentions": { "parse": [] },
        "flags": SUPPRESS_EMBEDS,
    });
    body.to_string()
}

fn checked(url: &str) -> Result<Url, WebhookError> {
    match Url::parse(url) {
        Ok(parsed) if matches!(parsed.scheme(), "https" | "http") => Ok(parsed),
        Ok(_) | Err(_) => Err(plain_error("it is no URL that begins with https:// or http://")),
    }
}

/// Discord answers before it has stored a message, and reports no failure, unless it is asked to wait.
fn with_confirmation(mut url: Url) -> Url {
    let path = Vec::from_iter(url.path_segments().into_iter().flatten());
    let is_of_discord =
        matches!(path[..], ["api", "webhooks", _, _, ..] | ["api", _, "webhooks", _, _, ..]);

    if is_of_discord && url.query_pairs().all(|(name, _)| name != "wait") {
        url.query_pairs_mut().append_pair("wait", "true");
    }
    url
}

async fn client() -> Result<Client, WebhookError> {
    let unusable =
        |details: String| WebhookError { details, ..plain_error("TLS cannot be set up") };

    let native = spawn_blocking(rustls_native_certs::load_native_certs).await;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(native.map_err(|error| unusable(error.to_string()))?.certs);

    let tls = ClientConfig::builder_with_provider(node_os::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(error.to_string()))?
        .with_root_certificates(roots)
        .with_no_client_auth();

    // A redirect would turn a POST into a GET, whose success delivers nothing.
    let builder = Client::builder().tls_backend_preconfigured(tls).redirect(Policy::none());
    let built = builder.user_agent(USER_AGENT).timeout(CALL_TIMEOUT).build();
    built.map_err(|error| unusable(error_chain(&error)))
}

async fn send(request: RequestBuilder) -> Result<(), WebhookError> {
    answer::check(request.send().await.map_err(call_error)?).await
}

fn call_error(error: reqwest::Error) -> WebhookError {
    if error.is_timeout() {
        return plain_error(&format!("it does not answer within {CALL_TIMEOUT:?}"));
    }

    let details = error_chain(&error.without_url());
    WebhookError { details, ..plain_error("the connection has failed") }
}

fn plain_error(text: &str) -> WebhookError {
    WebhookError { summary: text.to_owned(), details: text.to_owned(), retry_after: Duration::ZERO }
}
