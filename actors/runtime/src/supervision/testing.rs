//! Panics that a test schedules: an actor panics before or after it handles its next message. Also
//! a listener for all messages that actors handle.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

/// When an actor panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PanicPoint {
    /// Before the handler runs. The message has no effect.
    BeforeHandling,
    /// After the handler returns. Its synchronous effects are complete, its futures are not.
    AfterHandling,
}

/// The beginning of the text of every scheduled panic.
pub const PANIC_REASON: &str = "a test wants";

/// How many scheduled panics have occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PanicCounts {
    /// Panics before a message was handled.
    pub before_handling: u64,
    /// Panics after a message was handled.
    pub after_handling: u64,
}

/// Receives the path of an actor and the type of the message that it is about to handle.
pub type Listener = Box<dyn Fn(&str, &str)>;

thread_local! {
    static PANIC_COUNTS: Cell<PanicCounts> = const { Cell::new(PanicCounts { before_handling: 0, after_handling: 0 }) };
    static LISTENER: RefCell<Option<Listener>> = const { RefCell::new(None) };
    static DOOMED: RefCell<BTreeMap<String, PanicPoint>> = const { RefCell::new(BTreeMap::new()) };
}

/// Makes the actor at `path` panic at its next message. Replaces an earlier call for the same path.
pub fn schedule_panic(path: &str, when: PanicPoint) {
    DOOMED.with_borrow_mut(|scheduled| scheduled.insert(path.to_owned(), when));
}

/// Cancels the scheduled panics of all actors below a path, because their machine crashes.
pub fn cancel_panics(prefix: &str) {
    DOOMED.with_borrow_mut(|scheduled| scheduled.retain(|path, _| !path.starts_with(prefix)));
}

/// Sets or removes the listener for all messages that actors on this thread handle.
pub fn listen(listener: Option<Listener>) {
    LISTENER.set(listener);
}

/// Returns the panics on this thread since the last call.
pub fn take_panic_counts() -> PanicCounts {
    PANIC_COUNTS.take()
}

/// Calls the listener. `message` is the full name of a type.
pub(super) fn handles(path: &str, message: &str) {
    LISTENER.with_borrow(|listener| {
        if let Some(listener) = listener {
            listener(path, message.rsplit("::").next().unwrap_or(message));
        }
    });
}

/// Panics if a panic is scheduled for this actor and point.
pub(super) fn panic_if_scheduled(path: &str, when: PanicPoint) {
    let panics = DOOMED.with_borrow_mut(|scheduled| {
        let panics = scheduled.get(path) == Some(&when);
        if panics {
            scheduled.remove(path);
        }
        panics
    });
    if panics {
        let mut counts = PANIC_COUNTS.get();
        match when {
            PanicPoint::BeforeHandling => counts.before_handling += 1,
            PanicPoint::AfterHandling => counts.after_handling += 1,
        }
        PANIC_COUNTS.set(counts);
        panic!("{PANIC_REASON} {path} dead");
    }
}
