//! The transactions of the control loop: they advance or end a rollout, or delete an empty stack or unused specs.
//! Services and the progress of their rollout are written together, unless one large service fills the transaction.

use std::sync::Arc;

use actors_state::store::{self, Transaction};
use prost_types::Timestamp;
use protocol::swarm::{Stack, StackPart};
use rand::Rng;
use rollout::planner::{Operation, Planner};

use super::{
    advance::{RoomForStack, advance},
    data_record, deferred_order,
    ending::{RolloutEnd, finish},
    submit::forget,
    sweep::PayloadSweep,
    takeover::take_routes,
};

/// What one transaction does for a stack.
pub(crate) enum StackWrite {
    /// Writes as many of the due services as fit.
    Advance { planner: Arc<Planner>, due: Vec<Operation> },
    /// Ends the rollout of the newest revision.
    Finish(RolloutEnd),
    /// Removes unused secrets and configs, and may end the rollout.
    Sweep { sweep: PayloadSweep, end: Option<RolloutEnd> },
    /// Gives services the routes that they take over from other stacks.
    TakeRoutes { planner: Arc<Planner> },
    /// Deals with one of the deferred orders of updates.
    SettleOrder,
    /// Deletes a stack whose services are all gone.
    RemoveStack,
    /// Deletes the unused part with this key.
    RemovePart(String),
}

impl StackWrite {
    /// Performs this write in `tx`: loads the stack `name`, changes it as the variant says, and stores it again. The
    /// stack is not stored after a removal, or if the transaction has no room left for it.
    ///
    /// If a service or a route cannot be written, the rollout ends, and the result is still `Ok`.
    pub(crate) fn apply(
        self,
        tx: &mut Transaction,
        name: &str,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), store::Error> {
        let mut stack = tx.state::<Stack>(name).unwrap_or_default();

        match self {
            // The two removals leave no changed stack to store.
            Self::RemovePart(key) => return tx.remove_state::<StackPart>(&key),
            Self::RemoveStack => return forget(tx, name),
            Self::Finish(end) => finish(tx, &mut stack, end, now),
            Self::Sweep { sweep, end } => {
                if matches!(end, Some(RolloutEnd::Completed)) {
                    // Add the volumes that the deployed images declare to the project's record of where its data is.
                    data_record::review(tx, &mut stack)?;
                }

                sweep.apply(tx, &mut stack);
                if let Some(end) = end {
                    finish(tx, &mut stack, end, now);
                }
            }
            Self::TakeRoutes { planner } => {
                if let Err(end) = take_routes(tx, &mut stack, &planner, now) {
                    finish(tx, &mut stack, end, now);
                }
            }
            Self::SettleOrder => deferred_order::settle_order(tx, &mut stack, now),
            Self::Advance { planner, due } => {
                match advance(tx, &mut stack, &planner, &due, now, random) {
                    // The rollout goes on, and its progress is stored below.
                    Ok(RoomForStack::Enough) => {}
                    // A large service has filled the transaction, so the stack with its progress is not stored. The
                    // next pass finds that service up to date, and records the progress then.
                    Ok(RoomForStack::TooLittle) => return Ok(()),
                    Err(end) => finish(tx, &mut stack, end, now),
                }
            }
        }

        tx.put_state(name, &stack)
    }
}
