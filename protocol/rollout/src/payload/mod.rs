//! Secrets and configs, which together are called payloads.

pub mod versions;

/// Whether an object is a secret or a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadKind {
    Secret,
    Config,
}

impl PayloadKind {
    /// The name of the messages in the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "Secret",
            Self::Config => "Config",
        }
    }

    /// The word that users read.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// The name of a method for one object: `Create` is `CreateSecret` or `CreateConfig`.
    pub fn method(self, verb: &str) -> String {
        format!("{verb}{}", self.name())
    }
}
