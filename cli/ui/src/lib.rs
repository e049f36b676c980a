//! The dashboard (`docs/internals/design/dashboard.md`). It renders every page on the server, and streams it
//! again whenever it changes.

mod actions;
mod feeds;
mod guard;
mod health;
mod layout;
mod pages;
mod routes;
mod text;
mod visit;
mod widgets;

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use swarm_client::{Client, Error};
use tokio::{net::TcpListener, task::JoinSet, time::sleep};

use self::{feeds::Feeds, guard::Guard};

/// Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 256;

/// How long a connection may be without a request.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A dashboard whose address is bound.
pub struct Dashboard {
    listener: TcpListener,
    guard: Guard,
    managers: Vec<Client>,
}

impl Dashboard {
    /// Binds a loopback address. The dashboard uses the first of `managers` that answers.
    pub async fn bind(address: SocketAddr, managers: Vec<Client>) -> Result<Self, Error> {
        if !address.ip().is_loopback() {
            return Err(Error::usage(
                "the dashboard has no TLS, so it listens only on loopback: use an SSH tunnel, or --context on your own machine",
            ));
        }
        if managers.is_empty() {
            return Err(Error::Connection("no manager answers".to_owned()));
        }
        let failed = |error| {
            Error::Failed(format!(
                "cannot listen on {address}: {error}; choose another address with --listen"
            ))
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        Ok(Self { guard: Guard::new(listener.local_addr().map_err(failed)?), listener, managers })
    }

    /// The address for a browser, with the token.
    pub fn url(&self) -> String {
        self.guard.url()
    }

    /// Serves until it is dropped.
    pub async fn serve(self) -> Infallible {
        let router = routes::router(Arc::new(Feeds::start(self.managers)), self.guard);
        let (mut connections, mut server) = (JoinSet::new(), http1::Builder::new());
        server.timer(TokioTimer::new()).header_read_timeout(HEADERS_TIMEOUT);
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.join_next() => {}
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    let Ok((stream, _)) = accepted else {
                        sleep(ACCEPT_RETRY_DELAY).await;
                        continue;
                    };
                    let service = TowerToHyperService::new(router.clone());
                    connections.spawn(server.serve_connection(TokioIo::new(stream), service));
                }
            }
        }
    }
}
