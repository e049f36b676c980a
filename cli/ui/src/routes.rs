//! The addresses of the dashboard. Each page is also a stream of its versions, for a request that accepts events.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use axum::{
    Router,
    extract::{FromRequestParts, Path},
    http::{HeaderMap, StatusCode, header, request::Parts},
    middleware::from_fn_with_state,
    response::{Html, IntoResponse, Redirect, Response, Sse, sse::Event},
    routing::{MethodRouter, get},
};
use futures_util::stream;
use swarm_client::{Error, retry::retry_on_conflict};
use tokio::{sync::Semaphore, time::Instant};
use tonic::Code;

use crate::{
    actions::{self, confirmations::Confirmations},
    feeds::{Feeds, REFRESH_INTERVAL, in_time, pause},
    guard::{self, Guard},
    layout, pages,
    visit::{Content, Visit},
};

/// One permit for each page that follows the cluster.
static STREAMS: Semaphore = Semaphore::const_new(32);

/// Maps all addresses to their pages, actions and assets, behind the guard.
pub(crate) fn router(feeds: Arc<Feeds>, guard: Guard) -> Router {
    let asset = |kind: &'static str, text: &'static str| {
        get(async move || ([(header::CONTENT_TYPE, kind)], text))
    };
    Router::new()
        .route("/", live(pages::overview::render))
        .route("/nodes", live(pages::map::render))
        .route("/nodes/{name}", live(pages::node::render))
        .route("/nodes/{name}/{action}", action(actions::node::plan, actions::node::apply))
        .route("/services/{name}", live(pages::service::render))
        .route("/services/{name}/{action}", action(actions::service::plan, actions::service::apply))
        .route("/stacks/{name}", live(pages::stack::render))
        .route("/stacks/{name}/restore", action(actions::stack::plan, actions::stack::apply))
        .route("/services/{name}/logs", get(download_logs))
        .route("/tasks/{name}", live(pages::task::render))
        .route("/routes", live(pages::routes::render))
        .route("/schedules", live(pages::schedules::render))
        .route("/secrets", live(pages::secrets::render))
        .route("/networks", live(pages::networks::render))
        .route("/volumes", live(pages::volumes::render))
        .route("/events", live(pages::events::render))
        .route("/actors", live(pages::actors::render))
        .route("/style.css", asset("text/css; charset=utf-8", include_str!("../assets/style.css")))
        .route("/live.js", asset("text/javascript", include_str!("../assets/live.js")))
        .route("/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .fallback(async |visit: Visit| {
            respond(&visit, Err(tonic::Status::not_found("There is no such page.").into()), false)
        })
        .layer(from_fn_with_state(guard, guard::check))
        .with_state(feeds)
}

/// Answers with the logs of a service as a file, or with a page that says why there is none.
async fn download_logs(visit: Visit) -> Response {
    match pages::logs::download(&visit).await {
        Ok(file) => file,
        Err(error) => {
            let is_live = false;
            respond(&visit, Err(error), is_live)
        }
    }
}

impl FromRequestParts<Arc<Feeds>> for Visit {
    type Rejection = (StatusCode, String);

    async fn from_request_parts(
        parts: &mut Parts,
        feeds: &Arc<Feeds>,
    ) -> Result<Self, Self::Rejection> {
        let query = serde_urlencoded::from_str(parts.uri.query().unwrap_or_default());
        let query = query.map_err(|error| {
            (
                StatusCode::BAD_REQUEST,
                format!("A value in the address is invalid: {error}. Go back and correct it.\n"),
            )
        })?;
        let captures = Path::<BTreeMap<String, String>>::from_request_parts(parts, feeds).await;
        let mut captures = captures.map(|path| path.0).unwrap_or_default();
        let [name, action] = ["name", "action"].map(|key| captures.remove(key).unwrap_or_default());
        let path = parts.uri.path().to_owned();
        Ok(Self { feeds: feeds.clone(), cluster: feeds.cluster().await, path, name, action, query })
    }
}

fn respond(visit: &Visit, content: Result<Content, Error>, is_live: bool) -> Response {
    page(visit, content, is_live).into_response()
}

fn page(
    visit: &Visit,
    content: Result<Content, Error>,
    is_live: bool,
) -> (StatusCode, Html<String>) {
    let status = match &content {
        _ if visit.cluster.read_at.is_none() => StatusCode::SERVICE_UNAVAILABLE,
        Ok(_) => StatusCode::OK,
        Err(Error::Status(status)) if status.code() == Code::NotFound => StatusCode::NOT_FOUND,
        Err(Error::Status(status)) if status.code() == Code::PermissionDenied => {
            StatusCode::FORBIDDEN
        }
        Err(Error::Connection(_)) => StatusCode::SERVICE_UNAVAILABLE,
        Err(_) => StatusCode::CONFLICT,
    };
    (status, Html(layout::document(visit, content, is_live)))
}

fn live<F>(render: fn(Visit) -> F) -> MethodRouter<Arc<Feeds>>
where
    F: Future<Output = Result<Content, Error>> + Send + 'static,
{
    get(move |headers: HeaderMap, visit: Visit| async move {
        if headers.get(header::ACCEPT).is_none_or(|accepted| accepted != "text/event-stream") {
            return respond(&visit, render(visit.clone()).await, true);
        }
        let Ok(permit) = STREAMS.try_acquire() else {
            return (StatusCode::TOO_MANY_REQUESTS, "Too many pages are open. Close some.\n")
                .into_response();
        };
        let versions = stream::unfold(
            (visit, String::new(), Instant::now(), permit),
            move |(mut visit, sent, began_at, permit)| async move {
                pause(REFRESH_INTERVAL, began_at).await;
                let began_at = Instant::now();
                visit.cluster = visit.feeds.cluster().await;
                let page = layout::document(&visit, render(visit.clone()).await, true);
                let event = if page == sent {
                    Event::default().comment("")
                } else {
                    Event::default().data(&page)
                };
                Some((Ok::<_, Infallible>(event), (visit, page, began_at, permit)))
            },
        );
        Sse::new(versions).into_response()
    })
}

/// GET shows the dry run. POST applies it, and leads to the page that `apply` returns.
/// Both are repeated if a manager has written the object meanwhile, for example its status.
fn action<P, A>(plan: fn(Visit) -> P, apply: fn(Visit) -> A) -> MethodRouter<Arc<Feeds>>
where
    P: Future<Output = Result<Content, Error>> + Send + 'static,
    A: Future<Output = Result<String, Error>> + Send + 'static,
{
    let show = move |visit: Visit| async move {
        let request = visit.clone();
        respond(&visit, in_time(retry_on_conflict(move || plan(request.clone()))).await, false)
    };
    let confirmations = Arc::new(Confirmations::default());

    get(show).post(move |visit: Visit| async move {
        let number = visit.query.confirmation;
        let action = Box::pin(async move {
            let request = visit.clone();
            let applied = retry_on_conflict(move || apply(request.clone())).await;
            applied.map_err(|error| page(&visit, Err(error), false))
        });

        let outcome = match number {
            Some(number) => confirmations.run_once(number, action).await,
            None => action.await,
        };
        outcome.map(|next| Redirect::to(&next))
    })
}
