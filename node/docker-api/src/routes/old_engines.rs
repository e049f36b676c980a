//! Requests of a newer API version than the engine has. The engine would ignore the options that it
//! does not know, so each is translated, refused, or named in a warning.
//!
//! A version is given by its minor number: 44 stands for API version 1.44.

use serde_json::{Map, Value};

use crate::{
    call::Call,
    error::{Error, Result},
    json::{items, text},
};

/// The version from which a container is created in several networks, each with a MAC address.
pub(super) const ENDPOINTS_VERSION: u32 = 44;

/// An option that old engines do not know.
struct NewOption {
    /// The JSON pointer to the option.
    pointer: &'static str,
    /// The first API version with the option.
    since: u32,
}

const MOUNT_OPTIONS: &[NewOption] = &[
    NewOption { pointer: "/BindOptions/ReadOnlyForceRecursive", since: 44 },
    NewOption { pointer: "/VolumeOptions/Subpath", since: 45 },
    NewOption { pointer: "/TmpfsOptions/Options", since: 46 },
];

const ENDPOINT_OPTIONS: &[NewOption] = &[
    NewOption { pointer: "/DriverOpts/com.docker.network.endpoint.sysctls", since: 46 },
    NewOption { pointer: "/DriverOpts/com.docker.network.endpoint.ifname", since: 48 },
    NewOption { pointer: "/GwPriority", since: 48 },
];

const ENDPOINT_MAC: NewOption = NewOption { pointer: "/MacAddress", since: ENDPOINTS_VERSION };

/// A container works without these options, so their loss is only a warning.
const DISPENSABLE_OPTIONS: &[NewOption] = &[
    NewOption { pointer: "/HostConfig/Annotations", since: 43 },
    NewOption { pointer: "/Healthcheck/StartInterval", since: 44 },
];

/// The minor numbers of the API versions of a request and of the engine.
#[derive(Clone, Copy)]
pub(super) struct ApiVersions {
    pub(super) client: u32,
    pub(super) engine: u32,
}

impl ApiVersions {
    /// Returns the versions for a call. Fails if the engine does not answer.
    pub(super) async fn of(call: &Call) -> Result<Self> {
        Ok(Self { client: call.version, engine: call.engine().ping().await?.version })
    }

    /// Whether the client knows what the version `since` has added, and the engine does not. Only then can an
    /// option get lost: a client of an earlier version does not expect it to work.
    pub(super) fn is_known_only_to_client(self, since: u32) -> bool {
        self.engine < since && since <= self.client
    }

    /// Refuses an option that the client knows and the engine does not.
    pub(super) fn require(self, option: &str, since: u32) -> Result<()> {
        if self.is_known_only_to_client(since) {
            return Err(Error::invalid(self.upgrade_message(option, since)));
        }
        Ok(())
    }

    /// Returns a message for the client if `value` sets an option that the engine would ignore.
    fn describe_loss(self, value: &Value, option: &NewOption) -> Option<String> {
        let is_lost = self.is_known_only_to_client(option.since)
            && value.pointer(option.pointer).is_some_and(is_set);
        if !is_lost {
            return None;
        }

        let name = option.pointer.trim_start_matches('/').replace('/', ".");
        Some(self.upgrade_message(&name, option.since))
    }

    /// Fails if `value` sets one of `options` that the engine would ignore.
    fn refuse_losses(self, value: &Value, options: &[NewOption]) -> Result<()> {
        match options.iter().find_map(|option| self.describe_loss(value, option)) {
            Some(message) => Err(Error::invalid(message)),
            None => Ok(()),
        }
    }

    fn upgrade_message(self, option: &str, since: u32) -> String {
        let engine = self.engine;
        format!(
            "{option} needs API version 1.{since}, and the engine of this node has 1.{engine}: \
             upgrade the engine, or leave it out"
        )
    }
}

/// Whether a value differs from the zero values, which clients in Go send for unused options.
fn is_set(value: &Value) -> bool {
    !["null", "false", "0", "\"\"", "[]", "{}"].contains(&value.to_string().as_str())
}

/// Refuses an endpoint with an option that the engine would ignore.
pub(super) fn check_endpoint(endpoint: &Value, versions: ApiVersions) -> Result<()> {
    versions.refuse_losses(endpoint, ENDPOINT_OPTIONS)
}

/// Refuses a query parameter that an engine of the version `engine` would ignore, if the request
/// would then do something else. `path` has the segments of the request's path.
pub(super) fn check_query(call: &Call, path: &[&str], engine: u32) -> Result<()> {
    let (name, since) = match path {
        ["containers", _, "stop" | "restart"] => ("signal", 42),
        ["images", .., "push"] => ("platform", 46),
        ["images", .., "get" | "load"] => ("platform", 48),
        ["images", ..] => ("platforms", 50),
        _ => return Ok(()),
    };
    if call.text(name).is_empty() {
        return Ok(());
    }

    let versions = ApiVersions { client: call.version, engine };
    versions.require(&format!("the parameter {name}"), since)
}

/// Returns the primary network of a new container, the only one that an engine before version 44 accepts at the
/// creation. It is the network that `NetworkMode` names, or else any one of the requested networks.
fn primary_network(body: &Value) -> Option<String> {
    let endpoints = body["NetworkingConfig"]["EndpointsConfig"].as_object()?;
    let mode = text(&body["HostConfig"]["NetworkMode"]);
    if endpoints.contains_key(mode) {
        return Some(mode.to_owned());
    }

    endpoints.keys().next().cloned()
}

/// Adapts the request for a container to the engine's version. Fails if the engine would ignore an
/// option that the container needs, and returns warnings about the other ignored options.
pub(super) fn adapt_container(body: &mut Value, versions: ApiVersions) -> Result<Vec<String>> {
    for mount in items(&body["HostConfig"]["Mounts"]) {
        versions.refuse_losses(mount, MOUNT_OPTIONS)?;
    }

    let losses =
        DISPENSABLE_OPTIONS.iter().filter_map(|option| versions.describe_loss(body, option));
    let mut warnings = Vec::from_iter(losses);
    warnings.extend(adapt_endpoints(body, versions)?);
    Ok(warnings)
}

/// Checks a new container's settings in each network. An engine before version 44 reads only one MAC address, at
/// the top of the request, for the primary network (`NetworkMode`). That address is copied there, and the others
/// are returned as warnings.
fn adapt_endpoints(body: &mut Value, versions: ApiVersions) -> Result<Vec<String>> {
    let primary = primary_network(body);
    let endpoints =
        body["NetworkingConfig"]["EndpointsConfig"].as_object().cloned().unwrap_or_default();

    let mut warnings = Vec::new();
    for (name, endpoint) in endpoints {
        check_endpoint(&endpoint, versions)?;
        let Some(loss) = versions.describe_loss(&endpoint, &ENDPOINT_MAC) else { continue };

        if primary.as_ref() == Some(&name) {
            body["MacAddress"] = endpoint["MacAddress"].clone();
        } else {
            // The loss is only a warning, because clients copy MAC addresses from an earlier
            // container without needing them.
            warnings.push(format!("in network {name}, {loss}"));
        }
    }
    Ok(warnings)
}

/// Leaves only the primary network (`NetworkMode`) in the request for a container, because an engine before version
/// 44 accepts no more. Returns the other endpoints, which have to be connected after the creation.
pub(super) fn take_further_endpoints(body: &mut Value) -> Map<String, Value> {
    let Some(primary) = primary_network(body) else { return Map::new() };
    let Some(Value::Object(endpoints)) = body.pointer_mut("/NetworkingConfig/EndpointsConfig")
    else {
        return Map::new();
    };

    let only_primary = Map::from_iter(endpoints.remove_entry(&primary));
    std::mem::replace(endpoints, only_primary)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OLD_ENGINE: ApiVersions = ApiVersions { client: 53, engine: 41 };

    /// Returns a request with an option of version 1.45.
    fn request_with_subpath() -> Value {
        json!({ "HostConfig": { "Mounts": [{ "VolumeOptions": { "Subpath": "a" } }] } })
    }

    /// The option `Subpath` exists since version 45, and `OLD_ENGINE` has version 41.
    #[test]
    fn mount_option_that_the_engine_would_ignore_is_refused() {
        adapt_container(&mut request_with_subpath(), OLD_ENGINE).unwrap_err();
    }

    /// The option `Subpath` exists since version 45.
    #[test]
    fn option_passes_if_the_engine_knows_it_or_the_client_does_not() {
        for versions in
            [ApiVersions { client: 53, engine: 45 }, ApiVersions { client: 44, engine: 41 }]
        {
            let mut body = request_with_subpath();

            assert_eq!(adapt_container(&mut body, versions), Ok(Vec::new()));
            assert_eq!(body, request_with_subpath());
        }
    }

    /// `OLD_ENGINE` knows neither option. Only `StartInterval` has a value, and causes the warning.
    #[test]
    fn dispensable_option_causes_a_warning_unless_it_is_empty() {
        let original =
            json!({ "Healthcheck": { "StartInterval": 1 }, "HostConfig": { "Annotations": {} } });
        let mut body = original.clone();

        let warnings = adapt_container(&mut body, OLD_ENGINE).unwrap();

        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert_eq!(body, original);
    }

    /// `NetworkMode` makes `b` the primary network. An old engine reads one MAC address, at the top of the request,
    /// so that of `a` is lost. `GwPriority` is too new as well, but 0 counts as not set.
    #[test]
    fn mac_address_of_the_primary_network_is_kept_and_another_causes_a_warning() {
        let mut body = json!({
            "HostConfig": { "NetworkMode": "b" },
            "NetworkingConfig": { "EndpointsConfig": {
                "a": { "MacAddress": "1" },
                "b": { "MacAddress": "2", "GwPriority": 0 },
            } },
        });

        let warnings = adapt_container(&mut body, OLD_ENGINE).unwrap();

        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert_eq!(body["MacAddress"], "2");
    }

    /// The option `GwPriority` exists since version 48.
    #[test]
    fn endpoint_option_that_the_engine_would_ignore_is_refused() {
        let mut body = json!({
            "HostConfig": { "NetworkMode": "b" },
            "NetworkingConfig": { "EndpointsConfig": { "b": { "GwPriority": 1 } } },
        });

        adapt_container(&mut body, ApiVersions { client: 53, engine: 47 }).unwrap_err();
    }
}
