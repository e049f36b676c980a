//! Limits the `json-file` log of a new container, unless its service, the cluster or the engine does.
//!
//! An engine shows its default log options only in a container that it has created. So one container that never starts
//! is created to read them, and the answer serves all tasks until the engine restarts.

use std::{rc::Rc, sync::Arc, time::Duration};

use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig, HostConfigLogConfig},
    query_parameters::CreateContainerOptionsBuilder,
};
use http::Method;
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};

use crate::{
    engine::answers::{self, accepted},
    engine::settings::engine_pid,
    engine::unfinished_request::CHANGE_TIMEOUT,
    engine::{Engine, EngineError},
    images::cluster_images::send,
    read,
};

const JSON_FILE: &str = "json-file";
const MAX_SIZE: &str = "max-size";
const DEFAULT_OPTIONS: [(&str, &str); 2] = [(MAX_SIZE, "10m"), ("max-file", "3")];

/// How long the engine's defaults count as known. A restart goes unnoticed if the engine's process is not visible.
const DEFAULTS_VALIDITY: Duration = Duration::from_secs(600);

/// What an engine does with the log of a container that has no settings for it.
#[derive(Clone)]
enum LogDefaults {
    /// It uses `json-file` with these options.
    JsonFile(Value),
    /// It uses another driver, whose options do not apply to `json-file`.
    OtherDriver,
}

/// The defaults of one process of the engine.
struct KnownLogDefaults {
    defaults: LogDefaults,
    pid: Option<i32>,
    asked_at: Instant,
}

/// Adds the default rotation to the containers of a node.
pub(crate) struct LogRotation {
    engine: Rc<Engine>,
    /// The name of the container that shows the engine's options. Several nodes can share an engine.
    probe_name: String,
    /// Locked while the engine is asked, so that tasks that start together share one probe.
    known: Arc<Mutex<Option<KnownLogDefaults>>>,
}

impl LogRotation {
    pub(crate) fn new(engine: Rc<Engine>, node_id: &str) -> Self {
        Self { engine, probe_name: format!("swarm-log-probe-{node_id}"), known: Arc::default() }
    }

    /// Completes the request for a container whose image the engine has.
    pub(crate) async fn apply(&self, body: &mut ContainerCreateBody) -> Result<(), EngineError> {
        let host = body.host_config.get_or_insert_default();
        let log = host.log_config.clone().unwrap_or_default();
        let driver = log.typ.unwrap_or_default();
        let mut options = log.config.unwrap_or_default();
        if !matches!(driver.as_str(), "" | JSON_FILE) || options.contains_key(MAX_SIZE) {
            return Ok(());
        }

        let engine_options = match self.engine_defaults(body.image.clone()).await? {
            LogDefaults::JsonFile(set) if set[MAX_SIZE].is_null() => set,
            LogDefaults::OtherDriver if driver == JSON_FILE => Value::Null,
            LogDefaults::JsonFile(_) | LogDefaults::OtherDriver => return Ok(()),
        };
        for (name, value) in DEFAULT_OPTIONS {
            if engine_options[name].is_null() {
                options.entry(name.to_owned()).or_insert_with(|| value.to_owned());
            }
        }

        host.log_config =
            Some(HostConfigLogConfig { typ: Some(JSON_FILE.to_owned()), config: Some(options) });
        Ok(())
    }

    /// Removes the probe of a daemon that was killed before it could. A failure is left to the next probe.
    pub(crate) async fn remove_leftover_probe(&self) {
        // The lock protects a probe that this daemon is reading.
        let _known = self.known.lock().await;
        remove_probe(&self.engine, &self.probe_name).await;
    }

    async fn engine_defaults(&self, image: Option<String>) -> Result<LogDefaults, EngineError> {
        let pid = engine_pid(self.engine.address()).await;
        let mut known = self.known.clone().lock_owned().await;
        if let Some(last) = &*known
            && last.pid == pid
            && last.asked_at.elapsed() < DEFAULTS_VALIDITY
        {
            return Ok(last.defaults.clone());
        }

        let engine = self.engine.clone();
        let name = self.probe_name.clone();
        // This continues if the task's operation is cancelled, so that the probe is removed.
        let asked = actix_rt::spawn(async move {
            let defaults = ask_defaults(&engine, &name, image).await?;
            let asked_at = Instant::now();
            *known = Some(KnownLogDefaults { defaults: defaults.clone(), pid, asked_at });
            Ok::<_, EngineError>(defaults)
        });

        match asked.await.expect("the probe is not aborted and does not panic") {
            // The engine may accept the task's own container all the same.
            Err(error @ EngineError::Refused { .. }) => {
                tracing::warn!(%error, "log options of the engine unknown, assuming none");
                Ok(LogDefaults::JsonFile(Value::Null))
            }
            answer => answer,
        }
    }
}

async fn ask_defaults(
    engine: &Engine,
    probe_name: &str,
    image: Option<String>,
) -> Result<LogDefaults, EngineError> {
    let info = read(engine, |docker| answers::get(docker, "/info")).await?;
    if info["LoggingDriver"] != JSON_FILE {
        return Ok(LogDefaults::OtherDriver);
    }

    // A daemon that was killed may have left its probe.
    remove_probe(engine, probe_name).await;
    create_probe(engine, probe_name, image).await?;

    let target = format!("/containers/{probe_name}/json");
    let probe = read(engine, |docker| answers::get(docker, &target)).await;
    remove_probe(engine, probe_name).await;
    Ok(LogDefaults::JsonFile(probe?["HostConfig"]["LogConfig"]["Config"].clone()))
}

/// Removes the probe, if it exists, with the anonymous volumes of its image.
async fn remove_probe(engine: &Engine, name: &str) {
    send(engine, Method::DELETE, &format!("/containers/{name}?v=true")).await.ok();
}

async fn create_probe(
    engine: &Engine,
    name: &str,
    image: Option<String>,
) -> Result<(), EngineError> {
    let body = Box::new(ContainerCreateBody {
        image,
        cmd: Some(vec!["never-started".to_owned()]),
        host_config: Some(HostConfig { network_mode: Some("none".into()), ..Default::default() }),
        ..Default::default()
    });
    let options = CreateContainerOptionsBuilder::new().name(name).build();

    let create = |docker: Docker| async move {
        accepted(docker.create_container(Some(options), *body).await)
    };
    match engine.call(CHANGE_TIMEOUT, create).await {
        // An earlier probe that is still there shows the options too.
        Err(error) if error.is_conflict() => Ok(()),
        result => result,
    }
}
