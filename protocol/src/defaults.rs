//! The values of settings that a spec leaves unset. They are those of SwarmKit.

use std::time::Duration;

/// How long a task may take to stop before its node kills it.
pub const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The delay before the replacement of a task starts.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);

/// How long after its start the end of a new task is a failure of its update.
pub const UPDATE_MONITOR: Duration = Duration::from_secs(5);

/// How many tasks each slot or node of a service keeps.
pub const TASK_HISTORY_LIMIT: i64 = 5;

/// The time between two heartbeats of an agent.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(5);

/// The shortest heartbeat period, whatever the cluster's spec says: a shorter one would keep a processor busy with
/// heartbeats alone.
pub const HEARTBEAT_PERIOD_MIN: Duration = Duration::from_millis(100);

/// The addresses from which networks get their subnets.
pub const ADDRESS_POOL: &str = "10.0.0.0/8";

/// The prefix length of these subnets.
pub const SUBNET_SIZE: u8 = 24;

/// The UDP port of overlay networks.
pub const DATA_PATH_PORT: u32 = 4789;

/// The label with the name that all versions of a secret or config share. The first version has none.
pub const SHARED_NAME_LABEL: &str = "swarm.name";

/// How many calls one request of `Permissions/Check` can have.
pub const INTENDED_CALLS_MAX: usize = 100;
