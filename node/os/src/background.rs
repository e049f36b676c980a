//! Long-lived futures as children of a supervision tree (`docs/internals/design/supervision.md`).

use std::{cell::Cell, fmt, future::pending, rc::Rc};

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, fut::wrap_future};
use actors_runtime::{
    supervised,
    supervision::{AGENT, ActorRegistry, Tree},
};
use futures_util::{FutureExt, future::LocalBoxFuture};
use tokio::sync::watch;

/// Runs the future that `begin` returns as a child of `tree`. If it panics or ends, the tree
/// restarts it with a new one.
pub fn supervise<F: Future + 'static>(
    tree: &Tree,
    name: &str,
    mut begin: impl FnMut() -> F + 'static,
) {
    tree.child(name, move |_| BackgroundTask(Some(begin().map(drop).boxed_local())));
}

/// An actor that only runs one future.
struct BackgroundTask(Option<LocalBoxFuture<'static, ()>>);

supervised!(BackgroundTask, mailbox = 1);

impl Actor for BackgroundTask {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let future = self.0.take().expect("an incarnation starts once");
        ctx.spawn(wrap_future::<_, Self>(future).map(|(), _, ctx| ctx.stop()));
    }
}

type BeginFuture = Rc<dyn Fn() -> LocalBoxFuture<'static, ()>>;

/// A supervised future that is needed only at times. Its child is idle in between.
#[derive(Default)]
pub struct OnDemandTask {
    wanted: watch::Sender<Option<BeginFuture>>,
    has_child: Cell<bool>,
}

impl fmt::Debug for OnDemandTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDemandTask").finish_non_exhaustive()
    }
}

impl OnDemandTask {
    /// Adds the child to `tree`. Without this call, the first start creates a tree of its own.
    pub fn attach(&self, tree: &Tree, name: &str) {
        if !self.has_child.replace(true) {
            let wanted = self.wanted.clone();
            supervise(tree, name, move || run_while_wanted(wanted.subscribe()));
        }
    }

    /// Runs the future that `begin` returns, in place of the current one.
    pub fn start<F: Future<Output = ()> + 'static>(&self, begin: impl Fn() -> F + 'static) {
        if !self.has_child.get() {
            self.attach(&Tree::root("own", AGENT, ActorRegistry::default(), drop), "task");
        }
        self.wanted.send_replace(Some(Rc::new(move || begin().boxed_local())));
    }

    /// Cancels the future.
    pub fn stop(&self) {
        self.wanted.send_replace(None);
    }
}

async fn run_while_wanted(mut wanted: watch::Receiver<Option<BeginFuture>>) {
    loop {
        let future = wanted.borrow_and_update().as_ref().map(|begin| begin());
        tokio::select! {
            biased;
            Ok(()) = wanted.changed() => {}
            () = future.unwrap_or_else(|| pending().boxed_local()) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{task::LocalSet, time::sleep};

    use super::*;

    /// Longer than all back-offs of a test, on the paused clock.
    const SETTLE_DELAY: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn future_that_panics_or_ends_is_restarted_and_shown() {
        let test = async {
            let registry = ActorRegistry::default();
            let tree = Tree::root("test", AGENT, registry.clone(), |lost| panic!("{lost}"));
            let mut starts = 0;
            supervise(&tree, "task", move || {
                starts += 1;
                async move {
                    match starts {
                        1 => panic!("it fails"),
                        2 => {}
                        _ => pending().await,
                    }
                }
            });
            sleep(SETTLE_DELAY).await;
            let shown =
                Vec::from_iter(registry.report().into_iter().map(|it| (it.path, it.restarts)));
            assert_eq!(shown, [("test/task".to_owned(), 2)]);
            tree.stop().await;
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn future_on_demand_is_restarted_until_it_is_stopped() {
        let test = async {
            let (task, starts) = (OnDemandTask::default(), Rc::new(Cell::new(0)));
            let counted = starts.clone();
            task.start(move || {
                let starts = counted.clone();
                async move {
                    assert_ne!(starts.replace(starts.get() + 1), 0, "the first one fails");
                    pending::<()>().await;
                }
            });
            sleep(SETTLE_DELAY).await;
            assert_eq!((starts.get(), Rc::strong_count(&starts)), (2, 3));
            task.stop();
            sleep(SETTLE_DELAY).await;
            assert_eq!((starts.get(), Rc::strong_count(&starts)), (2, 1));
        };
        LocalSet::new().run_until(test).await;
    }
}
