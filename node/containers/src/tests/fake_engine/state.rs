//! What the fake engine knows, and how it answers.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::sync::mpsc::UnboundedSender;

/// The parameters of a call.
pub(super) type Query = BTreeMap<String, String>;
/// A status and a JSON value.
type Answer = (u16, Value);

#[derive(Default)]
pub(super) struct State {
    /// The first and the last minor version of the API.
    pub(super) versions: (u32, u32),
    /// The labels of each image.
    pub(super) images: BTreeMap<String, Value>,
    /// The volumes that every image declares.
    pub(super) image_volumes: Value,
    pub(super) pull_time: Duration,
    pub(super) pull_end: Option<Value>,
    /// Answers that replace the usual ones, by call.
    pub(super) answers: BTreeMap<String, Value>,
    /// What an inspection shows, by name.
    pub(super) containers: BTreeMap<String, Value>,
    /// The logs of containers, by name, as the engine sends them.
    pub(super) logs: BTreeMap<String, Vec<u8>>,
    pub(super) networks: BTreeMap<String, Value>,
    pub(super) volumes: Vec<Value>,
    pub(super) is_in_swarm_mode: bool,
    pub(super) failures: Vec<(String, u16, String)>,
    pub(super) delays: Vec<(String, Duration)>,
    pub(super) calls: Vec<String>,
    pub(super) registry_auth: String,
    pub(super) events: Vec<Value>,
    /// The filters and the connection of each client that follows the events.
    pub(super) followers: Vec<(Value, UnboundedSender<Value>)>,
}

impl State {
    /// Records a call. Returns why it is refused, if it is.
    pub(super) fn refusal(&mut self, version: Option<u32>, call: String) -> Option<Answer> {
        let failure = self.failures.iter().position(|(part, ..)| call.contains(part));
        let (first, last) = self.versions;
        // Other calls without a version are refused, too.
        let version = version.or((call == "GET /version").then_some(last)).unwrap_or(0);
        self.calls.push(call);
        if !(first..=last).contains(&version) {
            let (age, limit) = if version > last { ("new", last) } else { ("old", first) };
            let text = format!("client version 1.{version} is too {age}. The limit is 1.{limit}");
            return Some(refused(400, &text));
        }
        let (_, status, message) = self.failures.remove(failure?);
        Some(refused(status, &message))
    }

    /// How long the answer to a call takes.
    pub(super) fn delay(&self, call: &str) -> Duration {
        let delay = self.delays.iter().find(|(part, _)| call.contains(part));
        delay.map_or(Duration::ZERO, |(_, delay)| *delay)
    }

    pub(super) fn answer_call(&mut self, call: &str, query: &Query, body: &Value) -> Answer {
        if let Some(answer) = self.answers.get(call) {
            return (200, answer.clone());
        }
        let parts: Vec<_> = call.split([' ', '/']).filter(|part| !part.is_empty()).collect();
        let name = body["Name"].as_str().unwrap_or_default();
        match parts[..] {
            ["GET", "_ping"] => (200, json!("OK")),
            ["GET", "version"] => (200, json!({ "ApiVersion": format!("1.{}", self.versions.1) })),
            ["GET", "info"] if self.is_in_swarm_mode => {
                (200, json!({ "Swarm": { "LocalNodeState": "active" } }))
            }
            ["GET", "volumes"] => (200, json!({ "Volumes": self.volumes })),
            ["GET", "info"] => (200, json!({ "Name": "engine", "Labels": ["zone=a"] })),
            ["GET", "plugins"] => (200, json!([])),
            ["GET", "images", "json"] => {
                (200, self.images.keys().map(|name| json!({ "Id": name })).collect())
            }
            ["DELETE", "images", name] if self.images.contains_key(name) => {
                self.images.remove(name);
                (200, json!([]))
            }
            ["GET", "images", ref image @ .., "json"] => self.inspect_image(&image.join("/")),
            ["POST", "containers", "create"] => self.create_container(&query["name"], body),
            ["GET", "containers", "json"] => (200, self.list_containers(&filters(query))),
            ["POST", "containers", id, "update"] => {
                let name = self.name(id).expect("the container exists");
                let container = self.containers.get_mut(&name).expect("it has this name");
                container["HostConfig"]["RestartPolicy"] = body["RestartPolicy"].clone();
                self.emit(&name, "update");
                (200, json!({}))
            }
            [method, "containers", container, ref action @ ..] => {
                self.change_container(container, method, action)
            }
            ["POST", "networks", "create"] if self.networks.contains_key(name) => {
                refused(409, &format!("network with name {name} already exists"))
            }
            ["POST", "networks", "create"] => {
                self.networks.entry(name.to_owned()).or_insert(body.clone())["Id"] = name.into();
                (201, json!({ "Id": name, "Warning": "" }))
            }
            ["POST", "networks", network, "connect"] => self.connect(network, body),
            ["GET", "networks"] => {
                let (networks, filters) = (self.networks.values(), filters(query));
                let listed = networks.filter(|network| has_labels(&filters, &network["Labels"]));
                (200, listed.cloned().collect())
            }
            ["DELETE", "networks", name] => match self.networks.remove(name) {
                Some(_) => (204, Value::Null),
                None => refused(404, &format!("network {name} not found")),
            },
            ["POST", "volumes", "create"] => {
                let (text, map) = ("local", json!({}));
                let volume = json!({ "Name": name, "Driver": text, "Mountpoint": text,
                                     "Scope": text, "Labels": map, "Options": map });
                (201, volume)
            }
            _ => refused(404, "page not found"),
        }
    }

    fn inspect_image(&self, name: &str) -> Answer {
        match self.image(name) {
            Some(labels) => {
                let config = json!({ "Labels": labels, "Volumes": self.image_volumes });
                (200, json!({ "Id": name, "Config": config }))
            }
            None => refused(404, &format!("No such image: {name}")),
        }
    }

    fn image(&self, name: &str) -> Option<&Value> {
        self.images.get(name).or_else(|| self.images.get(&format!("{name}:latest")))
    }

    fn connect(&mut self, network: &str, body: &Value) -> Answer {
        let name = body["Container"].as_str().and_then(|id| self.name(id));
        let (Some(name), true) = (name, self.networks.contains_key(network)) else {
            return refused(404, &format!("network {network} not found"));
        };
        let container = self.containers.get_mut(&name).expect("it has this name");
        container["Config"]["NetworkingConfig"]["EndpointsConfig"][network] =
            body["EndpointConfig"].clone();
        (200, Value::Null)
    }

    fn create_container(&mut self, name: &str, body: &Value) -> Answer {
        let image = body["Image"].as_str().unwrap_or_default();
        if self.image(image).is_none() {
            return refused(404, &format!("No such image: {image}"));
        }
        let endpoints = body["NetworkingConfig"]["EndpointsConfig"].as_object();
        if endpoints.is_some_and(|endpoints| endpoints.len() > 1) {
            return refused(400, "Container cannot be connected to network endpoints");
        }
        if self.containers.contains_key(name) {
            let text = format!("Conflict. The container name \"/{name}\" is already in use");
            return refused(409, &text);
        }
        let mut config = body.clone();
        config["Volumes"] = self.image_volumes.clone();
        self.add_container(name, &config);
        (201, json!({ "Id": self.containers[name]["Id"], "Warnings": [] }))
    }

    pub(super) fn add_container(&mut self, name: &str, body: &Value) {
        let container = json!({
            "Id": format!("id-of-{name}"),
            "Name": format!("/{name}"),
            "Config": body,
            "HostConfig": body["HostConfig"],
            "NetworkSettings": { "Ports": body["HostConfig"]["PortBindings"] },
            "State": { "Status": "created", "Running": false, "Pid": 0, "ExitCode": 0 },
        });
        self.containers.insert(name.to_owned(), container);
    }

    fn list_containers(&self, filters: &Value) -> Value {
        let listed = self.containers.values().filter(|one| {
            let networks = &one["Config"]["NetworkingConfig"]["EndpointsConfig"];
            has_labels(filters, &one["Config"]["Labels"])
                && texts(filters, "network").all(|network| !networks[network].is_null())
        });
        let summary = |one: &Value| {
            json!({ "Id": one["Id"], "Names": [one["Name"]], "Labels": one["Config"]["Labels"],
                    "ImageID": one["Config"]["Image"], "State": one["State"]["Status"],
                    "Mounts": one["Config"]["Mounts"] })
        };
        listed.map(summary).collect()
    }

    /// Returns the name of a container from its name or ID.
    fn name(&self, id: &str) -> Option<String> {
        let mut containers = self.containers.iter();
        let found = containers.find(|(name, container)| *name == id || container["Id"] == id);
        found.map(|(name, _)| name.clone())
    }

    /// Returns the log of the container that a call names.
    pub(super) fn log(&self, call: &str) -> Vec<u8> {
        let name = call.split('/').nth(2).and_then(|id| self.name(id));
        name.and_then(|name| self.logs.get(&name).cloned()).unwrap_or_default()
    }

    /// Answers a call about one container, which has a name or an ID.
    fn change_container(&mut self, id: &str, method: &str, action: &[&str]) -> Answer {
        let Some(name) = self.name(id) else {
            return refused(404, &format!("No such container: {id}"));
        };
        let (name, container) = (&*name, &self.containers[&name]);
        let is_running = container["State"]["Running"] == true;
        match (method, action) {
            ("GET", ["json"]) => return (200, container.clone()),
            ("POST", ["start"]) if is_running => return (304, Value::Null),
            ("POST", ["start"]) => {
                let now = OffsetDateTime::now_utc().format(&Rfc3339).expect("a time of this era");
                self.set_state(name, json!({ "StartedAt": now }));
                self.start(name);
            }
            ("POST", ["stop"]) if !is_running => return (304, Value::Null),
            ("POST", ["stop"]) => {
                self.exit(name, 143);
                self.emit(name, "stop");
            }
            ("DELETE", []) => {
                self.emit(name, "destroy");
                self.containers.remove(name);
            }
            _ => return refused(404, "page not found"),
        }
        (204, Value::Null)
    }

    pub(super) fn start(&mut self, name: &str) {
        self.set_state(name, json!({ "Status": "running", "Running": true, "Pid": 4242 }));
        if self.containers[name]["Config"]["Healthcheck"]["Test"].is_array() {
            self.set_state(name, json!({ "Health": { "Status": "starting" } }));
        }
        self.emit(name, "start");
    }

    pub(super) fn exit(&mut self, name: &str, code: i64) {
        let state = json!({ "Status": "exited", "Running": false, "Pid": 0, "ExitCode": code,
                            "FinishedAt": "2026-01-02T03:04:05Z" });
        self.set_state(name, state);
        self.emit(name, "die");
    }

    pub(super) fn set_state(&mut self, name: &str, changes: Value) {
        let container = self.containers.get_mut(name).expect("the container exists");
        let state = container["State"].as_object_mut().expect("an object");
        state.extend(changes.as_object().cloned().expect("an object"));
    }

    pub(super) fn emit(&mut self, name: &str, action: &str) {
        let container = &self.containers[name];
        let mut attributes = container["Config"]["Labels"].as_object().cloned().unwrap_or_default();
        attributes.insert("name".to_owned(), name.into());
        let (kind, actor) = match action.ends_with("connect") {
            true => {
                ("network", json!({ "ID": "n", "Attributes": { "container": container["Id"] } }))
            }
            false => ("container", json!({ "ID": container["Id"], "Attributes": attributes })),
        };
        let event = json!({ "Type": kind, "Action": action, "Actor": actor });
        for (filters, follower) in &self.followers {
            if is_followed(filters, &event) {
                follower.send(event.clone()).ok();
            }
        }
        self.events.push(event);
    }
}

fn refused(status: u16, message: &str) -> Answer {
    (status, json!({ "message": message }))
}

/// The filters of a call: lists of texts by name.
pub(super) fn filters(query: &Query) -> Value {
    query.get("filters").map(|text| serde_json::from_str(text).expect("JSON")).unwrap_or_default()
}

/// Whether an event passes the filters. Those for actions are beginnings.
pub(super) fn is_followed(filters: &Value, event: &Value) -> bool {
    let action = event["Action"].as_str().expect("a text");
    has_labels(filters, &event["Actor"]["Attributes"])
        && texts(filters, "type").any(|kind| event["Type"] == kind)
        && texts(filters, "event").any(|begin| action.starts_with(begin))
}

fn has_labels(filters: &Value, labels: &Value) -> bool {
    texts(filters, "label").all(|label| match label.split_once('=') {
        Some((name, value)) => labels[name] == value,
        None => !labels[label].is_null(),
    })
}

fn texts<'f>(filters: &'f Value, name: &'static str) -> impl Iterator<Item = &'f str> {
    filters[name].as_array().into_iter().flatten().filter_map(Value::as_str)
}
