//! Requests of a newer API version than the engine has. It would ignore what it does not know, so that is
//! translated, refused, or named in a warning.

use axum::{extract::Request, response::Response};
use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::{
    call::{Call, JsonBody},
    engine,
    error::{Error, Result},
    json::{items, text},
    response,
};

/// The version from which a container is created in several networks, each with a MAC address.
pub(super) const ENDPOINTS_VERSION: u32 = 44;

/// The paths of options, each with its version.
type NewOptions = &'static [(&'static str, u32)];

const OF_MOUNTS: NewOptions = &[
    ("/BindOptions/ReadOnlyForceRecursive", 44),
    ("/VolumeOptions/Subpath", 45),
    ("/TmpfsOptions/Options", 46),
];
const OF_ENDPOINTS: NewOptions = &[
    ("/DriverOpts/com.docker.network.endpoint.sysctls", 46),
    ("/DriverOpts/com.docker.network.endpoint.ifname", 48),
    ("/GwPriority", 48),
];
/// A container works without these.
const DISPENSABLE: NewOptions =
    &[("/HostConfig/Annotations", 43), ("/Healthcheck/StartInterval", 44)];

/// Describes the options in a value that the client knows and the engine does not.
fn unknown(
    value: &Value,
    options: NewOptions,
    client: u32,
    engine: u32,
) -> impl Iterator<Item = String> {
    let is_set =
        |found: &Value| !["null", "false", "0", "\"\"", "[]", "{}"].contains(&&*found.to_string());
    let lost = options.iter().filter(move |(path, since)| {
        (engine + 1..=client).contains(since) && value.pointer(path).is_some_and(is_set)
    });
    lost.map(move |(path, since)| needs(&path[1..].replace('/', "."), *since, engine))
}

fn needs(option: &str, since: u32, engine: u32) -> String {
    format!(
        "{option} needs API version 1.{since}, and the engine of this node has 1.{engine}: upgrade the engine, or leave it out"
    )
}

fn refuse(mut lost: impl Iterator<Item = String>) -> Result<()> {
    lost.next().map_or(Ok(()), |text| Err(Error::invalid(text)))
}

pub(super) fn check_endpoint(endpoint: &Value, client: u32, engine: u32) -> Result<()> {
    refuse(unknown(endpoint, OF_ENDPOINTS, client, engine))
}

/// Refuses a parameter without which the request with these parts in its path would do something else.
pub(super) fn check_query(call: &Call, path: &[&str], engine: u32) -> Result<()> {
    let (name, since) = match path {
        ["containers", _, "stop" | "restart"] => ("signal", 42),
        ["images", .., "push"] => ("platform", 46),
        ["images", .., "get" | "load"] => ("platform", 48),
        ["images", ..] => ("platforms", 50),
        _ => return Ok(()),
    };
    if call.text(name).is_empty() {
        Ok(())
    } else {
        require(&format!("the parameter {name}"), since, call.version, engine)
    }
}

/// Refuses an option that the client knows and the engine does not.
pub(super) fn require(option: &str, since: u32, client: u32, engine: u32) -> Result<()> {
    refuse((engine + 1..=client).contains(&since).then(|| needs(option, since, engine)).into_iter())
}

/// Answers `/system/df`, which has another form from version 1.52 on.
pub(super) async fn disk_usage(call: Call, request: Request) -> Result<Response> {
    let answer = super::pass_on(&call, request).await?;
    if !(call.engine().ping().await?.version + 1..=call.version).contains(&52) {
        return Ok(answer);
    }
    let mut usage = JsonBody::parse(&engine::read(engine::checked(answer).await?).await?)?.0;
    add_totals(&mut usage);
    Ok(response::value(StatusCode::OK, &usage))
}

fn add_totals(usage: &mut Value) {
    let number = |item: &Value, path: &str| item.pointer(path).and_then(Value::as_u64).unwrap_or(0);
    let is_active = |item: &&Value| {
        number(item, "/Containers") + number(item, "/UsageData/RefCount") > 0
            || item["InUse"] == true
            || ["running", "paused", "restarting"].contains(&text(&item["State"]))
    };
    for (old, new, size) in [
        ("Images", "ImageUsage", "/Size"),
        ("Containers", "ContainerUsage", "/SizeRw"),
        ("Volumes", "VolumeUsage", "/UsageData/Size"),
        ("BuildCache", "BuildCacheUsage", "/Size"),
    ] {
        let (active, idle): (Vec<_>, Vec<_>) = items(&usage[old]).partition(is_active);
        let bytes = |all: &[&Value]| {
            all.iter()
                .map(|it| number(it, size).saturating_sub(number(it, "/SharedSize")))
                .sum::<u64>()
        };
        let total = if old == "Images" {
            number(usage, "/LayersSize")
        } else {
            bytes(&active) + bytes(&idle)
        };
        usage[new] = json!({
            "ActiveCount": active.len(), "TotalCount": active.len() + idle.len(),
            "TotalSize": total, "Reclaimable": bytes(&idle), "Items": usage[old],
        });
    }
}

/// The key of the endpoint that a container is created with.
fn first_network(body: &Value) -> Option<String> {
    let (endpoints, mode) = (
        body["NetworkingConfig"]["EndpointsConfig"].as_object()?,
        text(&body["HostConfig"]["NetworkMode"]),
    );
    endpoints.keys().find(|name| *name == mode).or(endpoints.keys().next()).cloned()
}

/// Changes the request for a container, and returns warnings.
pub(super) fn adapt_container(body: &mut Value, client: u32, engine: u32) -> Result<Vec<String>> {
    refuse(
        items(&body["HostConfig"]["Mounts"])
            .flat_map(|mount| unknown(mount, OF_MOUNTS, client, engine)),
    )?;
    let (first, mut warnings) =
        (first_network(body), Vec::from_iter(unknown(body, DISPENSABLE, client, engine)));
    for (name, endpoint) in
        body["NetworkingConfig"]["EndpointsConfig"].as_object().cloned().unwrap_or_default()
    {
        check_endpoint(&endpoint, client, engine)?;
        match unknown(&endpoint, &[("/MacAddress", ENDPOINTS_VERSION)], client, engine).next() {
            Some(_) if first.as_ref() == Some(&name) => {
                body["MacAddress"] = endpoint["MacAddress"].clone()
            }
            // Clients copy it from an earlier container.
            lost => warnings.extend(lost.map(|text| format!("in network {name}, {text}"))),
        }
    }
    Ok(warnings)
}

/// Leaves one network in the request for a container, and returns the others.
pub(super) fn take_further_endpoints(body: &mut Value) -> Map<String, Value> {
    let Some((first, Value::Object(endpoints))) =
        first_network(body).zip(body.pointer_mut("/NetworkingConfig/EndpointsConfig"))
    else {
        return Map::new();
    };
    let first = Map::from_iter(endpoints.remove_entry(&first));
    std::mem::replace(endpoints, first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_usage_gets_its_totals() {
        let mut usage =
            json!({ "Containers": [{ "State": "running", "SizeRw": 1 }, { "SizeRw": 2 }] });
        add_totals(&mut usage);
        assert_eq!(
            ["ActiveCount", "TotalCount", "TotalSize", "Reclaimable"]
                .map(|key| usage["ContainerUsage"][key].clone()),
            [1, 2, 3, 2]
        );
    }

    #[test]
    fn no_option_is_lost_without_a_word() {
        let subpath =
            json!({ "HostConfig": { "Mounts": [{ "VolumeOptions": { "Subpath": "a" } }] } });
        let endpoints = |all| json!({ "HostConfig": { "NetworkMode": "b" }, "NetworkingConfig": { "EndpointsConfig": all } });
        for (mut body, client, engine, expected) in [
            (subpath.clone(), 53, 41, Err(())),
            (subpath.clone(), 53, 45, Ok((0, ""))),
            (subpath, 44, 41, Ok((0, ""))),
            (
                json!({ "Healthcheck": { "StartInterval": 1 }, "HostConfig": { "Annotations": {} } }),
                53,
                41,
                Ok((1, "")),
            ),
            (
                endpoints(
                    json!({ "a": { "MacAddress": "1" }, "b": { "MacAddress": "2", "GwPriority": 0 } }),
                ),
                53,
                41,
                Ok((1, "2")),
            ),
            (endpoints(json!({ "b": { "GwPriority": 1 } })), 53, 47, Err(())),
        ] {
            let found = adapt_container(&mut body, client, engine).map_err(drop);
            assert_eq!(
                found.map(|warnings| (warnings.len(), text(&body["MacAddress"]))),
                expected,
                "{body}"
            );
        }
    }
}
