//! Reads the answers of an engine as plain JSON. bollard's types refuse a whole answer for one field
//! that they do not expect, even if no code needs it. Here, such a field counts as absent.

use std::{future::ready, io, pin::pin};

use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use bollard::{
    Docker, auth::DockerCredentials, errors::Error, query_parameters::ListContainersOptions,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, Uri, uri::PathAndQuery};
use serde_json::Value;

/// The size of one answer, or of one line of a stream. A list has about 2 KiB per container.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The header with the credentials for a registry.
const REGISTRY_AUTH: &str = "x-registry-auth";

/// Returns the answer at a path with its query, such as `/info`.
pub(crate) async fn get(docker: Docker, target: &str) -> Result<Value, Error> {
    let target = versioned(&docker, target);
    get_unversioned(docker, &target).await
}

/// Like `get`, but the call names no API version.
pub(crate) async fn get_unversioned(docker: Docker, target: &str) -> Result<Value, Error> {
    let parts = send(docker, Method::GET, target, None);
    let bytes = parts
        .try_fold(Vec::new(), |mut bytes, part| ready(append(&mut bytes, &part).map(|()| bytes)));
    Ok(serde_json::from_slice(&bytes.await?)?)
}

/// Returns the bytes of an answer as they arrive.
pub(crate) fn parts(
    docker: Docker,
    target: &str,
) -> impl Stream<Item = Result<Bytes, Error>> + use<> {
    let target = versioned(&docker, target);
    send(docker, Method::GET, &target, None)
}

/// Returns the bytes of an answer, and stops reading once it has `bytes` of them.
pub(crate) async fn beginning(
    docker: Docker,
    target: &str,
    bytes: usize,
) -> Result<Vec<u8>, Error> {
    let mut parts = pin!(parts(docker, target));

    let mut received = Vec::new();
    while received.len() < bytes
        && let Some(part) = parts.try_next().await?
    {
        received.extend_from_slice(&part);
    }
    Ok(received)
}

/// Like `get`, for an answer that must be a list.
pub(crate) async fn list(docker: Docker, target: &str) -> Result<Vec<Value>, Error> {
    let items: Option<Vec<Value>> = serde_json::from_value(get(docker, target).await?)?;
    Ok(items.unwrap_or_default())
}

pub(crate) async fn list_containers(
    docker: Docker,
    options: ListContainersOptions,
) -> Result<Vec<Value>, Error> {
    list(docker, &format!("/containers/json?{}", serde_urlencoded::to_string(options)?)).await
}

/// Returns the lines of an answer as they arrive. A line that is no JSON is `null`.
pub(crate) fn lines(
    docker: Docker,
    method: Method,
    target: &str,
    credentials: Option<&DockerCredentials>,
) -> impl Stream<Item = Result<Value, Error>> + use<> {
    let auth = credentials.and_then(|credentials| {
        HeaderValue::try_from(URL_SAFE.encode(serde_json::to_vec(credentials).ok()?)).ok()
    });
    let target = versioned(&docker, target);
    let end = stream::iter([Ok(Bytes::from_static(b"\n"))]);
    let mut line = Vec::new();
    let lines = send(docker, method, &target, auth).chain(end).map(move |part| {
        let mut values = Vec::new();
        for piece in part?.split_inclusive(|byte| *byte == b'\n') {
            append(&mut line, piece)?;
            if piece.ends_with(b"\n") {
                if !line.trim_ascii().is_empty() {
                    values.push(Ok(serde_json::from_slice(&line).unwrap_or(Value::Null)));
                }
                line.clear();
            }
        }
        Ok::<_, Error>(stream::iter(values))
    });
    lines.try_flatten()
}

/// Returns whether the engine has made a change, whatever else its answer contains.
pub(crate) fn accepted<T>(answer: Result<T, Error>) -> Result<(), Error> {
    match answer {
        Ok(_) | Err(Error::JsonDataError { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns a text, which is empty if the value is none.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a list.
pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the texts in a list.
pub(crate) fn texts(value: &Value) -> impl Iterator<Item = &str> {
    items(value).filter_map(Value::as_str)
}

/// Returns the keys of an object; none for any other value.
pub(crate) fn keys(value: &Value) -> impl Iterator<Item = &String> {
    value.as_object().into_iter().flat_map(|object| object.keys())
}

/// Returns the texts in an object, such as labels, by their names.
pub(crate) fn pairs<M: FromIterator<(String, String)>>(value: &Value) -> M {
    let pairs = value.as_object().into_iter().flatten();
    pairs.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

fn versioned(docker: &Docker, target: &str) -> String {
    format!("/v{}{target}", docker.client_version())
}

fn append(bytes: &mut Vec<u8>, part: &[u8]) -> Result<(), Error> {
    if bytes.len() + part.len() > ANSWER_BYTES_MAX {
        let text = format!("an answer is larger than {} MiB", ANSWER_BYTES_MAX >> 20);
        return Err(io::Error::other(text).into());
    }
    bytes.extend_from_slice(part);
    Ok(())
}

/// Sends a request without a body. bollard has no function for that, so this changes the request of
/// one that returns the bytes of its answer.
fn send(
    docker: Docker,
    method: Method,
    target: &str,
    auth: Option<HeaderValue>,
) -> impl Stream<Item = Result<Bytes, Error>> + use<> {
    let target = match PathAndQuery::try_from(escaped(target)) {
        Ok(target) => target,
        Err(error) => return stream::iter([Err(Error::from(error))]).left_stream(),
    };

    let docker = docker.with_request_modifier(move |mut request| {
        let mut uri = request.uri().clone().into_parts();
        uri.path_and_query = Some(target.clone());
        *request.uri_mut() = Uri::from_parts(uri).expect("only the path has changed");

        request.method_mut().clone_from(&method);
        if let Some(auth) = &auth {
            request.headers_mut().insert(REGISTRY_AUTH, auth.clone());
        }
        request
    });
    docker.export_container("replaced").right_stream()
}

/// Escapes the bytes that a path with its query cannot contain. Names from users may have them.
fn escaped(target: &str) -> String {
    let mut text = String::new();
    for byte in target.bytes() {
        if byte.is_ascii_graphic() && !b"\"#<>\\^`{|}".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_keeps_its_query_and_escapes_what_a_request_cannot_carry() {
        let valid = "/images/host:5000/app@sha256:1f/json?filters=%7B%7D&all=true";
        assert_eq!(escaped(valid), valid);
        assert_eq!(escaped("/volumes/a b#é"), "/volumes/a%20b%23%C3%A9");
    }
}
