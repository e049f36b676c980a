//! Why the timer has to go on.

/// A clause about the nightly backup, with what to do. Viewers read it, so it quotes no command, URL or credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Obstacle(pub(crate) String);

impl Obstacle {
    /// Something that the user can choose again while setting up the cluster's backups.
    pub(crate) fn needs_init(cause: impl AsRef<str>) -> Self {
        Self(format!(
            "{}. Set up the cluster's own backups with `swarmctl backup init DESTINATION`",
            cause.as_ref()
        ))
    }

    /// Something that the cluster would not do with any destination, so that neither dumps are imported nor the timer ends.
    pub(crate) fn needs_own_setup(cause: impl AsRef<str>) -> Self {
        let Self(first_step) = Self::needs_init(cause);

        Self(format!(
            "{first_step}, add your dumps to the compose files, and then disable the timer yourself"
        ))
    }
}
