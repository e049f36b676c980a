//! Checks which cluster writes to the destination (`writer`), and what a node can reach there (`secrets`).

use std::time::Duration;

use tokio::time::Instant;

use super::{Moment, PendingVolume};
use crate::backups::{
    RUN_TIME_MAX,
    application::MountedGroup,
    calm::Trouble,
    destination::{Access, AccessKind},
    keys,
    restic::{NodeEvent, NodeEventKind},
};

/// How long a relay may stay open without faults once its node has ended the work.
const RELAY_END_TIME: Duration = Duration::from_secs(5);

/// The time between the last look at the marker and the deletions that follow it.
const DELETION_DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct AccessChecker {
    /// The last moment at which the marker was that of this cluster.
    marked_at: Option<Instant>,
    /// Since when more relays are open than nodes have work.
    surplus_since: Option<Instant>,
}

impl AccessChecker {
    pub(super) fn look(&mut self, moment: &Moment<'_>, pending: &[PendingVolume]) {
        if moment.destination.contents().writer() == Some(moment.cluster) {
            self.marked_at = Some(Instant::now());
        }

        for access in moment.accesses {
            self.check_access(moment, access);
        }
        for event in moment.events {
            check_password(moment, event, pending);
        }

        if moment.destination.open_relays() <= moment.transfers {
            self.surplus_since = None;
        } else {
            let since = *self.surplus_since.get_or_insert_with(Instant::now);
            assert!(moment.calm.time(since) < RELAY_END_TIME, "secrets: a relay has no order");
        }
    }

    /// A run reads the marker at its beginning, and again before it deletes.
    fn check_access(&self, moment: &Moment<'_>, access: &Access) {
        let Access { cluster, repository, kind } = access;
        let limit = match kind {
            AccessKind::Write => RUN_TIME_MAX,
            AccessKind::Deletion(_) => DELETION_DELAY_MAX,
            AccessKind::WrongPassword => panic!("secrets: a node gets the relay of {repository}"),
        };

        let is_delay = |trouble| trouble != Trouble::Marker;
        let may_write = self
            .marked_at
            .is_some_and(|marked_at| moment.calm.time_without(is_delay, marked_at) < limit);
        assert!(may_write, "writer: the {cluster:?} cluster lacks the marker for {access:?}");
    }
}

fn check_password(moment: &Moment<'_>, event: &NodeEvent, pending: &[PendingVolume]) {
    let node = event.node;

    match &event.kind {
        NodeEventKind::Ordered(order) => {
            for volume in order.volumes.iter().map(|copy| &copy.name) {
                assert!(moment.is_home(node, volume), "copies: {node} saves an unbound {volume}");
                assert!(
                    order.password == keys().password_of(MountedGroup::of(volume).repository),
                    "secrets: {node} gets another password than that for {volume}"
                );
            }
        }
        NodeEventKind::Sourced { volume, source } => {
            let needs_password = |step: &PendingVolume| {
                step.name == *volume
                    && source.password == keys().password_of(&step.source.repository)
            };
            assert!(
                pending.iter().any(needs_password),
                "secrets: {node} gets a password that no restore of {volume} needs"
            );
        }
        NodeEventKind::Replaced { .. } => {}
    }
}
