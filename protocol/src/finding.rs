//! What a command has found out for its user. Decisions return findings, and a client sorts and prints them.
//!
//! The codes are listed in `docs/reference/findings.md`. A released code keeps its name and its meaning.

use std::fmt;

pub use crate::swarm::{Finding, finding::Severity};

/// Declares each code with its name for programs and its severity.
macro_rules! finding_codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal, $severity:ident;)*) => {
        /// The kinds of findings.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FindingCode {
            $($(#[$doc])* $code,)*
        }

        impl FindingCode {
            /// All codes, the gravest last.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns the name for programs.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// Returns the severity of all findings with this code.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                }
            }
        }
    };
}

finding_codes! {
    /// A service is pinned to a node.
    HomeNode = "home-node", Layout;
    /// A port listens on one address only.
    PortAddress = "port-address", Layout;
    /// A path is mounted from whichever node runs the task.
    NodePath = "node-path", Layout;
    /// A volume stands for a folder of the project.
    FolderVolume = "folder-volume", Layout;
    /// A secret stands for a file of the project.
    SentFile = "sent-file", Layout;
    /// The image of a service declares a volume.
    ImageVolume = "image-volume", Note;
    /// The order of updates depends on the volumes of an image.
    UpdateOrder = "update-order", Note;
    /// A service gets an image of this machine or of the cluster.
    ImageSource = "image-source", Note;
    /// The volumes of an image are known only after its pull.
    UnknownImageVolumes = "unknown-image-volumes", Note;
    /// `down` leaves the services of other profiles or files.
    ServiceKept = "service-kept", Change;
    /// A service gets new tasks, with the cause.
    NewTasks = "new-tasks", Change;
    /// The number of replicas changes.
    ReplicasChanged = "replicas-changed", Change;
    /// A route passes to another service without a gap.
    RouteHandover = "route-handover", Change;
    /// A folder is sent although tasks have written to it.
    FolderOverwritten = "folder-overwritten", Change;
    /// Files of a sent folder are replaced or deleted.
    FolderChanged = "folder-changed", Change;
    /// Data follows its project folder to a new path.
    FolderMoved = "folder-moved", Change;
    /// An anonymous volume is emptied, and its files are set aside.
    VolumeRenewed = "volume-renewed", Change;
    /// A service that writes to a file server is a singleton, although its definition does not say so.
    Singleton = "singleton", Change;
    /// The URL of a route, with its restrictions.
    RouteAddress = "route-address", Address;
    /// The next run of a job, or canaries that wait.
    Outlook = "outlook", Address;
    /// A key or variable of a compose file has not the usual effect.
    ComposeFile = "compose-file", Warning;
    /// A setting of a service may not work.
    Spec = "spec", Warning;
    /// A volume, network or port of a deployed service does not work.
    ServiceProblem = "service-problem", Warning;
    /// A route or its certificate does not work.
    RouteProblem = "route-problem", Warning;
    /// Requests wait while a route passes to another service.
    RouteGap = "route-gap", Warning;
    /// A flag or command does not do all that it says here.
    IneffectiveFlag = "ineffective-flag", Warning;
    /// A check got no answer.
    CheckIncomplete = "check-incomplete", Warning;
    /// A step is not possible while Docker or the previous release is a manager.
    OlderManager = "older-manager", Warning;
    /// A step needs an admin.
    NotPermitted = "not-permitted", Warning;
    /// Services that are no longer in the files stay.
    Orphans = "orphans", Warning;
    /// A network keeps other settings than those in the files.
    NetworkDiffers = "network-differs", Warning;
    /// Tasks of an earlier release lack settings or restrictions.
    SettingsPostponed = "settings-postponed", Warning;
    /// The only writer of some data is updated stop-first.
    StopFirst = "stop-first", Warning;
    /// A scheduled job runs on its schedule only.
    ScheduleKept = "schedule-kept", Warning;
    /// The digest of an image is unknown.
    ImageUnresolved = "image-unresolved", Warning;
    /// A newer or local image is not used.
    ImageUnused = "image-unused", Warning;
    /// A service keeps an image that a deployer has pushed.
    ImageOfDeployer = "image-of-deployer", Warning;
    /// Another container has the `container_name` of a service.
    NameTaken = "name-taken", Warning;
    /// Services look like the members of one clustered program, and have no group.
    GroupSuggested = "group-suggested", Warning;
    /// Members of a group have their data on one node.
    MembersTogether = "members-together", Warning;
    /// A container may be unable to read a sent file.
    FileUnreadable = "file-unreadable", Warning;
    /// A sent file cannot be written.
    FileReadOnly = "file-read-only", Warning;
    /// A mounted file is newer than its task, and its earlier content is unknown.
    FileMaybeEdited = "file-maybe-edited", Warning;
    /// The changes of a folder have not reached its volume.
    FolderUnsent = "folder-unsent", Warning;
    /// Ignored files are missing locally, and stay in the cluster.
    FilesKept = "files-kept", Warning;
    /// A mount shows other files than those in the project folder.
    MountElsewhere = "mount-elsewhere", Warning;
    /// A service calls its own machine, and can run on any.
    HostGateway = "host-gateway", Warning;
    /// Traefik may not reach a service.
    Traefik = "traefik", Warning;
    /// A volume or folder is not deleted.
    VolumeKept = "volume-kept", Warning;
    /// An automatic rollback keeps the password or `allow` list of a route.
    RestrictionKept = "restriction-kept", Warning;
    /// A task has failed during the deployment.
    TaskFailed = "task-failed", Warning;
    /// A task of a run, or of a detached deployment, cannot start yet.
    TaskWaiting = "task-waiting", Warning;
    /// Lines of a log, or events, may be missing.
    OutputIncomplete = "output-incomplete", Warning;
    /// An argument may be read otherwise than intended.
    ArgumentSplit = "argument-split", Warning;
    /// A change of the cluster needs a step on its nodes.
    ClusterSetting = "cluster-setting", Warning;
    /// A change of a node affects its tasks or the cluster.
    NodeChange = "node-change", Warning;
    /// The managers tolerate fewer failures than their number suggests.
    QuorumAtRisk = "quorum-at-risk", Warning;
    /// The answer is from one manager, and may be outdated.
    NoLeader = "no-leader", Warning;
    /// A backup lacks data or images.
    BackupIncomplete = "backup-incomplete", Warning;
    /// A move, export, import or restore needs attention.
    VolumeTransfer = "volume-transfer", Warning;
    /// A route lacks the protection that labels for Traefik ask for.
    MiddlewareBypassed = "middleware-bypassed", Danger;
    /// A deployment replaces the project of another folder.
    ProjectNamesake = "project-namesake", Danger;
    /// A later task may start without the data.
    DataAtRisk = "data-at-risk", Danger;
    /// A path no longer has its data.
    DataLeftBehind = "data-left-behind", Danger;
    /// A volume starts empty although it may be expected to have data.
    VolumeEmpty = "volume-empty", Danger;
    /// The first task with a volume has failed, and a later one runs.
    HalfInitialised = "half-initialised", Danger;
    /// Two services write to the same data.
    SecondWriter = "second-writer", Danger;
    /// A service will have no running task.
    ServiceStops = "service-stops", Danger;
    /// A route loses its password or its `allow` list.
    RestrictionRemoved = "restriction-removed", Danger;
    /// A deployment lifts the protection of a project's data.
    ProtectionLifted = "protection-lifted", Danger;
    /// A service may run on a node that lacks a path which it mounts, or the address of its port.
    MissingOnNode = "missing-on-node", Warning;
    /// A member of a group stops while another member is not ready.
    GroupOutage = "group-outage", Danger;
    /// A command does something that Compose would not do, or leaves something out.
    UnlikeCompose = "unlike-compose", Change;
    /// A service waits for the health of one that has no health check.
    HealthUnchecked = "health-unchecked", Warning;
    /// A node has not removed a container in time.
    ContainerKept = "container-kept", Warning;
    /// A deployment undoes a change that was made by hand, such as with `service update`.
    ChangeUndone = "change-undone", Warning;
    /// A variable that is not set empties a value of a deployed service.
    VariableUnset = "variable-unset", Danger;
    /// The usual port of a database is open on every address.
    DatabasePort = "database-port", Danger;
}

impl FindingCode {
    /// Returns a finding about the object with the name `subject`. The message must make sense without that name.
    pub fn about(self, subject: &str, message: impl fmt::Display) -> Finding {
        Finding {
            code: self.name().to_owned(),
            severity: self.severity().into(),
            subject: subject.to_owned(),
            message: message.to_string(),
            ..Default::default()
        }
    }

    /// Returns a finding about a service, whose name is put before the statement.
    pub fn of_service(self, service: &str, statement: impl fmt::Display) -> Finding {
        self.about(service, format!("{service}: {statement}"))
    }

    /// Returns a finding about a command as a whole.
    pub fn general(self, message: impl fmt::Display) -> Finding {
        self.about("", message)
    }

    /// Returns a finding for each text in the `warnings` of a response.
    pub fn for_each_of(self, warnings: &[String]) -> Vec<Finding> {
        warnings.iter().map(|warning| self.general(warning)).collect()
    }
}

impl Finding {
    /// Adds what the user can do.
    #[must_use]
    pub fn with_remedy(self, remedy: impl fmt::Display) -> Self {
        Self { remedy: remedy.to_string(), ..self }
    }

    /// Whether the finding needs attention.
    pub fn is_warning(&self) -> bool {
        // The numbers are compared, because a later release may add a graver severity.
        self.severity >= Severity::Warning as i32
    }
}

impl fmt::Display for Finding {
    /// Writes the message and the remedy as one line, as the `warnings` of responses have them.
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.remedy.is_empty() {
            return line.write_str(&self.message);
        }
        write!(line, "{}: {}", self.message, self.remedy)
    }
}
