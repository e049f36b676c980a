//! Requests to the engine of this node. Each has a connection of its own.

use std::{io, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, StatusCode,
    header::{CONTENT_TYPE, EXPECT, HOST},
};
use hyper::{client::conn::http1, upgrade};
use hyper_util::rt::TokioIo;
use node_containers::EngineAddress;
use node_os::error_chain::root_cause;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite, copy_bidirectional},
    net::{TcpStream, UnixStream},
    runtime::Handle,
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    error::{Error, Result},
    response::JSON,
};

/// How long the engine may take to accept a connection, and to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the answer to a ping stays valid.
pub(crate) const PING_VALIDITY: Duration = Duration::from_secs(2);

/// How long the engine may take for an answer that this API reads.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of such an answer. A list has about 2 KiB per container.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The characters that are escaped in one part of a path. Those of the names of objects and images stay.
const ESCAPED_IN_PATHS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b'@');

/// What an engine says about itself in the answer to a ping.
#[derive(Clone, Debug)]
pub(crate) struct EnginePing {
    /// The minor number of its highest API version.
    pub(crate) version: u32,
    /// The builder that it recommends.
    pub(crate) builder: Option<HeaderValue>,
}

/// Marks a response that the engine writes. A client that does not read it holds up only the engine.
#[derive(Clone, Copy)]
pub(crate) struct FromEngine;

#[derive(Clone)]
pub(crate) struct EngineProxy {
    address: EngineAddress,
    last_ping: watch::Sender<Option<(Instant, EnginePing)>>,
}

/// Parses the minor number of an API version. All later major versions are above every minor one.
pub(crate) fn minor_version(text: &str) -> Option<u32> {
    let mut numbers = text.split('.').map(str::parse::<u32>);
    match (numbers.next()?.ok()?, numbers.next().unwrap_or(Ok(0)).ok()?) {
        (0, _) => Some(0),
        (1, minor) => Some(minor),
        _ => Some(u32::MAX),
    }
}

impl EngineProxy {
    pub(crate) fn new(address: EngineAddress) -> Self {
        Self { address, last_ping: watch::Sender::default() }
    }

    /// Fails if the node has no engine that answers.
    pub(crate) async fn ping(&self) -> Result<EnginePing> {
        let last = self.last_ping.borrow().clone();
        if let Some((_, ping)) = last.as_ref().filter(|(time, _)| time.elapsed() < PING_VALIDITY) {
            return Ok(ping.clone());
        }
        let answer = timeout(PING_TIMEOUT, self.send(request(Method::GET, "/_ping", None)?)).await;
        let Ok(answer) = answer else {
            // A busy engine is still the same one.
            return last.map(|(_, ping)| ping).ok_or_else(|| self.unreachable("no answer"));
        };
        let headers = answer?.into_parts().0.headers;
        let version = headers.get("api-version").and_then(|it| minor_version(it.to_str().ok()?));
        let version = version.ok_or_else(|| self.unreachable("no API version in its answer"))?;
        let ping = EnginePing { version, builder: headers.get("builder-version").cloned() };
        self.last_ping.send_replace(Some((Instant::now(), ping.clone())));
        Ok(ping)
    }

    /// Fails if an engine that has answered before does not: its objects still exist.
    pub(crate) async fn check_not_down(&self) -> Result<()> {
        let outcome = self.ping().await.map(drop);
        if self.last_ping.borrow().is_some() { outcome } else { Ok(()) }
    }

    /// Returns a path with the version of a client, or with that of the engine if it is lower.
    async fn versioned(&self, version: u32, target: &str) -> Result<String> {
        Ok(format!("/v1.{}{target}", version.min(self.ping().await?.version)))
    }

    /// Passes on the request of a client, whose path has no version, and then connects both sides if they
    /// switch to another protocol.
    pub(crate) async fn forward(
        &self,
        version: u32,
        mut request: Request<Body>,
    ) -> Result<Response> {
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        *request.uri_mut() = self.versioned(version, target).await?.try_into().map_err(invalid)?;
        // The server of this API has answered it.
        request.headers_mut().remove(EXPECT);
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("docker"));
        *request.version_mut() = http::Version::HTTP_11;
        let client = upgrade::on(&mut request);
        let mut response = self.send(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let engine = upgrade::on(&mut response);
            Handle::current().spawn(async move {
                let Ok((client, engine)) = tokio::try_join!(client, engine) else { return };
                copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(engine)).await.ok();
            });
        }
        response.extensions_mut().insert(FromEngine);
        Ok(response)
    }

    /// Makes a request of this API itself. An error of the engine becomes ours.
    pub(crate) async fn ask(
        &self,
        version: u32,
        method: Method,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Response> {
        let versioned = self.versioned(version, target).await?;
        match checked(self.send(request(method.clone(), &versioned, body)?).await?).await {
            // The swarm endpoints serve versions that the engine has given up.
            Err(error) if error.status == 400 && error.message.contains("is too old") => {
                checked(self.send(request(method, target, body)?).await?).await
            }
            answer => answer,
        }
    }

    /// The same for an answer that is JSON or empty.
    pub(crate) async fn json(
        &self,
        version: u32,
        method: Method,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value> {
        let answer = async { read(self.ask(version, method, target, body).await?).await };
        let answer = timeout(ANSWER_TIMEOUT, Box::pin(answer)).await;
        match &*answer.map_err(|_| self.unreachable("no answer"))?? {
            [] => Ok(Value::Null),
            text => serde_json::from_slice(text).map_err(|error| self.unreachable(error)),
        }
    }

    pub(crate) async fn get(&self, version: u32, target: &str) -> Result<Value> {
        self.json(version, Method::GET, target, None).await
    }

    /// Like `get`, but returns `None` on a node without an engine.
    pub(crate) async fn get_if_present(&self, version: u32, target: &str) -> Result<Option<Value>> {
        match self.ping().await {
            Ok(_) => self.get(version, target).await.map(Some),
            Err(_) => Ok(None),
        }
    }

    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response> {
        let connected = async {
            match &self.address {
                EngineAddress::Unix(path) => handshake(UnixStream::connect(path).await?).await,
                EngineAddress::Tcp(address) => handshake(TcpStream::connect(address).await?).await,
            }
        };
        let connected = timeout(PING_TIMEOUT, connected).await;
        let connected = connected.map_err(|_| self.unreachable("no answer"))?;
        let mut sender = connected.map_err(|error| self.unreachable(error))?;
        let response = sender.send_request(request).await;
        Ok(response.map_err(|error| self.unreachable(root_cause(&error)))?.map(Body::new))
    }

    fn unreachable(&self, reason: impl std::fmt::Display) -> Error {
        Error::unavailable(format!(
            "this request needs the Docker engine of the node, and that at {} is not reachable: \
             {reason}; start it, or name another one with swarmd --engine-addr",
            self.address
        ))
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<http1::SendRequest<Body>> {
    let (sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    Handle::current().spawn(connection.with_upgrades());
    Ok(sender)
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::invalid(format!("invalid request: {error}"))
}

pub(crate) fn request(method: Method, target: &str, body: Option<&Value>) -> Result<Request<Body>> {
    let request = Request::builder().method(method).uri(target).header(HOST, "docker");
    let request = match body {
        Some(body) => request.header(CONTENT_TYPE, JSON).body(body.to_string().into()),
        None => request.body(Body::empty()),
    };
    request.map_err(invalid)
}

pub(crate) async fn read(response: Response) -> Result<Bytes> {
    let body = axum::body::to_bytes(response.into_body(), ANSWER_BYTES_MAX).await;
    body.map_err(|error| Error::unavailable(format!("cannot read the engine's answer: {error}")))
}

pub(crate) async fn checked(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = read(response).await?;
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    Err(Error::new(status, answer["message"].as_str().unwrap_or(text.trim())))
}

/// Escapes a text for one part of a path.
pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED_IN_PATHS).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_stays_one_part_of_a_path() {
        assert_eq!(escaped("a-b_c.d:1@e"), "a-b_c.d:1@e");
        assert_eq!(escaped("a/b?c %é"), "a%2Fb%3Fc%20%25%C3%A9");
    }
}
