//! The conditions of a node: faults that its heartbeats do not show (`docs/operate/node-health.md`).
//!
//! Conditions travel as engine labels of the description, because a leader of Docker
//! stores labels but would drop a new field. All other code sees the types of this module.

use std::fmt;

use crate::{
    disk, objects,
    swarm::NodeSummary,
    wire::{self, NodeDescription, node_status::State},
};

/// What is wrong with a node. The most serious kind comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionKind {
    /// Calls to the Docker engine fail. Its containers may still run, as with `live-restore`.
    EngineStopped,
    /// The Docker engine accepts calls but does not answer them.
    EngineHung,
    /// The node cannot write to its state directory.
    StateDiskFailed,
    /// The file system with the engine's images and containers is full.
    EngineDiskFull,
    /// A file system with local volumes is full.
    VolumeDiskFull,
    /// The file system with the engine's images and containers is nearly full.
    EngineDiskLow,
    /// A file system with local volumes is nearly full.
    VolumeDiskLow,
    /// The machine has little memory left, so the kernel may soon kill a task.
    MemoryLow,
    /// No other machine answers through the tunnels of the overlay networks.
    Unreachable,
}

impl ConditionKind {
    /// All kinds, in order.
    pub const ALL: &[Self] = &[
        Self::EngineStopped,
        Self::EngineHung,
        Self::StateDiskFailed,
        Self::EngineDiskFull,
        Self::VolumeDiskFull,
        Self::EngineDiskLow,
        Self::VolumeDiskLow,
        Self::MemoryLow,
        Self::Unreachable,
    ];

    /// Returns the name for programs, as in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::EngineStopped => "engine_stopped",
            Self::EngineHung => "engine_hung",
            Self::StateDiskFailed => "state_disk_failed",
            Self::EngineDiskFull => "engine_disk_full",
            Self::VolumeDiskFull => "volume_disk_full",
            Self::EngineDiskLow => "engine_disk_low",
            Self::VolumeDiskLow => "volume_disk_low",
            Self::MemoryLow => "memory_low",
            Self::Unreachable => "unreachable",
        }
    }

    /// Returns the words for people.
    pub fn phrase(self) -> &'static str {
        match self {
            Self::EngineStopped => "engine stopped",
            Self::EngineHung => "engine not answering",
            Self::StateDiskFailed => "disk full or not writable",
            Self::EngineDiskFull => "engine disk full",
            Self::VolumeDiskFull => "volume disk full",
            Self::EngineDiskLow => "engine disk low",
            Self::VolumeDiskLow => "volume disk low",
            Self::MemoryLow => "memory low",
            Self::Unreachable => "cut off from other nodes",
        }
    }

    /// Returns what an operator does on the node to end the condition.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::EngineStopped => "start the Docker engine",
            Self::EngineHung => "restart the Docker engine",
            Self::StateDiskFailed => "free or repair the disk of the state directory",
            Self::EngineDiskFull | Self::EngineDiskLow => "free space on the disk of the engine",
            Self::VolumeDiskFull | Self::VolumeDiskLow => "free space on the disk of the volumes",
            Self::Unreachable => "check its advertised address, and run `swarmctl network check`",
            Self::MemoryLow => "give services memory limits, or move some to other nodes",
        }
    }

    /// Whether the engine is stopped or hung, so that no container can be started or inspected.
    pub fn is_engine_down(self) -> bool {
        matches!(self, Self::EngineStopped | Self::EngineHung)
    }

    /// Whether new containers are expected to fail on the node, while processes are not affected.
    pub fn blocks_containers(self) -> bool {
        self.is_engine_down() || self == Self::EngineDiskFull
    }

    /// Whether the node still counts as ready: the condition only announces a fault, or another node may be to blame.
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Self::EngineDiskLow | Self::VolumeDiskLow | Self::Unreachable | Self::MemoryLow
        )
    }

    fn label(self) -> &'static str {
        match self {
            Self::EngineStopped => "swarm.condition.engine_stopped",
            Self::EngineHung => "swarm.condition.engine_hung",
            Self::StateDiskFailed => disk::LABEL,
            Self::EngineDiskFull => "swarm.condition.engine_disk_full",
            Self::VolumeDiskFull => "swarm.condition.volume_disk_full",
            Self::EngineDiskLow => "swarm.condition.engine_disk_low",
            Self::VolumeDiskLow => "swarm.condition.volume_disk_low",
            Self::MemoryLow => "swarm.condition.memory_low",
            Self::Unreachable => "swarm.condition.unreachable",
        }
    }
}

/// One fault of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// What is wrong.
    pub kind: ConditionKind,
    /// The details. They contain no measured values, because every change of a description costs a
    /// new session and a write.
    pub message: String,
}

impl NodeCondition {
    /// Creates a condition. The message must stay the same while the condition lasts.
    pub fn new(kind: ConditionKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl fmt::Display for NodeCondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.kind.phrase(), self.message)
    }
}

impl NodeDescription {
    /// Adds a condition, or replaces the one of its kind. Executors call this in `describe`.
    pub fn set_condition(&mut self, condition: NodeCondition) {
        let labels = &mut self.engine.get_or_insert_default().labels;
        labels.insert(condition.kind.label().to_owned(), condition.message);
    }

    /// Returns the conditions, the most serious first.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        let read = |kind: &ConditionKind| {
            self.condition_message(*kind).map(|message| NodeCondition::new(*kind, message))
        };
        ConditionKind::ALL.iter().filter_map(read).collect()
    }

    /// Whether the description has a condition of this kind.
    pub fn has_condition(&self, kind: ConditionKind) -> bool {
        self.condition_message(kind).is_some()
    }

    fn condition_message(&self, kind: ConditionKind) -> Option<&str> {
        self.engine_label(kind.label())
    }
}

impl wire::Node {
    /// Returns the conditions, the most serious first. A node that is down has none, because its
    /// description is outdated.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        let is_down = self.status.as_ref().is_some_and(|status| status.state() == State::Down);
        let description = self.description.as_ref().filter(|_| !is_down);
        description.map(NodeDescription::conditions).unwrap_or_default()
    }
}

impl objects::Node {
    /// Returns the conditions, the most serious first. A node that is down has none, because its
    /// description is outdated.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        self.current_description().map(NodeDescription::conditions).unwrap_or_default()
    }

    /// Whether [`Self::conditions`] has one of this kind.
    pub fn has_condition(&self, kind: ConditionKind) -> bool {
        self.current_description().is_some_and(|description| description.has_condition(kind))
    }

    /// Whether the node reports that its engine is stopped or hung.
    pub fn is_engine_down(&self) -> bool {
        self.has_condition(ConditionKind::EngineStopped)
            || self.has_condition(ConditionKind::EngineHung)
    }

    fn current_description(&self) -> Option<&NodeDescription> {
        self.description.as_deref().filter(|_| self.status.state() != State::Down)
    }
}

impl NodeSummary {
    /// Returns the conditions that this release knows, the most serious first.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        let read = |kind: &ConditionKind| {
            let message = self.condition_messages.get(kind.name())?;
            Some(NodeCondition::new(*kind, message))
        };
        ConditionKind::ALL.iter().filter_map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_is_read_as_it_was_set() {
        for kind in ConditionKind::ALL {
            let condition = NodeCondition::new(*kind, "details");
            let mut description = NodeDescription::default();
            description.set_condition(condition.clone());

            assert_eq!(description.conditions(), [condition]);
        }
    }
}
