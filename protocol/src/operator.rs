//! Operators: people and programs that call managers with a key of their own.
//!
//! Each one is a resource in the store, because managers of Docker keep resources, but
//! drop fields that they do not know.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use prost_types::Any;

use crate::{
    swarm::{self, OperatorGrants},
    wire,
};

/// The kind of these resources.
pub const KIND: &str = "swarm.operator";

/// The organizational unit in the certificates of operators, and in their forwarded calls.
pub const UNIT: &str = "swarm-operator";

/// The start of the name of such a resource. Resources of all kinds share their names.
const NAME_PREFIX: &str = "operator.";

/// The start of the stored role of a limited operator. Release 0.6 knows no such role, and so does not give it all projects.
const LIMITED_PREFIX: &str = "limited-";

const TYPE_URL: &str = "swarm.v1.Operator";

/// What an operator may do. Each role may make the calls of the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperatorRole {
    /// Reads, without confidential values.
    Viewer,
    /// Also changes services that have no access to their nodes, and what those use.
    Deployer,
    /// Everything.
    Admin,
}

impl OperatorRole {
    /// Returns the role with a name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Viewer, Self::Deployer, Self::Admin].into_iter().find(|role| role.name() == name)
    }

    /// The name that users write.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for OperatorRole {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// An operator as the store has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: OperatorRole,
    /// Its key, as a `SubjectPublicKeyInfo` in DER.
    pub public_key: Bytes,
    /// `None` if it may use all projects. Otherwise it is *limited*.
    pub grants: Option<OperatorGrants>,
}

/// Returns the name of the resource of an operator.
pub fn resource_name(name: &str) -> String {
    format!("{NAME_PREFIX}{name}")
}

impl Operator {
    /// Reads a resource; `None` if it is no valid operator.
    pub fn of(resource: &wire::Resource) -> Option<Self> {
        let name = resource.annotations.as_ref()?.name.strip_prefix(NAME_PREFIX)?.to_owned();
        let payload = resource.payload.as_ref().filter(|it| it.type_url == TYPE_URL)?;
        let swarm::Operator { role, public_key, grants } =
            swarm::Operator::decode(&*payload.value).ok()?;

        let role = match grants {
            Some(_) => OperatorRole::named(role.strip_prefix(LIMITED_PREFIX)?)
                .filter(|role| *role < OperatorRole::Admin)?,
            None => OperatorRole::named(&role)?,
        };
        let operator = Self { name, role, public_key, grants };
        (resource.kind == KIND).then_some(operator)
    }

    /// Returns its resource, without an ID.
    pub fn to_resource(&self) -> wire::Resource {
        let prefix = if self.grants.is_some() { LIMITED_PREFIX } else { "" };
        let stored = swarm::Operator {
            role: format!("{prefix}{}", self.role),
            public_key: self.public_key.clone(),
            grants: self.grants.clone(),
        };
        let value = stored.encode_to_vec();
        let name = resource_name(&self.name);
        wire::Resource {
            annotations: Some(wire::Annotations { name, ..Default::default() }),
            kind: KIND.to_owned(),
            payload: Some(Any { type_url: TYPE_URL.to_owned(), value }),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn alice() -> Operator {
        Operator {
            name: "alice".into(),
            role: OperatorRole::Deployer,
            public_key: "key".into(),
            grants: None,
        }
    }

    #[test]
    fn only_a_resource_of_the_kind_is_an_operator() {
        let resource = alice().to_resource();
        assert_eq!(Operator::of(&resource), Some(alice()));
        assert_eq!(Operator::of(&wire::Resource { kind: "other".into(), ..resource }), None);
    }

    #[test]
    fn limited_operator_has_a_role_that_the_last_release_refuses() {
        let grants = Some(OperatorGrants { projects: vec!["shop".into()], ..Default::default() });
        let limited = Operator { grants, ..alice() };
        let resource = limited.to_resource();

        let stored = swarm::Operator::decode(&*resource.payload.as_ref().unwrap().value).unwrap();
        assert_eq!(OperatorRole::named(&stored.role), None);
        assert_eq!(Operator::of(&resource), Some(limited));
    }

    proptest! {
        #[test]
        fn no_payload_panics(value in any::<Vec<u8>>()) {
            let payload = Some(Any { type_url: TYPE_URL.to_owned(), value });
            Operator::of(&wire::Resource { payload, ..alice().to_resource() });
        }
    }
}
