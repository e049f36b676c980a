//! Moves volumes to another node. The bindings change only once the target has complete copies (DATA-2).
//!
//! A call only stores a move, follows it or cancels it. The control loop [`super::VolumeMover`] carries it out.

mod calls;
mod copy;
mod phases;
mod returns;
mod target;
