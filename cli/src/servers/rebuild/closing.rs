//! How the operator reaches a rebuilt cluster, and what is left to do there.

use protocol::{finding::FindingCode, remedy};
use swarm_client::{Client, Error, ssh::SshDestination};

use crate::{
    contexts,
    servers::{formation, saved_context::SavedContext, server::Server},
    text::{self, Page},
};

/// The context that the user wants for a cluster that is no rehearsal.
#[derive(Clone, Copy)]
pub(super) struct ContextChoice<'c> {
    pub(super) name: Option<&'c str>,
    pub(super) servers: &'c [SshDestination],
    pub(super) becomes_default: bool,
}

pub(super) struct Closing {
    cluster_id: String,
    /// `None` for a rehearsal.
    context: Option<SavedContext>,
    becomes_default: bool,
    /// The value of `--context` that leads to the founder alone.
    pub(super) founder_url: String,
    has_locked_managers: bool,
}

impl Closing {
    /// Also tells the user at once if managers lock themselves, because the founder needs its key after any restart.
    pub(super) async fn read(
        client: &mut Client,
        choice: Option<ContextChoice<'_>>,
        founder: &Server,
    ) -> Result<Self, Error> {
        let cluster = formation::read_cluster(client).await?;
        let encryption = cluster.spec.and_then(|spec| spec.encryption_config).unwrap_or_default();

        let mut context = None;
        if let Some(ContextChoice { name, servers, .. }) = choice {
            let mut found = SavedContext::find(name, Some(&cluster.id), servers)?;
            // An old manager that returns has the same ID of the cluster.
            found.servers = servers.to_vec();
            context = Some(found);
        }

        let login = founder.destination.to_string();
        let closing = Self {
            cluster_id: cluster.id,
            context,
            becomes_default: choice.is_some_and(|choice| choice.becomes_default),
            founder_url: format!("ssh://{}", login.trim_start_matches("ssh://")),
            has_locked_managers: encryption.auto_lock_managers,
        };

        if closing.has_locked_managers {
            text::findings::print(&[FindingCode::ClusterSetting.general(format!(
                "after a restart, a manager needs the unlock key of the backup, which {} prints",
                remedy::print_unlock_key_in(&closing.founder_url)
            ))]);
        }
        Ok(closing)
    }

    pub(super) fn save_context(&self) -> Result<(), Error> {
        let Some(context) = &self.context else { return Ok(()) };

        context.save(self.cluster_id.clone())?;
        if self.becomes_default {
            contexts::set_default(Some(&context.name))?;
        }
        Ok(())
    }

    pub(super) fn remaining_steps(&self) -> Page {
        let Some(SavedContext { name, .. }) = &self.context else {
            return Page::of_lines([
                format!("The rehearsal is built. Look at it with --context {}.", self.founder_url),
                "Its servers have your secrets and your data, so delete them afterwards."
                    .to_owned(),
            ]);
        };

        let mut page = Page::of_lines([
            format!("The cluster is rebuilt, and the context {name} leads to it. What remains:"),
            "- Point your DNS records or your load balancer at the new servers, and the list \
             `managers` in the contexts of operators' keys."
                .to_owned(),
            format!(
                "- The cluster makes no backups until you have checked its data, and run {}.",
                remedy::take_over_backups_in(name)
            ),
            format!(
                "- Keys and join tokens that you have withdrawn since the backup work again: see {}.",
                remedy::list_operators_in(name)
            ),
        ]);
        if self.has_locked_managers {
            page.line(format!(
                "- Store the unlock key outside the cluster: {}.",
                remedy::print_unlock_key_in(name)
            ));
        }
        page
    }
}
