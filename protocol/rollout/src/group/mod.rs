//! Groups: the services of a stack that are the members of one clustered program, such as etcd.

#[cfg(test)]
mod tests;
mod turns;

use std::collections::BTreeSet;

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

/// Returns the ports on which a member without a health check is expected to listen: those that all its serving fellows have.
/// A port that only a leader opens is so left out.
///
/// `own` has the ports that the member had last. If any is known, no other is expected, because a single fellow
/// may be that leader, and an arbiter has fewer ports than its fellows.
pub fn awaited_ports(of_fellows: &[BTreeSet<u32>], own: &BTreeSet<u32>) -> Vec<u32> {
    // A node of the previous release reports none.
    let reported = Vec::from_iter(of_fellows.iter().filter(|ports| !ports.is_empty()));
    let Some(first) = reported.first() else { return Vec::new() };

    let is_common = |port: &&u32| reported.iter().all(|ports| ports.contains(port));
    let suits_member = |port: &&u32| own.is_empty() || own.contains(port);
    first.iter().filter(is_common).filter(suits_member).copied().collect()
}

/// Splits a text into the words that could be the DNS names of services.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter))
}
