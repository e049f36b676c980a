//! A simulated cluster: the production actors of raft, log and store on one thread in virtual time. Network
//! and disks fail as a seed determines, and a checker tests each invariant.
//!
//! Begin with [`world::World`] and the examples of [`application`].

pub mod application;
pub mod automation;
pub mod backups;
pub mod cargo;
pub mod checkers;
pub mod clock;
pub mod cluster;
mod commands;
pub mod counts;
pub mod data;
mod deployments;
pub mod ending;
pub mod fault_plan;
pub mod faults;
pub mod fleet;
pub mod hunt;
pub mod identity;
mod images;
pub mod machine;
pub mod membership;
pub mod network;
pub mod node;
pub mod operator;
pub mod oracle;
pub mod recorded;
pub mod replay;
mod routers;
pub mod run;
pub mod services;
pub mod shrink;
mod stacks;
mod storage;
pub mod stories;
pub mod subscriber;
pub mod survival;
pub mod trace;
pub mod worker;
pub mod workload;
pub mod world;
