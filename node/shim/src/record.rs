//! The records that the daemon and the shim exchange, and their format on disk.
//!
//! A record is a protobuf message in a frame. Fields can be added, because the daemon and the shim of a task
//! may be of different releases. The frame contains a checksum, which detects damage.

use std::collections::BTreeMap;

use prost::{Message, Oneof};

use super::{
    cgroup::Cgroup, error::RecordError, health::HealthCheck, process::ProcessIdentity,
    ulimit::Ulimit,
};

const MAGIC: [u8; 4] = *b"SWR1";
const FRAME_LEN: usize = 12;

/// A message that has its own file in the directory of the task.
pub trait Record: Message + Default {
    /// The file's name.
    const FILE: &'static str;
}

/// What to run, and how. The daemon writes it before it starts the shim.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct ProcessSpec {
    /// The ID of the task.
    #[prost(string, tag = "1")]
    pub task_id: String,
    /// The program: a path, or a name to look up in the task's PATH.
    #[prost(string, tag = "2")]
    pub program: String,
    /// The arguments of the program.
    #[prost(string, repeated, tag = "3")]
    pub arguments: Vec<String>,
    /// The whole environment, as `KEY=VALUE`.
    #[prost(string, repeated, tag = "4")]
    pub environment: Vec<String>,
    /// The working directory.
    #[prost(string, tag = "5")]
    pub directory: String,
    /// `USER`, `USER:GROUP`, by name or number; empty for the daemon's own.
    #[prost(string, tag = "6")]
    pub user: String,
    /// Further groups, by name or number.
    #[prost(string, repeated, tag = "7")]
    pub groups: Vec<String>,
    /// The number of the signal that asks the task to stop.
    #[prost(int32, tag = "8")]
    pub stop_signal: i32,
    /// How long the task may take to stop, in milliseconds.
    #[prost(uint64, tag = "9")]
    pub grace_period_ms: u64,
    /// The maximum size of one output file, in bytes.
    #[prost(uint64, tag = "10")]
    pub output_file_bytes_max: u64,
    /// The maximum number of output files.
    #[prost(uint32, tag = "11")]
    pub output_files_max: u32,
    /// The control groups of the processes.
    #[prost(message, repeated, tag = "12")]
    pub control_groups: Vec<Cgroup>,
    /// The ulimits of the processes.
    #[prost(message, repeated, tag = "13")]
    pub ulimits: Vec<Ulimit>,
    /// The health check, if the task has one.
    #[prost(message, optional, tag = "14")]
    pub health_check: Option<HealthCheck>,
    /// The folder in memory with the secrets and configs; empty without any.
    #[prost(string, tag = "15")]
    pub payload_folder: String,
    /// The links to files in that folder.
    #[prost(string, repeated, tag = "16")]
    pub payload_links: Vec<String>,
    /// The task's own port for each of its forwarded ports.
    #[prost(btree_map = "uint32, uint32", tag = "20")]
    pub own_ports: BTreeMap<u32, u32>,
    /// The volumes, in the order in which they are mounted.
    #[prost(message, repeated, tag = "30")]
    pub mounts: Vec<super::VolumeMount>,
}

/// The process that may start the task. A directory has at most one claim, which is never replaced.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct Claim {
    /// The shim; none if the task was stopped before a shim existed.
    #[prost(message, optional, tag = "1")]
    pub shim: Option<ProcessIdentity>,
}

/// The program of the task runs, or has run.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct Started {
    /// The main process, which leads its own session.
    #[prost(message, optional, tag = "1")]
    pub main: Option<ProcessIdentity>,
}

/// A health check has succeeded.
#[derive(Clone, Copy, Eq, PartialEq, Message)]
pub struct Healthy {}

/// How the task ended.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct Exit {
    /// The outcome. It is missing only if a later release wrote one that this release does not know.
    #[prost(oneof = "ExitOutcome", tags = "1, 2, 3")]
    pub outcome: Option<ExitOutcome>,
    /// Whether a process was killed because the task had used all the memory that it may use.
    #[prost(bool, tag = "16")]
    pub out_of_memory: bool,
    /// How the last health check of an unhealthy task failed, and the end of its output.
    #[prost(string, tag = "17")]
    pub failed_check: String,
}

/// The outcome of a task.
#[derive(Clone, Eq, PartialEq, Oneof)]
pub enum ExitOutcome {
    /// The program ended with this code: 128 plus the signal if a signal ended it.
    #[prost(int32, tag = "1")]
    Code(i32),
    /// The program never ran.
    #[prost(message, tag = "2")]
    NotStarted(StartError),
    /// The task was stopped because its health checks failed, and ended with this code.
    #[prost(int32, tag = "3")]
    Unhealthy(i32),
}

/// Why the task's program never ran.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct StartError {
    /// The exit code of a shell: 127 if the program does not exist, else 126.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The operation that failed, and the error of the system.
    #[prost(string, tag = "2")]
    pub reason: String,
}

impl Record for ProcessSpec {
    const FILE: &'static str = "instructions";
}

impl Record for Claim {
    const FILE: &'static str = "shim";
}

impl Record for Started {
    const FILE: &'static str = "started";
}

impl Record for Healthy {
    const FILE: &'static str = "healthy";
}

impl Record for Exit {
    const FILE: &'static str = "exit";
}

/// Returns a message in its frame: magic, length and CRC-32C of the message, the message.
pub(super) fn seal(message: &impl Message) -> Vec<u8> {
    let content = message.encode_to_vec();
    let length = u32::try_from(content.len()).expect("a record is far below 4 GiB");
    let mut bytes = Vec::with_capacity(FRAME_LEN + content.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&content).to_le_bytes());
    bytes.extend_from_slice(&content);
    bytes
}

/// Reads a message from its frame. Bytes after it are ignored.
pub(super) fn open<M: Message + Default>(bytes: &[u8]) -> Result<M, RecordError> {
    let (magic, rest) = bytes.split_first_chunk::<4>().ok_or(RecordError::Short)?;
    if *magic != MAGIC {
        return Err(RecordError::Foreign);
    }
    let (length, rest) = rest.split_first_chunk::<4>().ok_or(RecordError::Short)?;
    let (checksum, rest) = rest.split_first_chunk::<4>().ok_or(RecordError::Short)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|_| RecordError::Short)?;
    let content = rest.get(..length).ok_or(RecordError::Short)?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return Err(RecordError::Checksum);
    }
    M::decode(content).map_err(RecordError::Content)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::cgroup::CgroupSetting, *};

    fn instructions() -> impl Strategy<Value = ProcessSpec> {
        let texts = || prop::collection::vec(any::<String>(), 0..4);
        let numbers = (any::<i32>(), any::<u64>(), any::<u64>(), any::<u32>());
        let lists = (texts(), texts(), texts(), texts(), control_groups());
        let process = (ulimits(), prop::option::of(health_check()));
        (any::<[String; 5]>(), lists, process, numbers).prop_map(
            |(texts, lists, (ulimits, health_check), numbers)| {
                let [task_id, program, directory, user, payload_folder] = texts;
                let (arguments, environment, groups, payload_links, control_groups) = lists;
                let (stop_signal, grace_period_ms, output_file_bytes_max, output_files_max) =
                    numbers;
                ProcessSpec {
                    own_ports: [(80, 61_000)].into(),
                    task_id,
                    program,
                    arguments,
                    environment,
                    directory,
                    user,
                    groups,
                    stop_signal,
                    grace_period_ms,
                    output_file_bytes_max,
                    output_files_max,
                    control_groups,
                    ulimits,
                    health_check,
                    payload_folder,
                    payload_links,
                    mounts: Vec::new(),
                }
            },
        )
    }

    fn control_groups() -> impl Strategy<Value = Vec<Cgroup>> {
        let setting = any::<(String, String, bool)>()
            .prop_map(|(file, value, optional)| CgroupSetting { file, value, optional });
        let group = (any::<String>(), prop::collection::vec(setting, 0..3))
            .prop_map(|(directory, settings)| Cgroup { directory, settings });
        prop::collection::vec(group, 0..3)
    }

    fn ulimits() -> impl Strategy<Value = Vec<Ulimit>> {
        let limit =
            any::<(String, u64, u64)>().prop_map(|(name, soft, hard)| Ulimit { name, soft, hard });
        prop::collection::vec(limit, 0..3)
    }

    fn health_check() -> impl Strategy<Value = HealthCheck> {
        any::<(Vec<String>, [u64; 4], u32)>().prop_map(|(command, periods, retries)| {
            let [interval_ms, timeout_ms, start_period_ms, start_interval_ms] = periods;
            HealthCheck {
                command,
                interval_ms,
                timeout_ms,
                start_period_ms,
                start_interval_ms,
                retries,
            }
        })
    }

    proptest! {
        #[test]
        fn what_is_sealed_opens(instructions in instructions(), behind: Vec<u8>) {
            let mut bytes = seal(&instructions);
            bytes.extend(behind);
            prop_assert_eq!(open::<ProcessSpec>(&bytes), Ok(instructions));
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>, content: Vec<u8>) {
            open::<ProcessSpec>(&bytes).ok();
            let mut framed = seal(&Exit::default());
            framed.truncate(4);
            framed.extend(u32::try_from(content.len()).unwrap().to_le_bytes());
            framed.extend(crc32c::crc32c(&content).to_le_bytes());
            framed.extend(content);
            open::<Exit>(&framed).ok();
            open::<Claim>(&framed).ok();
            open::<Started>(&framed).ok();
            open::<Healthy>(&framed).ok();
            open::<ProcessSpec>(&framed).ok();
        }

        #[test]
        fn a_shortened_record_does_not_open(instructions in instructions(), keep: prop::sample::Index) {
            let bytes = seal(&instructions);
            let kept = &bytes[..keep.index(bytes.len())];
            prop_assert_eq!(open::<ProcessSpec>(kept), Err(RecordError::Short));
        }

        #[test]
        fn a_changed_record_does_not_open(
            instructions in instructions(),
            at: prop::sample::Index,
            flip in 1..=u8::MAX,
        ) {
            let mut bytes = seal(&instructions);
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert!(open::<ProcessSpec>(&bytes).is_err());
        }
    }

    #[test]
    fn each_kind_of_damage_has_its_error() {
        assert_eq!(open::<Exit>(b""), Err(RecordError::Short));
        assert_eq!(open::<Exit>(b"{ \"code\": 0 }"), Err(RecordError::Foreign));
        // The field number 0 is invalid in protobuf.
        let mut bytes = MAGIC.to_vec();
        bytes.extend(1u32.to_le_bytes());
        bytes.extend(crc32c::crc32c(&[0]).to_le_bytes());
        bytes.push(0);
        assert!(matches!(open::<Exit>(&bytes), Err(RecordError::Content(_))));
    }
}
