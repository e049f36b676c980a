//! How tasks and services are doing. Waits, updates, plans, listings, the dashboard and the metrics all ask here.

mod replicas;
mod service;
mod task;

pub use self::{
    replicas::{ReplicaCondition, has_ended, is_active, replica_conditions},
    service::{
        PAUSED_BY_USER, ServiceHealth, Severity, has_failed_update, runs_once, service_condition,
    },
    task::{Obstacle, ObstacleKind, TaskCondition, has_turned_unhealthy},
};
