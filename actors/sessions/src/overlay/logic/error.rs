//! Why a call of the network broker fails.

/// Why a call of the network broker fails.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The broker has stopped, or has ended the stream of a node. The caller tries again.
    #[error("the leader has changed, or this node reads its networks too slowly; try again")]
    Interrupted,
    /// A leader runs one check at a time.
    #[error("another network check is running; try again in a few seconds")]
    CheckRunning,
    /// The network does not exist.
    #[error("network {0} not found")]
    UnknownNetwork(String),
    /// No `swarmd` node carries the network.
    #[error(
        "network {0} cannot be checked: swarmd nodes carry only overlay networks that have an IPv4 \
         subnet"
    )]
    NotCarried(String),
    /// The number of machines, and the limit.
    #[error("a network check is limited to {1} machines, and this cluster has {0}")]
    TooManyMachines(usize, usize),
}
