//! Calls for any kind of object, and lists, which can have hundreds of thousands of objects. These stay
//! encoded and are decoded one at a time, because a decoded task takes many times the memory.

use prost::{DecodeError, Message, bytes::Bytes};
use protocol::grpc::call_path;
use serde::{Serialize, Serializer, ser::SerializeSeq};
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery};

use crate::{
    connect::{ANSWER_BYTES_MAX, Client},
    error::Error,
    json,
};

/// The objects of one kind that a manager listed.
pub struct Objects {
    kind: &'static str,
    answer: Answer,
}

/// The response of every call that lists objects: `repeated` messages and `repeated bytes` have the same
/// encoding.
#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    objects: Vec<Bytes>,
}

impl Client {
    /// Lists the objects of a kind: `Task` calls `ListTasks`.
    pub async fn list(
        &mut self,
        kind: &'static str,
        request: impl Message + 'static,
    ) -> Result<Objects, Error> {
        Ok(Objects { kind, answer: self.call(&format!("List{kind}s"), request).await? })
    }

    /// Calls a method of the control API by its name.
    pub async fn call<M: Message + Default + 'static>(
        &mut self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<M, Error> {
        let path = format!("/docker.swarmkit.v1.Control/{method}");
        let path = PathAndQuery::try_from(path).expect("the name of a method is part of a path");
        let mut call = Grpc::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        call.ready().await.map_err(|error| Error::Connection(error.to_string()))?;
        Ok(call_path(&mut call, path, request).await?)
    }
}

impl Objects {
    /// Reads the response of a call that lists objects of `kind`.
    pub fn read(kind: &'static str, response: &impl Message) -> Result<Self, DecodeError> {
        Ok(Self { kind, answer: Answer::decode(&*response.encode_to_vec())? })
    }

    /// Keeps the objects that fit, and those that cannot be decoded: they cause an error later.
    pub fn retain<M: Message + Default>(&mut self, fits: impl Fn(&M) -> bool) {
        self.answer.objects.retain(|object| M::decode(&**object).map_or(true, |one| fits(&one)));
    }

    /// Decodes one object after the other.
    pub fn decoded<M: Message + Default>(&self) -> impl Iterator<Item = Result<M, Error>> {
        let unreadable = |error: DecodeError| Error::Failed(format!("unreadable answer: {error}"));
        self.answer.objects.iter().map(move |object| M::decode(&**object).map_err(unreadable))
    }
}

impl Serialize for Objects {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.answer.objects.len()))?;
        for object in &self.answer.objects {
            let object = json::decoded(self.kind, object).map_err(serde::ser::Error::custom)?;
            list.serialize_element(&object)?;
        }
        list.end()
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ListTasksResponse, Task};

    use super::*;

    #[test]
    fn objects_are_read_as_they_were_listed() {
        let task = |id: &str| Task { id: id.to_owned(), slot: 7, ..Task::default() };
        let tasks = vec![task("a"), task("b")];
        let mut objects =
            Objects::read("Task", &ListTasksResponse { tasks: tasks.clone() }).unwrap();
        assert_eq!(objects.decoded::<Task>().collect::<Result<Vec<_>, _>>().unwrap(), tasks);
        let expected: Vec<_> = tasks.iter().map(|task| json::of("Task", task)).collect();
        assert_eq!(serde_json::to_value(&objects).unwrap(), serde_json::Value::from(expected));
        objects.retain(|task: &Task| task.id == "b");
        let left = objects.decoded::<Task>().collect::<Result<Vec<_>, _>>().unwrap();
        assert_eq!(left, tasks[1..]);
    }

    #[test]
    fn an_object_is_written_before_the_next_is_decoded() {
        let first = Task { id: "first".to_owned(), ..Task::default() }.encode_to_vec();
        let objects = vec![first.into(), Bytes::from_static(b"\xff")];
        let mut written = Vec::new();
        serde_json::to_writer(&mut written, &Objects { kind: "Task", answer: Answer { objects } })
            .unwrap_err();
        assert!(String::from_utf8(written).unwrap().contains("first"));
    }

    #[test]
    fn an_answer_without_objects_is_an_empty_list() {
        let objects = Objects { kind: "Node", answer: Answer::default() };
        assert_eq!(serde_json::to_string_pretty(&objects).unwrap(), "[]");
    }
}
