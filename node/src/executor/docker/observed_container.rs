//! What a container does, according to the engine, and how it is stopped and removed.

use std::{collections::BTreeSet, time::Duration};

use actors::agent::port::ExecutorError;
use bollard::{
    Docker,
    models::{
        ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status,
        HealthStatusEnum, PortMap,
    },
    query_parameters::RemoveContainerOptionsBuilder,
};
use protocol::wire::{
    self,
    port_config::{Protocol, PublishMode},
};

use super::{
    engine::{Engine, EngineError},
    plan::INGRESS_LABEL,
    read,
};

/// How long the engine may take to end a container that it has killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the engine may take to delete the files of a container.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a call that stops a container counts as beginning. The engine then only waits.
const STOP_BEGINNING: Duration = Duration::from_secs(1);

/// The grace period of containers that have none of their own.
const GRACE_PERIOD_SECONDS: u64 = 10;

/// After how many failed health checks a container without a number of its own is unhealthy.
const CHECK_FAILURES_MAX: i64 = 3;

/// How much of the output of a failed health check becomes part of the task's status.
const CHECK_OUTPUT_CHARACTERS_MAX: usize = 500;

/// A container at the time of the last look.
#[derive(Clone, Debug)]
pub(super) struct ObservedContainer {
    pub(super) phase: ContainerPhase,
    pub(super) has_health_check: bool,
    /// Whether it was created in the ingress network.
    pub(super) has_ingress: bool,
    /// How long it may take to stop before the engine kills it.
    pub(super) grace_period: Duration,
    pub(super) status: wire::ContainerStatus,
    pub(super) ports: Option<wire::PortStatus>,
}

/// What a container does.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ContainerPhase {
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
    pub(super) async fn look(engine: &Engine, id: &str) -> Result<Option<Self>, EngineError> {
        let inspect = |docker: Docker| async move { docker.inspect_container(id, None).await };
        match read(engine, inspect).await {
            Ok(container) => Ok(Some(Self::new(container))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stops the container if it runs. The engine kills it at the end of its grace period.
    pub(super) async fn stop(&self, engine: &Engine) -> Result<(), EngineError> {
        match self.phase {
            ContainerPhase::Created | ContainerPhase::Ended(_) | ContainerPhase::Removing => {
                return Ok(());
            }
            ContainerPhase::Starting | ContainerPhase::Running | ContainerPhase::Unhealthy(_) => {}
        }
        let id = &self.status.container_id;
        let limit = self.grace_period.saturating_add(KILL_TIMEOUT);
        let stop = |docker: Docker| async move { docker.stop_container(id, None).await };
        ignore_missing(engine.call_beginning(STOP_BEGINNING, limit, stop).await)
    }

    /// Stops the container, and removes it with its anonymous volumes.
    pub(super) async fn remove(&self, engine: &Engine) -> Result<(), EngineError> {
        self.stop(engine).await?;
        let id = &self.status.container_id;
        let options = RemoveContainerOptionsBuilder::new().v(true).force(true).build();
        let remove =
            |docker: Docker| async move { docker.remove_container(id, Some(options)).await };
        ignore_missing(engine.call(REMOVE_TIMEOUT, remove).await)
    }

    fn new(container: ContainerInspectResponse) -> Self {
        let state = container.state.unwrap_or_default();
        let ports = container.network_settings.and_then(|settings| settings.ports);
        let config = container.config.unwrap_or_default();
        let failures = config.healthcheck.and_then(|check| check.retries);
        let failures = failures.filter(|failures| *failures > 0).unwrap_or(CHECK_FAILURES_MAX);
        let grace_period = config.stop_timeout.map_or(GRACE_PERIOD_SECONDS, i64::unsigned_abs);
        let number = |number: Option<i64>| number.and_then(|number| i32::try_from(number).ok());
        let ingress = config.labels.and_then(|mut labels| labels.remove(INGRESS_LABEL));
        let mut ports = ports.and_then(|ports| port_status(&ports));
        if let Some(address) = &ingress {
            ports.get_or_insert_default().relay.clone_from(address);
        }
        Self {
            has_ingress: ingress.is_some(),
            phase: phase(&state, failures),
            has_health_check: state.health.is_some(),
            grace_period: Duration::from_secs(grace_period),
            status: wire::ContainerStatus {
                container_id: container.id.unwrap_or_default(),
                pid: number(state.pid).unwrap_or_default(),
                exit_code: number(state.exit_code).unwrap_or_default(),
            },
            ports,
        }
    }
}

fn ignore_missing(result: Result<(), EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}

/// Returns the phase of a container that is unhealthy after this number of failed checks.
fn phase(state: &ContainerState, failures: i64) -> ContainerPhase {
    let unhealthy = unhealthy(state, failures);
    match state.status {
        Some(Status::CREATED) => ContainerPhase::Created,
        // It has been stopped for that, perhaps by an earlier daemon.
        Some(Status::EXITED | Status::DEAD) => {
            ContainerPhase::Ended(unhealthy.map_or_else(|| exit(state), Err))
        }
        Some(Status::REMOVING) => ContainerPhase::Removing,
        Some(Status::RUNNING) => match unhealthy {
            Some(error) => ContainerPhase::Unhealthy(error),
            None => health(state),
        },
        Some(Status::EMPTY | Status::PAUSED | Status::RESTARTING | Status::STOPPING) | None => {
            ContainerPhase::Running
        }
    }
}

fn exit(state: &ContainerState) -> Result<(), ExecutorError> {
    match state.exit_code.unwrap_or_default() {
        0 => Ok(()),
        code => Err(ExecutorError::Exit {
            code: i32::try_from(code).unwrap_or(i32::MAX),
            reason: state.error.clone().filter(|error| !error.is_empty()),
        }),
    }
}

/// Returns the error of a container whose health checks fail. The failures count, because engines
/// also call a container unhealthy after a pause and after its end.
fn unhealthy(state: &ContainerState, failures: i64) -> Option<ExecutorError> {
    let streak = state.health.as_ref().and_then(|health| health.failing_streak);
    if streak.unwrap_or_default() < failures {
        return None;
    }
    let check = last_check(state);
    Some(ExecutorError::Failed(format!("dockerexec: unhealthy container{check}")))
}

/// Returns the phase of a container that runs and whose checks have not failed too often.
fn health(state: &ContainerState) -> ContainerPhase {
    match state.health.as_ref().and_then(|health| health.status) {
        Some(HealthStatusEnum::STARTING | HealthStatusEnum::UNHEALTHY) => ContainerPhase::Starting,
        Some(HealthStatusEnum::EMPTY | HealthStatusEnum::NONE | HealthStatusEnum::HEALTHY)
        | None => ContainerPhase::Running,
    }
}

/// Returns the end of what the last health check has written, after a colon.
fn last_check(state: &ContainerState) -> String {
    let log = state.health.as_ref().and_then(|health| health.log.as_ref());
    let output = log.and_then(|log| log.last()?.output.as_deref()).unwrap_or_default().trim();
    let begin = output.char_indices().rev().take(CHECK_OUTPUT_CHARACTERS_MAX).last();
    begin.map(|(begin, _)| format!(": {}", &output[begin..])).unwrap_or_default()
}

/// Returns the ports of the node that lead to the container. The engine lists them in any order,
/// once for IPv4 and once for IPv6.
fn port_status(ports: &PortMap) -> Option<wire::PortStatus> {
    let published = ports.iter().flat_map(|(port, bindings)| {
        let (target, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        let protocol = match protocol {
            "udp" => Protocol::Udp,
            "sctp" => Protocol::Sctp,
            _ => Protocol::Tcp,
        };
        bindings.iter().flatten().filter_map(move |binding| {
            let published: u32 = binding.host_port.as_ref()?.parse().ok()?;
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
    (!ports.is_empty()).then_some(wire::PortStatus { ports, relay: String::new() })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn observed(state: Value, ports: Value) -> ObservedContainer {
        let container = json!({
            "Id": "1f",
            "State": state,
            "Config": { "StopTimeout": 30, "Healthcheck": { "Retries": 2 } },
            "NetworkSettings": { "Ports": ports },
        });
        ObservedContainer::new(serde_json::from_value(container).unwrap())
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
                ContainerPhase::Unhealthy(unhealthy.clone()),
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
            // It was stopped because it was unhealthy.
            (
                json!({ "Status": "exited", "Health": { "FailingStreak": 2, "Log": log } }),
                ContainerPhase::Ended(Err(unhealthy)),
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
}
