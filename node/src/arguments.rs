//! The command line of `swarmd`: the flags of a node, and the subcommands.

use clap::{Parser, Subcommand};

use crate::{
    bench,
    configuration::Configuration,
    dev::{self, sample},
};

/// Run a cluster node
#[derive(Debug, Parser)]
#[command(name = "swarmd")]
pub struct Arguments {
    /// The flags.
    #[command(flatten)]
    pub configuration: Configuration,
    /// The subcommand. Without one, `swarmd` runs a node.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Subcommands of `swarmd`.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Run a temporary local cluster with a sample service
    Dev(dev::Options),
    /// Load-test a cluster with simulated agents
    Bench(Box<bench::Options>),
    /// Run a node of a temporary cluster until standard input is closed
    #[command(hide = true)]
    DevNode,
    /// Run a task of the sample service
    #[command(hide = true)]
    SampleHttp(sample::Options),
}
