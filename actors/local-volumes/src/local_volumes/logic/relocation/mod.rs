//! Lets the services that `swarmctl up` has pinned to a node follow their data, after a move or the loss of that node.

mod lost_node;
mod moved_group;
mod returning;
mod services;

pub(crate) use self::{
    lost_node::{PinChange, TargetKind},
    moved_group::{GroupMove, check_movable, check_services_can_leave, movable_paths},
    returning::{ReturnOutlook, check_return, commit_return, returnable},
};
