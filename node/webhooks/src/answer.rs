//! Decides from the answer of a receiver whether it has taken a call.

use std::time::Duration;

use actors_manager::notifications::traits::WebhookError;
use reqwest::{
    Response,
    header::{DATE, HeaderMap, RETRY_AFTER},
};
use serde_json::Value;

use crate::plain_error;

/// How much of a body is read. A refusal is short.
const BODY_BYTES_MAX: usize = 4096;

/// The bodies with which Healthchecks.io answers a call that it has ignored, with the status 200.
const IGNORED_PINGS: [&str; 2] = ["OK (not found)", "OK (rate limited)"];

/// The longest wait that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

pub(super) async fn check(response: Response) -> Result<(), WebhookError> {
    let status = response.status();
    let retry_after = requested_wait(response.headers()).unwrap_or_default().min(RETRY_AFTER_MAX);

    let answer = if status.is_redirection() {
        format!("{status}, and redirects are not followed")
    } else if status.is_success() {
        let Some(refusal) = refusal_in(&start_of_body(response).await) else { return Ok(()) };
        format!("{status}, but says {refusal}")
    } else {
        status.to_string()
    };
    Err(WebhookError { retry_after, ..plain_error(&format!("it answers {answer}")) })
}

/// Returns what arrives of a body. The status stands even if the rest is lost.
async fn start_of_body(mut response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    while body.len() < BODY_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk);
    }
    body
}

/// Returns the words with which a body refuses a call. They are fixed, because a body may quote the secret URL.
fn refusal_in(body: &[u8]) -> Option<&'static str> {
    // The APIs of Slack and Telegram, and Uptime Kuma.
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if json["ok"] == false {
        return Some(r#""ok": false"#);
    }

    IGNORED_PINGS.into_iter().find(|words| words.as_bytes() == body.trim_ascii())
}

/// Reads `Retry-After`, which has seconds or a date. A date counts by the clock of the receiver.
fn requested_wait(headers: &HeaderMap) -> Option<Duration> {
    let text_of = |name| headers.get(name)?.to_str().ok();
    let wanted = text_of(RETRY_AFTER)?;

    if let Ok(seconds) = wanted.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let now = httpdate::parse_http_date(text_of(DATE)?).ok()?;
    httpdate::parse_http_date(wanted).ok()?.duration_since(now).ok()
}
