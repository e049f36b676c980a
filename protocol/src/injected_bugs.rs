//! Bugs that the checkers of the simulation, or the models of project data, must find. Each bug is one line in the affected code.
//! Code that authorizes calls contains none: the simulation injects these bugs where it calls that
//! code. Only builds with the feature `injected-bugs` contain the bugs, and a run must enable them
//! one by one.

/// Whether this bug is injected in this run. Without the feature `injected-bugs`, it is always
/// `false`.
#[cfg(not(feature = "injected-bugs"))]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        false
    };
}

/// Whether this bug is injected in this run.
#[cfg(feature = "injected-bugs")]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        $crate::injected_bugs::is($crate::injected_bugs::Bug::$bug)
    };
}

#[cfg(feature = "injected-bugs")]
pub use bugs::{Bug, inject, is};

#[cfg(feature = "injected-bugs")]
mod bugs {
    use std::cell::Cell;

    /// An injected bug.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Bug {
        /// The log replies before the sync.
        AcknowledgeBeforeSync,
        /// A leader that loses its term does not reply to the callers of in-flight transactions.
        TailDroppedSilently,
        /// Subscribers are not notified that a snapshot has replaced the store.
        ResyncLost,
        /// Transactions run on the committed view, not on the speculative state.
        DecidedOnCommitted,
        /// raft-rs batches the appends of several messages. Followers then acknowledge entries that
        /// they do not have.
        BatchAppend,
        /// Every object has version 1.
        VersionNotRising,
        /// Removed objects stay in the indices.
        IndexLeftBehind,
        /// A name is free as soon as the deletion of its service starts.
        NameFreedEarly,
        /// The control loops of a leader continue after its term.
        LoopsOutliveTerm,
        /// Snapshots contain no configs.
        SnapshotMissesKind,
        /// A failed transaction keeps its permit.
        PermitLeaked,
        /// A replacement does not wait until the previous task has stopped.
        StaleTimer,
        /// Raft sends messages before the state that they depend on is durable.
        SentBeforeSaved,
        /// Tasks are created from the committed view, regardless of in-flight transactions.
        SlotsOfCommitted,
        /// The certificate of a removed or demoted node stays valid.
        RemovedStillServed,
        /// Join tokens are not compared.
        AnyTokenLetsIn,
        /// A root rotation does not wait for the nodes.
        RootReplacedEarly,
        /// A rollout goes on with the specs of a superseded revision.
        SupersededSpecsWritten,
        /// A node is DOWN after one period without a heartbeat.
        GraceTooShort,
        /// The leader never suspects a partition.
        NeverDoubts,
        /// Agents are not told to stop a task.
        StopsUntold,
        /// A status is written even if its state is lower than the known one.
        StatusFalls,
        /// Instances in transition do not count towards the parallelism of an update.
        ParallelismIgnored,
        /// A new leader does not wait for the delay of an update that began before it.
        EarlierDelayForgotten,
        /// An update with START_FIRST stops the old task when it creates the new one.
        OldTaskStopsFirst,
        /// An update stops a container before its replacement has its image.
        StopsWithoutImage,
        /// An automatic rollback restores the previous spec, also if its update has not completed.
        RollbackToPrevious,
        /// A task with START_FIRST on a drained node stops when its successor is created.
        MovedTaskStopsFirst,
        /// An update continues whatever its new tasks do.
        FailuresIgnored,
        /// A rollback keeps the spec that has failed.
        RollbackKeepsSpec,
        /// A slot of a job that has completed is filled again.
        CompletedSlotIsFree,
        /// Drained nodes get tasks of global services.
        GlobalTaskOnDrainedNode,
        /// The attempts of a restart policy are not limited.
        AttemptsUnlimited,
        /// Two tasks on one node can have the same host port.
        HostPortShared,
        /// A task counts as drained before the machines have taken it out of their pools.
        DrainNotAwaited,
        /// A task that requires its volumes starts on another node.
        RequiredVolumeLeft,
        /// A node mounts a volume without checking its identity.
        CopyUnchecked,
        /// A move binds the volume to its target although the copy has failed.
        FailedCopyBound,
        /// A singleton is replaced when its node is down.
        LostSingletonReplaced,
        /// A node starts a task while the previous one of the slot still stops there.
        StartsBesideStopping,
        /// A leader whose clock is behind goes through the due times of a schedule again.
        DueTimeRepeated,
        /// A repeated request for a run starts another one.
        RequestRepeated,
        /// Restarts and scaling use the spec of the canaries.
        UnpromotedSpecUsed,
        /// An update resets the replicas of an autoscaled service.
        AutoscaledReplicasReset,
        /// A push succeeds as soon as the leader has the image.
        ImageOnLeaderOnly,
        /// A manager does not fetch the images that it has missed or lost.
        LostImageNotFetched,
        /// A push relies on the copies that followers had before the image was stored.
        ImageCopiesUnconfirmed,
        /// A task starts while a predecessor of another name still writes to its volume.
        StartsBesideEarlierWriter,
        /// A node gives a singleton up although its engine may have started it.
        StartedTaskAbandoned,
        /// A rollout takes every RUNNING task to serve.
        ObstaclesIgnored,
        /// The leader leaves it to the client to give a renamed service its routes.
        HandoverLeftToClient,
        /// The leader does only the first stage of a project's command, and leaves the others to the client.
        CommandLeftToClient,
        /// A new leader does not continue a command that its predecessor has begun.
        CommandNotContinued,
        /// A node restarts a container although its task was told to stop.
        StoppedTaskRestarted,
        /// A node restarts a container while a process of its last run is left.
        RestartsBesideSurvivor,
        /// The leader publishes a lasting address for a task and for its successor.
        AddressHeldTwice,
        /// A node restarts a container after a reboot without asking a manager.
        RestartUnconfirmed,
        /// A container that is pinned to a node starts there although its volume is on another.
        RunApartFromVolume,
        /// A run in a scratch clone writes to the folders of the deployed project.
        CloneWritesLiveData,
        /// A run does not get the edits of a sent folder.
        RunKeepsOldFiles,
        /// A read-only folder that a checkout lacks replaces the deployed files.
        EmptySourceReplacesFiles,
        /// A backup saves a file that was replaced under its running container.
        ReplacedFileSaved,
        /// A file that is copied away and back loses its journal.
        JournalOfCopyDropped,
        /// A task starts although a restore has replaced only some of its places.
        UnfinishedRestoreIgnored,
        /// A restore fills the place with the saved name, whatever its service mounts now.
        RestoredByName,
        /// A deployment does not ask the nodes for data that the record lacks.
        NodesNotAsked,
        /// A folder that moves back to its node does not take its old path again.
        ReturnedFolderStaysVolume,
        /// After `down`, an anonymous volume hides the files of a new image.
        AnonymousVolumeNotRenewed,
        /// A run mounts the anonymous volumes of its service.
        RunSharesAnonymousVolumes,
        /// `volumes_from` leaves out the volumes that an image declares.
        ImageVolumesNotShared,
        /// A path gets a new volume when the files begin or cease to declare it.
        AnonymousVolumeNotInherited,
        /// A deployment keeps the old target of a link.
        ChangedLinkIgnored,
        /// A plain `down` removes the services of inactive profiles.
        InactiveProfileRemoved,
        /// A restart replaces a container that is in a crash loop.
        CrashingContainerReplaced,
    }

    thread_local! {
        static INJECTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Injects a bug into all runs on this thread, or none.
    pub fn inject(bug: Option<Bug>) {
        INJECTED.set(bug);
    }

    /// Whether this bug is injected.
    pub fn is(bug: Bug) -> bool {
        INJECTED.get() == Some(bug)
    }
}
