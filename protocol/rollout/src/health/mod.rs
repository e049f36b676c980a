//! How tasks and services are doing. Waits, updates, plans, listings, the dashboard and the metrics all ask here.

mod fault;
mod replicas;
mod service;
mod task;

pub use self::{
    fault::ServiceFault,
    replicas::{ReplicaCondition, has_ended, is_active, replica_conditions},
    service::{ServiceHealth, Severity, has_failed_update, runs_once, service_condition},
    task::{Obstacle, ObstacleKind, TaskCondition, has_turned_unhealthy},
};
