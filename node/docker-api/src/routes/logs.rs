//! The logs of services and tasks.

use axum::response::Response;
use bytes::{BufMut, Bytes};
use futures_util::stream;
use protocol::wire::{
    LogMessage, LogSelector, LogStream, LogSubscriptionOptions, Service, SubscribeLogsMessage,
    SubscribeLogsRequest, Task, TaskSpec,
};
use swarm_client::logs::{LogReader, LogSource};
use time::OffsetDateTime;
use tonic::{Status, Streaming};

use crate::{
    call::Call,
    cluster::streaming,
    error::{Error, Result},
    node::GrpcCalls,
    response,
};

/// The number of the stream with which a frame carries an error of the daemon.
const SYSTEM_ERROR: u8 = 3;

/// The API version from which clients read from the content type whether there are frames.
const TYPED_VERSION: u32 = 42;

struct LogCalls(GrpcCalls);

impl LogSource for LogCalls {
    type Messages = Streaming<SubscribeLogsMessage>;

    async fn subscribe(&mut self, request: SubscribeLogsRequest) -> Result<Self::Messages, Status> {
        streaming(&self.0, "/docker.swarmkit.v1.Logs/SubscribeLogs", request).await
    }

    async fn next(messages: &mut Self::Messages) -> Result<Option<SubscribeLogsMessage>, Status> {
        messages.message().await
    }

    async fn reconnect(&mut self) -> Result<(), swarm_client::Error> {
        Ok(())
    }
}

/// What a client gets of each line.
#[derive(Clone, Copy)]
struct LogFormat {
    has_frames: bool,
    has_timestamps: bool,
    has_details: bool,
}

impl LogFormat {
    fn line(self, message: &LogMessage, out: &mut Vec<u8>) {
        let mut prefix = String::new();
        if self.has_timestamps {
            let time = message.timestamp.unwrap_or_default();
            let day = OffsetDateTime::from_unix_timestamp(time.seconds);
            let day = day.unwrap_or(OffsetDateTime::UNIX_EPOCH);
            let (date, (hour, minute, second), nanos) = (day.date(), day.to_hms(), time.nanos);
            prefix += &format!("{date}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z ");
        }
        if self.has_details {
            let context = message.context.clone().unwrap_or_default();
            let own = [
                ("com.docker.swarm.node.id", &*context.node_id),
                ("com.docker.swarm.service.id", &*context.service_id),
                ("com.docker.swarm.task.id", &*context.task_id),
            ];
            let attributes = message.attrs.iter().map(|it| (&*it.key, &*it.value));
            let details = serde_urlencoded::to_string(Vec::from_iter(attributes.chain(own)));
            prefix += &(details.expect("pairs of strings").replace('&', ",") + " ");
        }
        let stream = if message.stream() == LogStream::Stderr { 2 } else { 1 };
        self.frame(stream, &[prefix.as_bytes(), &message.data], out);
    }

    fn frame(self, stream: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
        if self.has_frames {
            out.extend([stream, 0, 0, 0]);
            out.put_u32(parts.iter().map(|part| part.len() as u32).sum());
        }
        parts.iter().for_each(|part| out.extend_from_slice(part));
    }
}

pub(super) async fn of_service(call: Call) -> Result<Response> {
    let control = call.control().await?;
    let service = control.find::<Service>(&call.id).await?;
    let selector = LogSelector { service_ids: vec![service.id], ..LogSelector::default() };
    logs(&call, &control.member.calls, selector, service.spec.and_then(|spec| spec.task))
}

pub(super) async fn of_task(call: Call) -> Result<Response> {
    let control = call.control().await?;
    let task = control.find::<Task>(&call.id).await?;
    let selector = LogSelector { task_ids: vec![task.id], ..LogSelector::default() };
    logs(&call, &control.member.calls, selector, task.spec)
}

fn options(call: &Call) -> Result<LogSubscriptionOptions> {
    let streams = [("stdout", LogStream::Stdout), ("stderr", LogStream::Stderr)].into_iter();
    let streams = Vec::from_iter(streams.filter(|it| call.flag(it.0)).map(|it| it.1.into()));
    if streams.is_empty() {
        return Err(Error::invalid("Bad parameters: you must choose at least one stream"));
    }
    let tail = match (call.text("tail"), call.text("tail").parse::<i64>()) {
        ("" | "all", _) | (_, Ok(..0)) => 0,
        (_, Ok(count)) => -1 - count,
        (_, Err(_)) => {
            return Err(Error::invalid("tail value must be a positive integer or \"all\""));
        }
    };
    let since = call.time("since")?.filter(|since| since.seconds > 0);
    Ok(LogSubscriptionOptions { streams, follow: call.flag("follow"), tail, since })
}

fn logs(
    call: &Call,
    calls: &GrpcCalls,
    selector: LogSelector,
    spec: Option<TaskSpec>,
) -> Result<Response> {
    let container = spec.as_ref().and_then(|task| task.container());
    let has_terminal = container.is_some_and(|container| container.tty);
    let format = LogFormat {
        has_frames: !has_terminal,
        has_timestamps: call.flag("timestamps"),
        has_details: call.flag("details"),
    };

    let reader = (LogReader::new(selector, options(call)?), LogCalls(calls.clone()));
    let parts = stream::unfold(Some(reader), move |reader| async move {
        let ((mut reader, mut source), mut out) = (reader?, Vec::new());
        let error = match reader.next(&mut source).await {
            Ok(Some(lines)) => {
                lines.iter().for_each(|line| format.line(line, &mut out));
                // A frame with a warning would end the client that follows the other tasks.
                reader.take_warnings();
                return Some((Bytes::from(out), Some((reader, source))));
            }
            Ok(None) => format!("warning: {}", reader.take_warnings().pop()?),
            Err(error) => error.to_string(),
        };
        format.frame(SYSTEM_ERROR, &[b"Error grabbing logs: ", error.as_bytes(), b"\n"], &mut out);
        Some((out.into(), None))
    });

    let content_type = match format.has_frames && call.version >= TYPED_VERSION {
        true => "application/vnd.docker.multiplexed-stream",
        false => "application/vnd.docker.raw-stream",
    };
    Ok(response::streamed(content_type, parts, call.begin_stream()?))
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use protocol::wire::{LogAttr, LogContext};

    use super::*;

    #[test]
    fn frame_has_the_time_the_details_and_the_line() {
        let message = LogMessage {
            context: Some(LogContext {
                service_id: "s".into(),
                node_id: "n".into(),
                task_id: "t".into(),
                ..Default::default()
            }),
            timestamp: Some(Timestamp { seconds: 61, nanos: 5 }),
            stream: LogStream::Stderr.into(),
            data: "hi\n".into(),
            attrs: vec![LogAttr { key: "a b".into(), value: "c,d".into() }],
        };
        let written = |is_on| {
            let mut out = Vec::new();
            LogFormat { has_frames: is_on, has_timestamps: is_on, has_details: is_on }
                .line(&message, &mut out);
            out
        };
        let text = "1970-01-01T00:01:01.000000005Z a+b=c%2Cd,com.docker.swarm.node.id=n,\
                    com.docker.swarm.service.id=s,com.docker.swarm.task.id=t hi\n";
        assert_eq!(
            written(true),
            [&[2, 0, 0, 0, 0, 0, 0, text.len() as u8], text.as_bytes()].concat()
        );
        assert_eq!(written(false), b"hi\n");
    }
}
