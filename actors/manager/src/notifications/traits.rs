//! What notifications need from outside: an HTTP client.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;

pub type SharedWebhooks = Arc<dyn Webhooks>;
pub type WebhookFuture<'a> = BoxFuture<'a, Result<(), WebhookError>>;

/// Calls URLs. Each call ends within seconds.
pub trait Webhooks: Send + Sync {
    /// Posts a text to a chat.
    fn post<'a>(&'a self, url: &'a str, text: &'a str) -> WebhookFuture<'a>;

    /// Requests a URL without sending anything.
    fn ping<'a>(&'a self, url: &'a str) -> WebhookFuture<'a>;
}

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookError {
    /// It reveals no part of the URL, so viewers may read it.
    pub summary: String,
    /// For admins and the log. It can name the host.
    pub details: String,
    /// How long the receiver has asked to be left alone; zero if it has not.
    pub retry_after: Duration,
}
