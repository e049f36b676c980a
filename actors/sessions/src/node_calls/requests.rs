//! All requests to nodes, each with its response and its encoding in the messages of an exec session.

use std::convert::Infallible;

use bytes::Bytes;
use protocol::{
    exec::QUESTIONS_MAX,
    swarm::{
        ArchivePart, CompareFolderRequest, DiscardLogsRequest, ExecStart, FolderComparison,
        FolderOriginal, GetUsageRequest, GetVitalsRequest, ListHttpRoutesRequest,
        ListLocalVolumesRequest, LocalVolume, MarkCopyRequest, NodeObjects, NodeUsage, NodeVitals,
        PauseReport, ProxyStatus, RemoveLocalVolumeRequest, SnapshotOrder, SnapshotReport,
        SnapshotSource, VolumeTransfer, exec_input::Input, exec_output::Output,
        volume_transfer::Action,
    },
};

/// A request of the leader to a node.
pub trait NodeRequest: Send + 'static {
    /// One message of the answer.
    type Response: Send + 'static;

    /// The `docker` command that an error suggests for a Docker engine, which answers no calls.
    const DOCKER_COMMAND: &'static str = "`docker volume`";

    /// How many calls one fan-out has open. By default, half of the leader's limit is left to other callers.
    const CONCURRENT_CALLS_MAX: usize = QUESTIONS_MAX / 2;

    /// Returns the first message of the session.
    fn encode(self) -> Input;

    /// Returns the response in a message. Other messages are skipped, so that later releases can add some.
    fn decode(output: Output) -> Option<Self::Response>;
}

/// Declares the response of a request, and the variant of `Output` that carries the response.
macro_rules! response {
    ($variant:ident($response:ty)) => {
        type Response = $response;

        fn decode(output: Output) -> Option<$response> {
            if let Output::$variant(response) = output { Some(response) } else { None }
        }
    };
}

impl NodeRequest for GetUsageRequest {
    response!(Usage(NodeUsage));

    const DOCKER_COMMAND: &'static str = "`docker stats`";

    fn encode(self) -> Input {
        Input::GetUsage(self)
    }
}

/// Asks for the status of a node's HTTP proxy.
#[derive(Clone)]
pub(super) struct GetProxyStatus;

impl NodeRequest for GetProxyStatus {
    response!(Proxy(ProxyStatus));

    fn encode(self) -> Input {
        Input::GetProxy(ListHttpRoutesRequest::default())
    }
}

impl NodeRequest for GetVitalsRequest {
    response!(Vitals(Box<NodeVitals>));

    fn encode(self) -> Input {
        Input::GetVitals(self)
    }
}

impl NodeRequest for ListLocalVolumesRequest {
    response!(Volume(LocalVolume));

    // Listings are rare, and each node has to read its disk.
    const CONCURRENT_CALLS_MAX: usize = QUESTIONS_MAX;

    fn encode(self) -> Input {
        Input::ListVolumes(self)
    }
}

impl NodeRequest for RemoveLocalVolumeRequest {
    type Response = Infallible;

    fn encode(self) -> Input {
        Input::RemoveVolume(self)
    }

    fn decode(_: Output) -> Option<Infallible> {
        None
    }
}

impl NodeRequest for DiscardLogsRequest {
    type Response = Infallible;

    fn encode(self) -> Input {
        Input::DiscardLogs(self)
    }

    fn decode(_: Output) -> Option<Infallible> {
        None
    }
}

impl NodeRequest for MarkCopyRequest {
    type Response = Infallible;

    fn encode(self) -> Input {
        Input::MarkCopy(self)
    }

    fn decode(_: Output) -> Option<Infallible> {
        None
    }
}

/// An operation on the container of a task that has no input and no output.
impl NodeRequest for ExecStart {
    type Response = Infallible;

    const DOCKER_COMMAND: &'static str = "`docker container`";

    fn encode(self) -> Input {
        Input::Start(self)
    }

    fn decode(_: Output) -> Option<Infallible> {
        None
    }
}

impl NodeRequest for CompareFolderRequest {
    response!(Folder(FolderComparison));

    fn encode(self) -> Input {
        Input::CompareFolder(self)
    }
}

impl NodeRequest for NodeObjects {
    response!(Objects(NodeObjects));

    fn encode(self) -> Input {
        Input::FindObjects(self)
    }
}

/// Has a node take the step that is due. It gives no response if it has no mark to remove.
impl NodeRequest for FolderOriginal {
    response!(Original(Box<FolderOriginal>));

    fn encode(self) -> Input {
        Input::Transfer(VolumeTransfer { original: Some(self.into()), ..Default::default() })
    }
}

/// Asks how many bytes a volume takes on the disk.
pub struct MeasureVolume(pub LocalVolume);

impl NodeRequest for MeasureVolume {
    response!(ByteCount(u64));

    fn encode(self) -> Input {
        Input::Transfer(transfer(Action::Measure, self.0))
    }
}

/// Asks how many bytes are free for a volume, which need not exist.
pub struct MeasureSpace(pub LocalVolume);

impl NodeRequest for MeasureSpace {
    response!(ByteCount(u64));

    fn encode(self) -> Input {
        Input::Transfer(transfer(Action::MeasureSpace, self.0))
    }
}

/// Asks for the archive of a volume.
pub struct SendVolume {
    pub volume: LocalVolume,
    pub mode: SendMode,
}

/// Whether a volume may be in use while its node sends it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SendMode {
    /// The node fails if anything uses the volume.
    Exact,
    /// The files may change meanwhile.
    Live,
}

impl NodeRequest for SendVolume {
    response!(Archive(ArchivePart));

    fn encode(self) -> Input {
        let action = match self.mode {
            SendMode::Exact => Action::Send,
            SendMode::Live => Action::SendLive,
        };
        Input::Transfer(transfer(action, self.volume))
    }
}

/// Asks for the archives of some volumes, which the node copies while their writers are paused.
pub struct SendPaused(pub Vec<LocalVolume>);

/// One message of the answer to [`SendPaused`]. The report comes first.
pub enum PausedPart {
    Report(PauseReport),
    Archive(ArchivePart),
}

impl NodeRequest for SendPaused {
    type Response = PausedPart;

    fn encode(self) -> Input {
        let action = Action::SendPaused.into();
        Input::Transfer(VolumeTransfer { action, paused_volumes: self.0, ..Default::default() })
    }

    fn decode(output: Output) -> Option<PausedPart> {
        if let Output::Pause(report) = output {
            return Some(PausedPart::Report(report));
        }
        if let Output::Archive(part) = output { Some(PausedPart::Archive(part)) } else { None }
    }
}

/// Has a node fill a volume from an uploaded archive. The response is the volume that has taken the earlier content.
pub struct ReceiveVolume {
    pub volume: LocalVolume,
    /// The name of a new volume for the earlier content. Without a name, the node refuses a volume that has content.
    pub aside_name: Option<String>,
}

impl NodeRequest for ReceiveVolume {
    response!(Volume(LocalVolume));

    fn encode(self) -> Input {
        Input::Transfer(self.into_transfer())
    }
}

impl ReceiveVolume {
    fn into_transfer(self) -> VolumeTransfer {
        let aside_name = self.aside_name.unwrap_or_default();
        VolumeTransfer { aside_name, ..transfer(Action::Receive, self.volume) }
    }
}

/// Has a node fill a volume from a snapshot.
pub struct RestoreVolume {
    pub target: ReceiveVolume,
    pub source: SnapshotSource,
}

/// One message of a node that runs restic.
pub enum SnapshotPart {
    /// What restic sends to its repository.
    Traffic(Bytes),
    /// How many bytes the current step has worked through.
    Progress(u64),
    Pause(PauseReport),
    Report(SnapshotReport),
    /// The volume that has taken the earlier content of a restored one.
    SetAside(Box<LocalVolume>),
}

impl SnapshotPart {
    fn of_output(output: Output) -> Option<Self> {
        match output {
            Output::Archive(part) => Some(Self::Traffic(part.data)),
            Output::ByteCount(bytes) => Some(Self::Progress(bytes)),
            Output::Pause(report) => Some(Self::Pause(report)),
            Output::Snapshot(report) => Some(Self::Report(report)),
            Output::Volume(volume) => Some(Self::SetAside(volume.into())),
            Output::SessionId(_)
            | Output::Credits(_)
            | Output::Stdout(_)
            | Output::Stderr(_)
            | Output::ExitCode(_)
            | Output::Failure(_)
            | Output::Usage(_)
            | Output::Proxy(_)
            | Output::Folder(_)
            | Output::Objects(_)
            | Output::Vitals(_)
            | Output::Original(_) => None,
        }
    }
}

impl NodeRequest for SnapshotOrder {
    type Response = SnapshotPart;

    fn encode(self) -> Input {
        Input::Transfer(VolumeTransfer { snapshot: Some(self.into()), ..Default::default() })
    }

    fn decode(output: Output) -> Option<SnapshotPart> {
        SnapshotPart::of_output(output)
    }
}

impl NodeRequest for RestoreVolume {
    type Response = SnapshotPart;

    fn encode(self) -> Input {
        let source = Some(self.source.into());
        Input::Transfer(VolumeTransfer { source, ..self.target.into_transfer() })
    }

    fn decode(output: Output) -> Option<SnapshotPart> {
        SnapshotPart::of_output(output)
    }
}

fn transfer(action: Action, volume: LocalVolume) -> VolumeTransfer {
    VolumeTransfer { action: action.into(), volume: Some(volume), ..Default::default() }
}
