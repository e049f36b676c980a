//! Serves exec sessions. Those that have begun outlive a session that the agent reopens by itself, because a changed
//! description or certificate is no reason to kill a command or the transfer of a volume.

use actix::Context;
use tokio::sync::oneshot;

use super::Session;
use crate::agent::{abort_on_drop::AbortOnDrop, exec::follow_execs};

impl Session {
    /// Accepts the offers of the manager until the current session ends.
    pub(super) fn serve_execs(&mut self, ctx: &mut Context<Self>) {
        let (accepting, session_end) = oneshot::channel();
        self.active().accepting_execs = Some(accepting);

        let manager = self.active().manager.clone();
        let tasks = self.shared.controllers.clone();
        let node = self.shared.dependencies.facilities.clone();
        let usage = self.shared.usage.clone();
        let followed = follow_execs(manager, tasks, node, usage, session_end);

        let session_number = self.session_number;
        let work = AbortOnDrop::spawn(ctx, followed, move |session: &mut Self, (), _| {
            session.execs.remove(&session_number);
        });
        self.execs.insert(session_number, work);
    }
}
