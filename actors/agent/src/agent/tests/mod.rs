//! Tests of the agent: the decisions of its task table, and its actors together on a simulated
//! machine.

mod actors;
mod cost;
mod full_disk;
mod logs;
mod manager;
mod payloads;
mod refusals;
mod reports;
mod restart_delay;
mod task_table;
mod unknown_writers;
