//! Supervision trees: start children in order, restart them together when they fail too often, and
//! stop them in reverse order.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use actix::Context;
use tokio::{
    sync::Semaphore,
    task::AbortHandle,
    time::{Instant, sleep},
};

use super::{
    ActorRegistry, Address, Incarnation, Supervised,
    child::{Child, ChildControl, Command},
    logic::{FailureWindow, RestartBudget, SupervisionDecision},
    registry::ActorStats,
    restartable::{RestartableActor, TypedActor},
};

/// A root tree has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{tree} failed and exhausted its restart budget: {reason}")]
pub struct TreeFailed {
    /// The path of the tree.
    pub tree: String,
    /// The error of the last failure.
    pub reason: String,
}

/// A tree of supervised actors. It runs on one thread, inside a `LocalSet`.
///
/// When the children of a tree exhaust its restart budget, all of them restart in start order. If
/// that happens more often than the budget allows, it counts as a failure in the parent tree. A
/// root tree fails instead and notifies its owner.
#[derive(Clone)]
pub struct Tree {
    inner: Rc<TreeState>,
}

/// Called once, when a root tree fails.
type OnTreeFailed = Box<dyn FnOnce(TreeFailed)>;

struct TreeState {
    path: String,
    began: Instant,
    failures: RefCell<FailureWindow>,
    restarts: RefCell<FailureWindow>,
    parent: Option<Tree>,
    members: RefCell<Vec<TreeMember>>,
    registry: ActorRegistry,
    on_lost: RefCell<Option<OnTreeFailed>>,
    over: Cell<bool>,
}

/// A direct member of a tree. Trees keep their members in start order.
#[derive(Clone)]
enum TreeMember {
    Child { control: Rc<ChildControl>, record: Arc<ActorStats>, task: AbortHandle },
    Tree(Tree),
}

impl Tree {
    /// Creates a tree without a parent. If it fails, all its actors stop and `on_lost` is called
    /// once.
    pub fn root(
        name: &str,
        budget: RestartBudget,
        registry: ActorRegistry,
        on_lost: impl FnOnce(TreeFailed) + 'static,
    ) -> Self {
        Self::new(name.to_owned(), budget, budget, registry, None, Some(Box::new(on_lost)))
    }

    /// Creates a tree inside this one.
    pub fn subtree(&self, name: &str, budget: RestartBudget) -> Self {
        self.branch(name, budget, budget)
    }

    /// Creates a tree inside this one whose children restart together: if one fails, all of them
    /// restart, as often as the budget allows.
    pub fn one_for_all(&self, name: &str, budget: RestartBudget) -> Self {
        self.branch(name, RestartBudget { restarts: 0, ..budget }, budget)
    }

    fn branch(&self, name: &str, failures: RestartBudget, restarts: RestartBudget) -> Self {
        let path = format!("{}/{name}", self.inner.path);
        let (registry, parent) = (self.inner.registry.clone(), Some(self.clone()));
        let tree = Self::new(path, failures, restarts, registry, parent, None);
        self.inner.members.borrow_mut().push(TreeMember::Tree(tree.clone()));
        tree
    }

    fn new(
        path: String,
        failures: RestartBudget,
        restarts: RestartBudget,
        registry: ActorRegistry,
        parent: Option<Self>,
        on_lost: Option<OnTreeFailed>,
    ) -> Self {
        let inner = TreeState {
            path,
            began: Instant::now(),
            failures: RefCell::new(FailureWindow::new(failures)),
            restarts: RefCell::new(FailureWindow::new(restarts)),
            parent,
            members: RefCell::default(),
            registry,
            on_lost: RefCell::new(on_lost),
            over: Cell::new(false),
        };
        Self { inner: Rc::new(inner) }
    }

    /// Starts the actor that `factory` builds, and builds it again after every failure. The address
    /// stays the same.
    pub fn child<A: Supervised>(
        &self,
        name: &str,
        mut factory: impl FnMut(Incarnation) -> A + 'static,
    ) -> Address<A> {
        self.child_with_address(name, move |incarnation, _| factory(incarnation))
    }

    /// Like [`Tree::child`], for an actor that passes its own address to others.
    pub fn child_with_address<A: Supervised>(
        &self,
        name: &str,
        factory: impl FnMut(Incarnation, &Address<A>) -> A + 'static,
    ) -> Address<A> {
        let permits = Arc::new(Semaphore::new(A::MAILBOX));
        let path = format!("{}/{name}", self.inner.path);
        let record = Arc::new(ActorStats::new(path, A::MAILBOX, permits.clone()));

        let mailbox = Context::new();
        let address =
            Address::new(actix::AsyncContext::address(&mailbox), permits.clone(), record.clone());
        let actor = TypedActor::new(mailbox, Box::new(factory), address.clone());

        self.start_child(Box::new(actor), record, permits);
        address
    }

    fn start_child(
        &self,
        actor: Box<dyn RestartableActor>,
        record: Arc<ActorStats>,
        permits: Arc<Semaphore>,
    ) {
        self.inner.registry.add(record.clone());

        let control = ChildControl::new();
        let child = Child::new(actor, record.clone(), permits, control.clone(), self.clone());
        let task = spawn(child.run());

        self.inner.members.borrow_mut().push(TreeMember::Child { control, record, task });
    }

    /// Stops the children in reverse start order and returns when all have ended. A cancelled call
    /// can be repeated, because a child remains a member until it has ended.
    pub async fn stop(&self) {
        self.inner.over.set(true);
        loop {
            let Some(member) = self.inner.members.borrow().last().cloned() else { break };
            match member {
                TreeMember::Child { control, record, .. } => {
                    control.send(Command::Stop);
                    control.ended().await;
                    self.child_stopped(&record);
                }
                TreeMember::Tree(tree) => {
                    Box::pin(tree.stop()).await;
                    self.remove_subtree(&tree);
                }
            }
        }
        if let Some(parent) = &self.inner.parent {
            parent.remove_subtree(self);
        }
    }

    #[cfg(test)]
    pub(super) fn has_no_members(&self) -> bool {
        self.inner.members.borrow().is_empty()
    }

    /// Removes a stopped tree from this one.
    fn remove_subtree(&self, stopped: &Self) {
        self.inner.members.borrow_mut().retain(|member| match member {
            TreeMember::Child { .. } => true,
            TreeMember::Tree(tree) => !Rc::ptr_eq(&tree.inner, &stopped.inner),
        });
    }

    /// Aborts all actors immediately, as a crash would.
    pub fn abort(&self) {
        self.inner.over.set(true);
        for member in self.inner.members.take().into_iter().rev() {
            match member {
                TreeMember::Child { task, record, .. } => {
                    task.abort();
                    self.inner.registry.remove(&record);
                }
                TreeMember::Tree(tree) => tree.abort(),
            }
        }
    }

    /// Removes a stopped child.
    pub(super) fn child_stopped(&self, stopped: &Arc<ActorStats>) {
        self.inner.registry.remove(stopped);
        self.inner.members.borrow_mut().retain(|member| match member {
            TreeMember::Child { record, .. } => !Arc::ptr_eq(record, stopped),
            TreeMember::Tree(_) => true,
        });
    }

    /// Records the failure of a child and returns what happens to the child.
    pub(super) fn child_failed(&self, reason: &str) -> SupervisionDecision {
        let decision = self.inner.failures.borrow_mut().record(self.inner.began.elapsed());
        if decision == SupervisionDecision::Escalate {
            self.escalate(reason);
        }
        decision
    }

    /// Handles an exhausted restart budget: restarts all children, or leaves that to the parent.
    fn escalate(&self, reason: &str) {
        let decision = if self.has_single_child() {
            // A restart of the tree would only restart the same child once more.
            SupervisionDecision::Escalate
        } else {
            self.inner.restarts.borrow_mut().record(self.inner.began.elapsed())
        };
        let decision = match (decision, &self.inner.parent) {
            (SupervisionDecision::Restart(_), _) => decision,
            (SupervisionDecision::Escalate, Some(parent)) => parent.child_failed(reason),
            (SupervisionDecision::Escalate, None) => return self.fail_tree(reason),
        };
        // If the parent escalates as well, it restarts this tree together with its siblings.
        let SupervisionDecision::Restart(after) = decision else { return };
        tracing::warn!(tree = self.inner.path, error = reason, "restarting supervision tree");
        self.send_in_reverse(Command::Pause);
        let tree = self.clone();
        spawn(async move {
            sleep(after).await;
            if !tree.inner.over.get() {
                tree.send_in_order(Command::Restart);
            }
        });
    }

    /// Whether one actor is the only member.
    fn has_single_child(&self) -> bool {
        matches!(self.inner.members.borrow()[..], [TreeMember::Child { .. }])
    }

    fn fail_tree(&self, reason: &str) {
        let lost = TreeFailed { tree: self.inner.path.clone(), reason: reason.to_owned() };
        tracing::error!(
            tree = lost.tree,
            error = reason,
            "supervision tree failed, restart budget exhausted"
        );
        self.inner.over.set(true);
        self.send_in_reverse(Command::Stop);
        if let Some(on_lost) = self.inner.on_lost.take() {
            on_lost(lost);
        }
    }

    fn send_in_reverse(&self, command: Command) {
        for member in self.inner.members.borrow().iter().rev() {
            match member {
                TreeMember::Child { control, .. } => control.send(command),
                TreeMember::Tree(tree) => tree.send_in_reverse(command),
            }
        }
    }

    fn send_in_order(&self, command: Command) {
        for member in self.inner.members.borrow().iter() {
            match member {
                TreeMember::Child { control, .. } => control.send(command),
                TreeMember::Tree(tree) => tree.send_in_order(command),
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "only this function spawns futures")]
fn spawn(future: impl Future<Output = ()> + 'static) -> AbortHandle {
    tokio::task::spawn_local(future).abort_handle()
}
