//! `/events`: those of the cluster and those of the engine.
//!
//! A helper is a network that this node creates in the engine to carry a network of the cluster.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use axum::{body::BodyDataStream, response::Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Method;
use network::GATEWAY;
use node_containers::NETWORK_LABEL;
use protocol::objects::unix_nanos;
use serde_json::Value;
use swarm_client::time::now;
use tokio::time::{Instant, sleep, sleep_until};

use super::{container_view::engine_target, networks::is_helper, viewer::visible_event};
use crate::{
    call::Call,
    engine::escaped,
    error::{Error, Result},
    events::{EventReader, FellBehind},
    filters::Filters,
    response::{self, JSON},
};

/// How often a stream looks for an engine while the node has none.
const ENGINE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The size of one event of the engine.
const LINE_BYTES_MAX: usize = 1 << 20;

/// How many networks of the engine a stream remembers.
const NETWORKS_MAX: usize = 4_096;

pub(super) async fn stream(call: Call) -> Result<Response> {
    let (filters, call) = (call.filters()?, Arc::new(call));
    let nanos = |name| Ok::<_, Error>(call.time(name)?.map(|time| unix_nanos(&time)));
    let (since, until) = (nanos("since")?, nanos("until")?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Error::invalid("`since` time cannot be after `until` time"));
    }
    let guard = call.begin_stream()?;
    let left = until.map(|until| until.saturating_sub(unix_nanos(&now())).max(0).cast_unsigned());
    let of_cluster = ClusterEvents {
        reader: call.socket.api.events.reader(since.is_some() || until.is_some()),
        times: since.unwrap_or(i64::MIN)..=until.unwrap_or(i64::MAX),
        end: left.map(|left| Instant::now() + Duration::from_nanos(left)),
        filters,
    };
    let mut of_engine =
        EngineEvents { call, body: None, line: Vec::new(), helpers: BTreeMap::new() };
    // The client relies on all events after the headers.
    of_engine.connect().await;
    let of_cluster = stream::unfold(of_cluster, async |mut it| Some((it.next().await?, it)));
    let of_engine = stream::unfold(of_engine, async |mut it| Some((it.next().await?, it)));
    let lines = if left == Some(0) {
        let mut lines: Vec<_> = of_cluster.chain(of_engine).collect().await;
        let time = |line: &Bytes| serde_json::from_slice::<Value>(line).ok()?["timeNano"].as_i64();
        lines.sort_by_cached_key(time);
        stream::iter(lines).boxed()
    } else if until.is_some() {
        stream::select(of_cluster, of_engine).boxed()
    } else {
        // If one source ends, the client has to know that it misses events.
        let ended = || stream::once(async { None });
        let both =
            stream::select(of_cluster.map(Some).chain(ended()), of_engine.map(Some).chain(ended()));
        both.scan((), |(), line| std::future::ready(line)).boxed()
    };
    Ok(response::streamed(JSON, lines, guard))
}

struct ClusterEvents {
    reader: EventReader,
    times: std::ops::RangeInclusive<i64>,
    end: Option<Instant>,
    filters: Filters,
}

impl ClusterEvents {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            match self.reader.try_next() {
                Ok(Some(event))
                    if self.times.contains(&event.time) && event.matches(&self.filters) =>
                {
                    return Some(format!("{}\n", event.to_json()).into());
                }
                Ok(Some(_)) => continue,
                Ok(None) => {}
                Err(FellBehind) => return None,
            }
            let end = self.end;
            tokio::select! {
                biased;
                () = self.reader.changed() => {}
                () = async { match end { Some(end) => sleep_until(end).await, None => pending().await } } => return None,
            }
        }
    }
}

struct EngineEvents {
    call: Arc<Call>,
    body: Option<BodyDataStream>,
    /// What has arrived of the next events.
    line: Vec<u8>,
    /// The result of [`cluster_network_of_helper`] for each network of the engine, by its ID. It is kept because
    /// the engine no longer knows a network when it reports the removal.
    helpers: BTreeMap<String, Option<Value>>,
}

/// Returns the ID of the cluster's network that a helper carries, or `None` for any other network.
fn cluster_network_of_helper(network: &Value) -> Option<Value> {
    is_helper(network).then(|| network["Labels"][NETWORK_LABEL].clone())
}

impl EngineEvents {
    /// Subscribes to the engine's events, and notes which of its networks are helpers. After a
    /// failure, `self.body` is not set.
    async fn connect(&mut self) {
        let call = &self.call;
        let engine = call.engine();
        let Ok(target) = engine_target(call).await else { return };
        let Ok(answer) = engine.ask(call.version, Method::GET, &target, None).await else {
            return;
        };
        self.body = Some(answer.into_body().into_data_stream());

        let networks = engine.get(call.version, "/networks").await.unwrap_or_default();
        let networks = networks.as_array().into_iter().flatten();
        let id = |network: &Value| network["Id"].as_str().unwrap_or_default().to_owned();
        self.helpers
            .extend(networks.map(|network| (id(network), cluster_network_of_helper(network))));
    }

    /// Returns the engine's next event as the client may see it, or `None` if the stream has ended.
    async fn next(&mut self) -> Option<Bytes> {
        while self.body.is_none() && self.call.text("until").is_empty() {
            sleep(ENGINE_RETRY_DELAY).await;
            self.connect().await;
        }

        loop {
            let Some(end) = self.line.iter().position(|byte| *byte == b'\n') else {
                let part = self.body.as_mut().filter(|_| self.line.len() < LINE_BYTES_MAX)?.next();
                self.line.extend(part.await?.ok()?);
                continue;
            };
            let line = Vec::from_iter(self.line.drain(..=end));
            let Ok(mut event @ Value::Object(_)) = serde_json::from_slice(&line) else { continue };
            if event["scope"] == "swarm" {
                continue;
            }

            if let Some(network_id) = self.cluster_network_of_event(&event).await {
                // Of a helper's events, clients see only the connections and disconnections of
                // containers, because the cluster itself reports creations and removals. The
                // gateway bridge is hidden entirely.
                let is_about_container = event["Actor"]["Attributes"]["container"].is_string();
                if network_id == GATEWAY || !is_about_container {
                    continue;
                }
                self.show_carried_network(&mut event, network_id);
            } else if !self.call.socket.is_viewer {
                return Some(line.into());
            }

            return Some(format!("{}\n", visible_event(&self.call, event)).into());
        }
    }

    /// Makes the event of a helper name the network of the cluster that the helper carries. The engine reports the
    /// helper's own ID and driver, which clients never see in the list of networks.
    fn show_carried_network(&self, event: &mut Value, network_id: Value) {
        let executor = &self.call.socket.api.config.executor;
        let overlay =
            executor.find_network(|network| network_id == network.id && network.is_overlay());
        if overlay.is_some() {
            event["Actor"]["Attributes"]["type"] = "overlay".into();
        }
        event["Actor"]["ID"] = network_id;
    }

    /// Returns the ID of a network of the cluster if an event is about the helper that carries it.
    async fn cluster_network_of_event(&mut self, event: &Value) -> Option<Value> {
        if event["Type"] != "network" {
            return None;
        }
        let id = event["Actor"]["ID"].as_str()?;
        if let Some(known) = self.helpers.get(id) {
            return known.clone();
        }

        let target = format!("/networks/{}", escaped(id));
        let network = self.call.engine().get(self.call.version, &target).await;
        let carried = network.ok().as_ref().and_then(cluster_network_of_helper);

        if self.helpers.len() >= NETWORKS_MAX {
            self.helpers.clear();
        }
        self.helpers.insert(id.to_owned(), carried.clone());
        carried
    }
}
