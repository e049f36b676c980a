//! Runs a command in a container for the node itself: a hook, or an early health check.

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    exec::{StartExecOptions, StartExecResults},
    models::ExecConfig,
};
use futures_util::StreamExt;

use crate::{CALL_TIMEOUT, engine::Engine, streams::exec::await_state};

/// How much of the end of a failed command's output becomes part of the error.
const OUTPUT_BYTES_MAX: usize = 300;

/// Runs a command to its end, and fails unless its exit code is 0.
pub(super) async fn run_unattended(
    engine: &Engine,
    container_id: &str,
    config: ExecConfig,
) -> Result<(), ExecutorError> {
    let config = ExecConfig { attach_stdout: Some(true), attach_stderr: Some(true), ..config };
    let create = |docker: Docker| async move { docker.create_exec(container_id, config).await };
    let id = &engine.call(CALL_TIMEOUT, create).await?.id;

    // Without options, bollard would inspect the command first.
    let options = Some(StartExecOptions::default());
    let start = |docker: Docker| async move { docker.start_exec(id, options).await };
    let mut last_output = Vec::new();
    if let StartExecResults::Attached { mut output, input: _open } =
        engine.call(CALL_TIMEOUT, start).await?
    {
        while let Some(Ok(frame)) = output.next().await {
            last_output.extend(frame.into_bytes());
            last_output.drain(..last_output.len().saturating_sub(OUTPUT_BYTES_MAX));
        }
    }

    let ended =
        await_state(engine, id, |state| state.running != Some(true) && state.exit_code.is_some())
            .await?;
    match ended.exit_code.unwrap_or_default() {
        0 => Ok(()),
        code => {
            let output = String::from_utf8_lossy(&last_output);
            Err(ExecutorError::Failed(format!(
                "exit code {code}, with the output {:?}",
                output.trim()
            )))
        }
    }
}
