//! `/system/df`, whose totals an old engine does not compute.

use axum::{extract::Request, response::Response};
use http::StatusCode;
use serde_json::{Value, json};

use super::old_engines::ApiVersions;
use crate::{
    call::{Call, JsonBody},
    engine,
    error::Result,
    json::{items, text},
    response,
};

/// The API version from which the answer has totals for each kind of object.
const TOTALS_VERSION: u32 = 52;

/// Where the answer has one kind of object.
struct UsageKind {
    /// The key of the plain list that an old engine sends.
    list: &'static str,
    /// The key under which a new client expects the totals and the list.
    totals: &'static str,
    /// The JSON pointer to the size of an object.
    size: &'static str,
}

const KINDS: [UsageKind; 4] = [
    UsageKind { list: "Images", totals: "ImageUsage", size: "/Size" },
    UsageKind { list: "Containers", totals: "ContainerUsage", size: "/SizeRw" },
    UsageKind { list: "Volumes", totals: "VolumeUsage", size: "/UsageData/Size" },
    UsageKind { list: "BuildCache", totals: "BuildCacheUsage", size: "/Size" },
];

/// Answers with the engine's disk usage. The totals are added if the client's API version expects
/// them and the engine is too old to send them.
pub(super) async fn read(call: Call, request: Request) -> Result<Response> {
    let answer = super::pass_on(&call, request).await?;
    if !ApiVersions::of(&call).await?.is_known_only_to_client(TOTALS_VERSION) {
        return Ok(answer);
    }

    let bytes = engine::read(engine::checked(answer).await?).await?;
    let JsonBody(mut usage) = JsonBody::parse(&bytes)?;
    add_totals(&mut usage);
    Ok(response::value(StatusCode::OK, &usage))
}

/// Adds the totals that an engine sends itself from API version 1.52 on, computed from the lists of an older
/// engine.
fn add_totals(usage: &mut Value) {
    for kind in KINDS {
        usage[kind.totals] = kind.totals_of(usage);
    }
}

impl UsageKind {
    /// Counts the objects of this kind and their bytes. The bytes of idle objects are reclaimable.
    fn totals_of(&self, usage: &Value) -> Value {
        let (active, idle): (Vec<_>, Vec<_>) =
            items(&usage[self.list]).partition(|object| is_active(object));
        let reclaimable = self.unshared_bytes(&idle);
        let total = if self.list == "Images" {
            // Images share layers, so only the engine knows their total.
            number(usage, "/LayersSize")
        } else {
            self.unshared_bytes(&active) + reclaimable
        };

        json!({
            "ActiveCount": active.len(),
            "TotalCount": active.len() + idle.len(),
            "TotalSize": total,
            "Reclaimable": reclaimable,
            "Items": usage[self.list],
        })
    }

    /// Adds up the bytes that each object shares with no other, which its removal would free.
    fn unshared_bytes(&self, objects: &[&Value]) -> u64 {
        objects
            .iter()
            .map(|object| number(object, self.size).saturating_sub(number(object, "/SharedSize")))
            .sum()
    }
}

/// Whether an object of any kind is in use.
fn is_active(object: &Value) -> bool {
    let is_used_image = number(object, "/Containers") > 0;
    let is_used_volume = number(object, "/UsageData/RefCount") > 0;
    let is_used_cache = object["InUse"] == true;
    let is_live_container = ["running", "paused", "restarting"].contains(&text(&object["State"]));

    is_used_image || is_used_volume || is_used_cache || is_live_container
}

/// Returns the number at a JSON pointer. A missing or negative one, which means unknown, is zero.
fn number(value: &Value, pointer: &str) -> u64 {
    value.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second container does not run, so its 2 bytes are reclaimable.
    #[test]
    fn disk_usage_gets_its_totals() {
        let mut usage =
            json!({ "Containers": [{ "State": "running", "SizeRw": 1 }, { "SizeRw": 2 }] });

        add_totals(&mut usage);

        let totals = &usage["ContainerUsage"];
        assert_eq!(totals["ActiveCount"], 1);
        assert_eq!(totals["TotalCount"], 2);
        assert_eq!(totals["TotalSize"], 3);
        assert_eq!(totals["Reclaimable"], 2);
    }
}
