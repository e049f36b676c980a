//! Groups: the services of a stack that are the members of one clustered program, such as etcd.

#[cfg(test)]
mod tests;
mod turns;

use protocol::wire::ServiceSpec;

pub use self::turns::{GroupOutage, Member, MemberState, outages};
use crate::NAMESPACE_LABEL;

/// Identifies a group in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group<'s> {
    pub stack: &'s str,
    pub name: &'s str,
}

/// Returns the group of which a service is a member.
pub fn group_of(spec: &ServiceSpec) -> Option<Group<'_>> {
    Some(Group { name: spec.group()?, stack: spec.label(NAMESPACE_LABEL).unwrap_or_default() })
}

/// Splits a text into the words that could be the DNS names of services.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter))
}
