//! Follows the messages of a pull: how much has arrived, and when the pull last advanced.

use std::collections::BTreeMap;

use serde_json::Value;
use tokio::time::Instant;

/// How far the pull of an image has come.
#[derive(Clone, Debug, Default)]
pub(crate) struct PullProgress {
    layers: BTreeMap<String, LayerProgress>,
    /// When a layer last came further than ever before.
    pub(crate) advanced_at: Option<Instant>,
}

/// The furthest that one layer has come. A download that begins again advances only beyond that.
#[derive(Clone, Copy, Debug, Default)]
struct LayerProgress {
    received_bytes: i64,
    total_bytes: i64,
    /// Bytes or, with the containerd store, seconds.
    extracted: i64,
    is_queued: bool,
}

impl PullProgress {
    /// Applies a message of the engine.
    pub(crate) fn record(&mut self, message: &Value, now: Instant) {
        let Some(id) = message["id"].as_str() else { return };
        let detail = |name: &str| message["progressDetail"][name].as_i64().unwrap_or_default();
        let layer = self.layers.entry(id.to_owned()).or_default();
        // The containerd store announces a layer, and then says nothing of it until its turn.
        layer.is_queued =
            matches!(message["status"].as_str(), Some("Waiting" | "Pulling fs layer"));

        let furthest = match message["status"].as_str() {
            Some("Downloading") => {
                layer.total_bytes = detail("total");
                &mut layer.received_bytes
            }
            Some("Extracting") => &mut layer.extracted,
            Some(_) | None => return,
        };
        if detail("current") > *furthest {
            *furthest = detail("current");
            self.advanced_at = Some(now);
        }
    }

    /// Whether the registry has told anything about the image.
    pub(crate) fn has_begun(&self) -> bool {
        !self.layers.is_empty()
    }

    /// Whether a layer waits for other downloads. The engine runs only a few at a time, for all images together.
    pub(crate) fn is_queued(&self) -> bool {
        self.layers.values().any(|layer| layer.is_queued)
    }

    /// Returns the message for the status of a task.
    pub(crate) fn text(&self, image: &str) -> String {
        let megabytes = |bytes: fn(&LayerProgress) -> i64| {
            self.layers.values().map(bytes).fold(0, i64::saturating_add) / 1_000_000
        };
        let received = megabytes(|layer| layer.received_bytes);

        match megabytes(|layer| layer.total_bytes) {
            0 => format!("pulling image {image}"),
            total => format!("pulling image {image}: {received} of {total} MB"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn only_new_bytes_are_progress() {
        let mut progress = PullProgress::default();
        let mut now = Instant::now();

        for (status, current, is_progress) in [
            ("Downloading", 100, true),
            ("Downloading", 100, false),
            ("Retrying in 5 seconds", 0, false),
            ("Downloading", 50, false),
            ("Downloading", 101, true),
            ("Extracting", 1, true),
        ] {
            now += Duration::from_secs(1);
            let detail = json!({ "current": current });
            progress.record(&json!({ "id": "a", "status": status, "progressDetail": detail }), now);

            assert_eq!(progress.advanced_at == Some(now), is_progress, "{status} {current}");
        }
    }

    #[test]
    fn announced_layer_is_queued_until_its_download_begins() {
        let mut progress = PullProgress::default();

        progress.record(&json!({ "id": "a", "status": "Pulling fs layer" }), Instant::now());
        assert!(progress.is_queued());

        progress.record(&json!({ "id": "a", "status": "Downloading" }), Instant::now());
        assert!(!progress.is_queued());
    }
}
