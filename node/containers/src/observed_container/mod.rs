//! What a container does, according to the engine, and how it is stopped and removed.

pub(crate) mod check;
pub(crate) mod check_schedule;
mod declared;
pub(crate) mod endpoints;
pub(crate) mod health_history;
pub(crate) mod manual_changes;
pub(crate) mod process;

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{ContainerUpdateBody, RestartPolicy, RestartPolicyNameEnum},
    query_parameters::{RemoveContainerOptionsBuilder, StopContainerOptionsBuilder},
};
use node_task_inputs::values::out_of_memory;
use protocol::{
    container_option::Namespace,
    defaults,
    wire::{
        self,
        port_config::{Protocol, PublishMode},
    },
};
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use self::declared::{declared_volumes, shared_namespaces};
use crate::{
    CALL_TIMEOUT,
    engine::answers::{items, text},
    engine::{Engine, EngineError},
    look_up,
    observed_container::check::ObservedCheck,
    observed_container::manual_changes::ChangeableSettings,
    plan::INGRESS_LABEL,
};

/// How long the engine may take to end a container that it has killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the engine may take to delete the files of a container.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a call that stops a container counts as beginning. The engine then only waits.
const STOP_BEGINNING: Duration = Duration::from_secs(1);

/// The exit code of a container that SIGKILL has ended.
const KILLED_CODE: i32 = 137;

/// After how many failed health checks a container without a number of its own is unhealthy.
const CHECK_FAILURES_MAX: i64 = 3;

/// How much of the output of a failed health check becomes part of the task's status.
const CHECK_OUTPUT_CHARACTERS_MAX: usize = 500;

/// A container at the time of the last look.
#[derive(Clone, Debug)]
pub(crate) struct ObservedContainer {
    pub(crate) phase: ContainerPhase,
    /// Whether the engine has failed to remove it, and refuses to start it.
    pub(crate) is_dead: bool,
    pub(crate) created: Option<OffsetDateTime>,
    /// When its present or last run began.
    pub(crate) started: Option<OffsetDateTime>,
    /// When its last run ended.
    pub(crate) finished: Option<OffsetDateTime>,
    /// Whether any of its runs has ended.
    pub(crate) has_ended_before: bool,
    /// When it started and ended, in seconds since 1970.
    pub(crate) lifetime: Option<RangeInclusive<i64>>,
    pub(crate) has_health_check: bool,
    pub(crate) check: Option<Box<ObservedCheck>>,
    /// How long it had run at the end of its last health check, if that has failed.
    pub(crate) age_at_failed_check: Option<Duration>,
    /// The error of its health checks, if too many in a row have failed. It outlasts the end of the container.
    pub(crate) failed_checks: Option<ExecutorError>,
    /// Whether it was created in the ingress network.
    pub(crate) has_ingress: bool,
    /// How long it may take to stop before the engine kills it.
    pub(crate) grace_period: Duration,
    pub(crate) status: wire::ContainerStatus,
    pub(crate) ports: Option<wire::PortStatus>,
    pub(crate) settings: ChangeableSettings,
    /// The user of its process, from its spec or its image.
    pub(crate) user: String,
    /// The namespaces that it has from other containers, each with the ID of that container.
    pub(crate) shared_namespaces: Vec<(Namespace, String)>,
}

/// What a container does.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ContainerPhase {
    /// It has never run.
    Created,
    /// It runs, and its first health check has not succeeded yet.
    Starting,
    Running,
    /// It runs, but its health checks fail. Contains the error.
    Unhealthy(ExecutorError),
    /// It has ended, with this result.
    Ended(Result<(), ExecutorError>),
    /// The engine is deleting it.
    Removing,
}

impl ObservedContainer {
    /// Looks at a container by its ID. Returns `None` if it does not exist.
    pub(crate) async fn look(engine: &Engine, id: &str) -> Result<Option<Self>, EngineError> {
        let target = format!("/containers/{id}/json");
        Ok(look_up(engine, &target).await?.as_ref().map(Self::new))
    }

    /// Whether it has processes.
    pub(crate) fn is_running(&self) -> bool {
        match self.phase {
            ContainerPhase::Created | ContainerPhase::Ended(_) | ContainerPhase::Removing => false,
            ContainerPhase::Starting | ContainerPhase::Running | ContainerPhase::Unhealthy(_) => {
                true
            }
        }
    }

    /// Stops the container if it runs. The engine kills it at the end of its grace period.
    pub(crate) async fn stop(&self, engine: &Engine) -> Result<(), EngineError> {
        if !self.is_running() {
            return Ok(());
        }
        let id = &self.status.container_id;
        let limit = self.grace_period.saturating_add(KILL_TIMEOUT);
        let stop = |docker: Docker| async move { docker.stop_container(id, None).await.map(drop) };
        ignore_missing(engine.call_beginning(STOP_BEGINNING, limit, stop).await)
    }

    /// Stops the container without a grace period.
    pub(crate) async fn kill(&self, engine: &Engine) -> Result<(), EngineError> {
        self.stop_within(engine, 0).await
    }

    /// Stops the container with another grace period than its own.
    pub(crate) async fn stop_within(
        &self,
        engine: &Engine,
        seconds: u32,
    ) -> Result<(), EngineError> {
        let id = &self.status.container_id;
        let limit = Duration::from_secs(seconds.into()) + KILL_TIMEOUT;
        let options =
            StopContainerOptionsBuilder::new().t(seconds.try_into().unwrap_or(i32::MAX)).build();

        let stop = |docker: Docker| async move {
            docker.stop_container(id, Some(options)).await.map(drop)
        };
        ignore_missing(engine.call_beginning(STOP_BEGINNING, limit, stop).await)
    }

    /// Removes a restart policy that `docker update` has set: only the cluster restarts tasks. A
    /// failure is only logged, because a container that restarts is stopped anyway.
    pub(crate) async fn remove_restart_policy(&self, engine: &Engine) {
        if !self.settings.has_restart_policy {
            return;
        }
        let id = &self.status.container_id;
        let policy =
            RestartPolicy { name: Some(RestartPolicyNameEnum::NO), ..RestartPolicy::default() };
        let body =
            ContainerUpdateBody { restart_policy: Some(policy), ..ContainerUpdateBody::default() };
        let update =
            |docker: Docker| Box::pin(async move { docker.update_container(id, body).await });
        match engine.call(CALL_TIMEOUT, update).await {
            Ok(()) => tracing::warn!(container = id, "restart policy of a container removed"),
            Err(error) => {
                tracing::warn!(container = id, %error, "removal of a restart policy failed")
            }
        }
    }

    /// Stops the container and removes it. `volumes` says whether its anonymous volumes go with it.
    pub(crate) async fn remove(
        &self,
        engine: &Engine,
        volumes: AnonymousVolumes,
    ) -> Result<(), EngineError> {
        self.stop(engine).await?;
        let id = &self.status.container_id;
        let options = RemoveContainerOptionsBuilder::new()
            .v(volumes == AnonymousVolumes::Delete)
            .force(true)
            .build();
        let remove =
            |docker: Docker| async move { docker.remove_container(id, Some(options)).await };
        ignore_missing(engine.call(REMOVE_TIMEOUT, remove).await)
    }

    /// Reads the engine's answer to the inspection of a container.
    pub(crate) fn new(container: &Value) -> Self {
        let (state, config) = (&container["State"], &container["Config"]);
        let failures = failures_max(config);
        let grace_period = config["StopTimeout"].as_i64();
        let grace_period =
            grace_period.map_or(defaults::STOP_GRACE_PERIOD.as_secs(), i64::unsigned_abs);
        let number =
            |name: &str| state[name].as_i64().and_then(|number| i32::try_from(number).ok());

        let ingress = config["Labels"][INGRESS_LABEL].as_str().map(str::to_owned);
        let mut ports = port_status(&container["NetworkSettings"]["Ports"]);
        if let Some(address) = &ingress {
            ports.get_or_insert_default().relay.clone_from(address);
        }

        Self {
            created: OffsetDateTime::parse(text(&container["Created"]), &Rfc3339).ok(),
            started: OffsetDateTime::parse(text(&state["StartedAt"]), &Rfc3339).ok(),
            finished: OffsetDateTime::parse(text(&state["FinishedAt"]), &Rfc3339).ok(),
            has_ended_before: has_ended_before(state),
            lifetime: lifetime(state),
            has_ingress: ingress.is_some(),
            phase: phase(container, failures),
            is_dead: state["Status"] == "dead",
            has_health_check: state["Health"].is_object(),
            check: ObservedCheck::read(container).map(Box::new),
            age_at_failed_check: age_at_failed_check(state),
            failed_checks: unhealthy(state, failures),
            grace_period: Duration::from_secs(grace_period),
            status: wire::ContainerStatus {
                container_id: text(&container["Id"]).to_owned(),
                pid: number("Pid").unwrap_or_default(),
                exit_code: number("ExitCode").unwrap_or_default(),
                image_volumes: Some(Box::new(declared_volumes(container))),
                has_health_check: state["Health"].is_object(),
                ..Default::default()
            },
            ports,
            settings: ChangeableSettings::new(container),
            user: text(&config["User"]).to_owned(),
            shared_namespaces: shared_namespaces(&container["HostConfig"]),
        }
    }
}

/// What the removal of a container does with its anonymous volumes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnonymousVolumes {
    Delete,
    /// Its slot may have adopted them.
    Keep,
}

fn ignore_missing(result: Result<(), EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}

/// Returns after how many failed health checks in a row a container is unhealthy.
fn failures_max(config: &Value) -> i64 {
    let retries = config["Healthcheck"]["Retries"].as_i64();
    retries.filter(|retries| *retries > 0).unwrap_or(CHECK_FAILURES_MAX)
}

/// Returns the phase of a container that is unhealthy after this number of failed checks.
fn phase(container: &Value, failures: i64) -> ContainerPhase {
    let state = &container["State"];
    let unhealthy = unhealthy(state, failures);
    match text(&state["Status"]) {
        "created" => ContainerPhase::Created,
        "exited" | "dead" | "stopped" => ContainerPhase::Ended(exit(container)),
        "removing" => ContainerPhase::Removing,
        "running" => unhealthy.map_or_else(|| health(state), ContainerPhase::Unhealthy),
        _ => ContainerPhase::Running,
    }
}

/// The engine keeps the time of the last end when it starts a container again. Until the first one,
/// that is in the year 1.
fn has_ended_before(state: &Value) -> bool {
    text(&state["FinishedAt"]).starts_with('2')
}

/// Returns when a container started and ended, in seconds since 1970.
fn lifetime(state: &Value) -> Option<RangeInclusive<i64>> {
    let started = OffsetDateTime::parse(text(&state["StartedAt"]), &Rfc3339).ok()?;
    let ended = OffsetDateTime::parse(text(&state["FinishedAt"]), &Rfc3339).ok()?;
    Some(started.unix_timestamp()..=ended.unix_timestamp())
}

/// Returns the result of a container that has ended, with the reason for a failure if it is known.
fn exit(container: &Value) -> Result<(), ExecutorError> {
    let state = &container["State"];
    let code = state["ExitCode"].as_i64().unwrap_or_default();
    let code = i32::try_from(code).unwrap_or(i32::MAX);
    if code == 0 {
        return Ok(());
    }

    // `OOMKilled` alone is no proof: the engine also sets it if the kernel has killed only a child process.
    let reason = if code == KILLED_CODE && state["OOMKilled"] == true {
        let has_limit = container["HostConfig"]["Memory"].as_i64().is_some_and(|bytes| bytes > 0);
        Some(out_of_memory(has_limit))
    } else {
        state["Error"].as_str().filter(|error| !error.is_empty())
    };
    Err(ExecutorError::Exit { code, reason: reason.map(str::to_owned) })
}

/// Returns the error of a container whose health checks fail. The failures count, because engines
/// also call a container unhealthy after a pause and after its end.
fn unhealthy(state: &Value, failures: i64) -> Option<ExecutorError> {
    if state["Health"]["FailingStreak"].as_i64().unwrap_or_default() < failures {
        return None;
    }
    let check = last_check(state);
    Some(ExecutorError::Failed(format!("dockerexec: unhealthy container{check}")))
}

/// Returns the time from the start of a container to the end of its last health check, if that has failed. Both
/// times are the engine's, so they survive a restart of this daemon.
fn age_at_failed_check(state: &Value) -> Option<Duration> {
    let has_failed = state["Health"]["FailingStreak"].as_i64()? > 0;
    if !has_failed {
        return None;
    }

    let last_check = items(&state["Health"]["Log"]).last()?;
    let checked = OffsetDateTime::parse(text(&last_check["End"]), &Rfc3339).ok()?;
    let started = OffsetDateTime::parse(text(&state["StartedAt"]), &Rfc3339).ok()?;
    Some((checked - started).unsigned_abs())
}

/// Returns the phase of a container that runs and whose checks have not failed too often.
fn health(state: &Value) -> ContainerPhase {
    match text(&state["Health"]["Status"]) {
        "starting" | "unhealthy" => ContainerPhase::Starting,
        _ => ContainerPhase::Running,
    }
}

/// Returns the end of what the last health check has written, after a colon.
fn last_check(state: &Value) -> String {
    let last = items(&state["Health"]["Log"]).last();
    let output = last.map_or("", |check| text(&check["Output"])).trim();
    let begin = output.char_indices().rev().take(CHECK_OUTPUT_CHARACTERS_MAX).last();
    begin.map(|(begin, _)| format!(": {}", &output[begin..])).unwrap_or_default()
}

/// Returns the ports of the node that lead to the container. The engine lists them in any order,
/// once for IPv4 and once for IPv6.
fn port_status(ports: &Value) -> Option<wire::PortStatus> {
    let published = ports.as_object()?.iter().flat_map(|(port, bindings)| {
        let (target, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        let protocol = match protocol {
            "udp" => Protocol::Udp,
            "sctp" => Protocol::Sctp,
            _ => Protocol::Tcp,
        };
        items(bindings).filter_map(move |binding| {
            let published: u32 = binding["HostPort"].as_str()?.parse().ok()?;
            Some((target.parse::<u32>().ok()?, i32::from(protocol), published))
        })
    });
    let published: BTreeSet<_> = published.collect();
    let ports = published.into_iter().map(|(target_port, protocol, published_port)| {
        let publish_mode = PublishMode::Host.into();
        let name = String::new();
        wire::PortConfig { name, protocol, target_port, published_port, publish_mode }
    });
    let ports: Vec<_> = ports.collect();
    (!ports.is_empty()).then_some(wire::PortStatus { ports, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// The engine also sets its flag `OOMKilled` if only a child process was killed, as in the case with exit code
    /// 1.
    #[test]
    fn only_a_kill_with_the_flag_of_the_engine_names_the_memory_limit() {
        let names_limit = |state: Value| {
            let container = json!({ "State": state, "HostConfig": { "Memory": 1 << 30 } });
            exit(&container).unwrap_err().to_string().contains("memory limit")
        };

        assert!(names_limit(json!({ "ExitCode": KILLED_CODE, "OOMKilled": true })));
        assert!(!names_limit(json!({ "ExitCode": KILLED_CODE, "OOMKilled": false })));
        assert!(!names_limit(json!({ "ExitCode": 1, "OOMKilled": true })));
    }

    fn observed(state: Value, ports: Value) -> ObservedContainer {
        let container = json!({
            "Id": "1f",
            "State": state,
            "Config": { "StopTimeout": 30, "Healthcheck": { "Retries": 2 } },
            "NetworkSettings": { "Ports": ports },
        });
        ObservedContainer::new(&container)
    }

    #[test]
    fn state_and_health_determine_the_phase() {
        let failed = |text: &str| ExecutorError::Failed(text.to_owned());
        let exit = |code, reason: Option<&str>| {
            let reason = reason.map(str::to_owned);
            ContainerPhase::Ended(Err(ExecutorError::Exit { code, reason }))
        };
        let running = |health| json!({ "Status": "running", "Health": health });
        let log = json!([{ "ExitCode": 0, "Output": "fine" }, { "Output": " no answer\n" }]);
        let unhealthy = failed("dockerexec: unhealthy container: no answer");
        for (state, expected) in [
            (json!({ "Status": "created" }), ContainerPhase::Created),
            (json!({ "Status": "running" }), ContainerPhase::Running),
            (running(json!({ "Status": "starting" })), ContainerPhase::Starting),
            (running(json!({ "Status": "healthy" })), ContainerPhase::Running),
            (
                running(json!({ "Status": "unhealthy", "FailingStreak": 2, "Log": log })),
                ContainerPhase::Unhealthy(unhealthy),
            ),
            // It was paused.
            (running(json!({ "Status": "unhealthy" })), ContainerPhase::Starting),
            (
                running(json!({ "Status": "unhealthy", "FailingStreak": 1 })),
                ContainerPhase::Starting,
            ),
            (
                json!({ "Status": "paused", "Health": { "Status": "unhealthy" } }),
                ContainerPhase::Running,
            ),
            (json!({ "Status": "exited" }), ContainerPhase::Ended(Ok(()))),
            (json!({ "Status": "exited", "ExitCode": 3, "Error": "" }), exit(3, None)),
            (json!({ "Status": "dead", "ExitCode": 137, "Error": "why" }), exit(137, Some("why"))),
            // Health checks end with the container, which is then called unhealthy.
            (
                json!({ "Status": "exited", "Health": { "Status": "unhealthy" } }),
                ContainerPhase::Ended(Ok(())),
            ),
            (
                json!({ "Status": "running", "FinishedAt": "0001-01-01T00:00:00Z" }),
                ContainerPhase::Running,
            ),
            (
                json!({ "Status": "restarting", "FinishedAt": "2026-01-02T03:04:05Z" }),
                ContainerPhase::Running,
            ),
            (json!({ "Status": "removing" }), ContainerPhase::Removing),
        ] {
            let text = state.to_string();
            assert_eq!(observed(state, Value::Null).phase, expected, "{text}");
        }
    }

    #[test]
    fn agent_reports_the_process_and_its_ports() {
        let state = json!({ "Status": "running", "Pid": 42, "ExitCode": 0 });
        let binding = |address: &str, port: &str| json!({ "HostIp": address, "HostPort": port });
        let ports = json!({
            "80/tcp": [binding("0.0.0.0", "8080"), binding("::", "8080")],
            "53/udp": [binding("0.0.0.0", "53")],
            "81/tcp": null,
        });
        let container = observed(state, ports);
        assert_eq!(container.grace_period.as_secs(), 30);
        let status = &container.status;
        assert_eq!((&*status.container_id, status.pid, status.exit_code), ("1f", 42, 0));
        let ports = container.ports.unwrap().ports;
        let ports = ports.iter().map(|port| {
            assert_eq!(port.publish_mode(), PublishMode::Host);
            (port.protocol(), port.target_port, port.published_port)
        });
        assert_eq!(ports.collect::<Vec<_>>(), [(Protocol::Udp, 53, 53), (Protocol::Tcp, 80, 8080)]);
        assert_eq!(observed(json!({}), json!({ "80/tcp": null })).ports, None);
    }

    proptest! {
        #[test]
        fn no_answer_panics(port: String, published: String, output: String, code: i64) {
            let check = json!({ "Output": output, "ExitCode": code });
            let health = json!({ "Status": "unhealthy", "FailingStreak": code, "Log": [check] });
            let state = json!({ "Status": "running", "Pid": code, "ExitCode": code,
                                "Health": health });
            observed(state, json!({ port: [{ "HostPort": published }] }));
        }
    }

    #[test]
    fn kill_without_a_limit_blames_the_node() {
        let container = json!({ "State": { "ExitCode": KILLED_CODE, "OOMKilled": true } });

        assert!(exit(&container).unwrap_err().to_string().contains("its node ran out of memory"));
    }
}
