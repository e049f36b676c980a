//! Selects the handler of a request by its socket, its version and its path.

mod container_view;
mod containers;
mod disk_usage;
mod events;
mod logs;
mod lost_tasks;
mod network_prune;
mod network_users;
mod networks;
mod nodes;
mod old_engines;
mod payloads;
mod services;
mod swarm;
mod system;
mod tasks;
mod viewer;
mod volume_deletion;
mod volumes;

use std::sync::{Arc, LazyLock};

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use http::{
    HeaderValue, Method,
    header::{SERVER, UPGRADE},
};
use node_os::audit::AuditClient;
use protocol::wire::{Config, Secret};
use tower::ServiceExt;

use crate::{
    call::{ApiSocket, Call, CallOrigin, VERSION_MAX, VERSION_MIN},
    engine::minor_version,
    error::{Error, Result},
};

/// The first parts of the paths that never go to the engine, whose own swarm mode would answer.
const SWARM_PATHS: [&str; 6] = ["configs", "nodes", "secrets", "services", "swarm", "tasks"];

/// The endpoints of viewers and of all others that only read.
fn reading() -> Router {
    Router::new()
        .route("/_ping", get(system::ping))
        .route("/version", get(system::version))
        .route("/info", get(system::info))
        .route("/events", get(events::stream))
        .route("/swarm", get(swarm::inspect))
        .route("/nodes", get(nodes::list))
        .route("/nodes/{id}", get(nodes::inspect))
        .route("/services", get(services::list))
        .route("/services/{id}", get(services::inspect))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/secrets", get(payloads::list::<Secret>))
        .route("/secrets/{id}", get(payloads::inspect::<Secret>))
        .route("/configs", get(payloads::list::<Config>))
        .route("/configs/{id}", get(payloads::inspect::<Config>))
        .route("/networks", get(networks::list))
        .route("/networks/", get(networks::list))
        .route("/networks/{id}", get(networks::inspect))
        .route("/volumes", get(volumes::list))
        .route("/volumes/{id}", get(volumes::inspect))
}

static FOR_VIEWERS: LazyLock<Router> = LazyLock::new(|| {
    reading()
        .route("/containers/json", get(viewer::containers))
        .route("/containers/{id}/json", get(viewer::container))
        .route("/containers/{id}/stats", get(viewer::stats))
        .route("/images/json", get(viewer::images))
        .method_not_allowed_fallback(viewer::refuse)
        .fallback(viewer::refuse)
});

static FOR_OTHERS: LazyLock<Router> = LazyLock::new(|| {
    reading()
        .route("/swarm/init", post(swarm::init))
        .route("/swarm/join", post(swarm::join))
        .route("/swarm/leave", post(swarm::leave))
        .route("/swarm/update", post(swarm::update))
        .route("/swarm/unlockkey", get(swarm::unlock_key))
        .route("/swarm/unlock", post(swarm::unlock))
        .route("/nodes/{id}", delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
        // A route of its own for `create` would hide the object with that name.
        .route("/services/{id}", post(services::create).delete(services::remove))
        .route("/services/{id}/update", post(services::update))
        .route("/services/{id}/logs", get(logs::of_service))
        .route("/tasks/{id}/logs", get(logs::of_task))
        .route("/secrets/{id}", post(payloads::create::<Secret>).delete(payloads::remove::<Secret>))
        .route("/secrets/{id}/update", post(payloads::update::<Secret>))
        .route("/configs/{id}", post(payloads::create::<Config>).delete(payloads::remove::<Config>))
        .route("/configs/{id}/update", post(payloads::update::<Config>))
        .route("/networks/{id}", post(network_prune::create_or_prune).delete(networks::remove))
        .route("/networks/{id}/connect", post(containers::connect))
        .route("/networks/{id}/disconnect", post(containers::disconnect))
        .route("/volumes/{id}", post(volumes::create_or_prune).delete(volumes::remove))
        .route("/volumes/{id}", put(volumes::update))
        .route("/containers/create", post(containers::create))
        .route("/containers/json", get(container_view::read))
        .route("/containers/{id}/json", get(container_view::read))
        .route("/containers/{id}/start", post(containers::start))
        .route("/containers/{id}/restart", post(containers::start))
        .route("/system/df", get(disk_usage::read))
        .route("/distribution/{*name}", get(system::distribution))
        .method_not_allowed_fallback(forward)
        .fallback(forward)
});

/// Answers one request.
pub(crate) async fn answer(
    socket: Arc<ApiSocket>,
    client: Arc<AuditClient>,
    mut request: Request,
) -> Response {
    let version = take_version(&mut request);

    // Queries have the build arguments of images. A WebSocket that attaches to a container begins with GET.
    let is_read = [Method::GET, Method::HEAD].contains(request.method())
        && !request.headers().contains_key(UPGRADE);
    // The description of the cluster has the join tokens, so reading it is audited too.
    let reveals_tokens = request.uri().path() == "/swarm" && !socket.is_viewer;
    let line = (!is_read || reveals_tokens).then(|| {
        let call = format!("{} {}", request.method(), request.uri().path());
        socket.api.config.audit.begin(AuditClient::clone(&client), &call)
    });

    let is_viewer = socket.is_viewer;
    let mut response = match version {
        Ok(version) => {
            let router = if is_viewer { &FOR_VIEWERS } else { &FOR_OTHERS };
            request.extensions_mut().insert(CallOrigin { socket, client, version });
            Router::clone(router).oneshot(request).await.into_response()
        }
        Err(error) => error.into_response(),
    };

    if let Some(mut line) = line {
        if is_viewer {
            line.set_denied();
        }
        line.set_outcome(response.status().as_str().to_owned());
    }

    let headers = response.headers_mut();
    let version = HeaderValue::try_from(format!("1.{VERSION_MAX}")).expect("digits");
    headers.insert("api-version", version);
    headers.entry("docker-experimental").or_insert(HeaderValue::from_static("false"));
    headers.entry("ostype").or_insert(HeaderValue::from_static("linux"));
    let server = concat!("Docker/", env!("CARGO_PKG_VERSION"), " (linux) swarmd");
    headers.entry(SERVER).or_insert(HeaderValue::from_static(server));
    response
}

/// Removes the version from the path of a request, and returns its minor number.
fn take_version(request: &mut Request) -> Result<u32> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let split = target.strip_prefix("/v").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    let Some((version, text, rest)) =
        split.and_then(|(text, rest)| Some((minor_version(text)?, text, rest)))
    else {
        return Ok(VERSION_MAX);
    };
    if version > VERSION_MAX {
        return Err(Error::invalid(format!(
            "client version {text} is too new. Maximum supported API version is 1.{VERSION_MAX}"
        )));
    }
    if version < VERSION_MIN {
        return Err(Error::invalid(format!(
            "client version {text} is too old. Minimum supported API version is 1.{VERSION_MIN}, \
             please upgrade your client to a newer version"
        )));
    }
    *request.uri_mut() = rest.try_into().map_err(|_| no_page())?;
    Ok(version)
}

fn no_page() -> Error {
    Error::not_found("page not found")
}

/// Fails unless the last part of the path is `create`.
fn check_is_create(call: &Call) -> Result<()> {
    if call.id == "create" { Ok(()) } else { Err(no_page()) }
}

/// Handles the requests that have no route of their own.
async fn forward(call: Call, request: Request) -> Result<Response> {
    pass_on(&call, request).await
}

/// Passes a request to the engine, unless its path belongs to the cluster.
async fn pass_on(call: &Call, request: Request) -> Result<Response> {
    let parts = Vec::from_iter(call.uri.path().split('/').filter(|part| !part.is_empty()));
    if parts.first().is_none_or(|first| SWARM_PATHS.contains(first)) {
        return Err(no_page());
    }

    // `docker inspect` tries the kinds of objects in turn, and goes on only after a 404.
    let is_lookup = request.method() == Method::GET && matches!(parts[..], [_, _, .., "json"]);
    call.engine().check_not_down().await?;
    match call.engine().ping().await {
        Err(error) if is_lookup => Err(Error::not_found(error.message)),
        Err(error) => Err(error),
        Ok(engine) => {
            old_engines::check_query(call, &parts, engine.version)?;
            call.engine().forward(call.version, request).await
        }
    }
}
