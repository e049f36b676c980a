//! Moves, exports and imports. Each lasts as long as its future: once that is dropped, the binder ends the hold.

use std::{slice, time::Duration};

use actors_placement::bindings::{MAIN, VolumeUser, binding, of_volume, record};
use actors_sessions::exec::{HoldLease, QuestionError, STALL_TIMEOUT};
use actors_state::store::View;
use futures_util::{
    StreamExt, TryStreamExt,
    future::try_join,
    stream::{self, BoxStream},
};
use protocol::{
    id::Id,
    image::is_host,
    local_volume::{DOCKER, FEATURE, PROCESS},
    swarm::{
        ArchivePart, BindVolumeRequest, ExportVolumeRequest, ImportVolumeRequest, LocalVolume,
        MoveProgress, VolumeRecord, VolumeTransfer, exec_input::Input, exec_output::Output,
        volume_transfer::Action,
    },
    wire::node_status::State,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    calls::VolumeCalls,
    logic::{
        group::{RebindCause, VolumeGroup},
        image_warnings, refused,
        removal::end_hold,
        requests::{check_name, node_or_main},
    },
};
use crate::control::{
    Error,
    logic::{features::manager_without, node},
};

/// The space that a move leaves free on its target.
const RESERVE_BYTES: u64 = 64 << 20;

/// How many nodes a move without a target asks for their space.
const TARGETS_MAX: usize = 8;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

type Answer = BoxStream<'static, Result<Output, QuestionError>>;

impl VolumeCalls {
    /// Moves a volume and those that are mounted with it (DATA-2).
    pub async fn move_volume(
        mut self,
        request: BindVolumeRequest,
        progress: mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        let (lease, name) = (self.lease(&request.name)?, &request.name);
        let from = node_or_main(&self.store.view(), &request.from_node_id, name);
        let from = from.ok_or_else(|| {
            refused(format!("no task is bound to volume {name}: name its node with --from"))
        })?;
        let group = VolumeGroup::around(&self.store.view(), name, &from)?;
        let say = |message| progress.send(MoveProgress { message, ..Default::default() });
        let work = async {
            group.check_free(&self.store.view())?;
            let mut copies = Vec::new();
            for copy in self.copies(&from, &group.volumes).await? {
                self.check_source(&copy, true)?;
                copies.push((self.measure(Action::Measure, &copy).await?, copy));
                lease.renew();
            }
            let to = self.select_target(&group, &copies, &request.node_id).await?;
            say(format!("stopping the tasks of {}", group.volumes.join(", "))).await.ok();
            self.stop_tasks(&group, &lease).await?;
            // From here on, the hold keeps the bindings as they are.
            group.check_current(&self.store.view())?;
            group.rival(&self.store.view(), &to).map_or(Ok(()), |why| Err(refused(why)))?;
            for (bytes, copy) in copies {
                let copied = self.copy((bytes, copy), &to, &lease, &progress).await;
                copied.or_else(
                    |error| if injected_bug!(FailedCopyBound) { Ok(()) } else { Err(error) },
                )?;
            }
            Ok(to)
        };
        let source = self.store.view().node_name(&from).to_owned();
        let to = self
            .while_leased(&lease, work)
            .await
            .map_err(|error| refused(format!("volume {name} stays on {source}: {error}")))?;
        let message = format!(
            "moved {} to {}; the old data stays on {source} until `swarmctl volume rm {0} --node {source}`",
            group.volumes.join(" "),
            self.store.view().node_name(&to)
        );
        self.finish(group, &lease, Some(to.clone())).await?;
        tracing::info!(volume = name, from, to, "local volume moved");
        progress.send(MoveProgress { message, is_complete: true, ..Default::default() }).await.ok();
        Ok(())
    }

    /// Sends the archive of a volume.
    pub async fn export(
        mut self,
        request: ExportVolumeRequest,
        parts: mpsc::Sender<ArchivePart>,
    ) -> Result<(), Error> {
        let ExportVolumeRequest { node_id, name, executor, stop } = request;
        let lease = self.lease(&name)?;
        let node = node_or_main(&self.store.view(), &node_id, &name);
        let node = node.ok_or_else(|| {
            refused(format!("no task is bound to volume {name}: name its node with --node"))
        })?;
        let mut copies = self.copies(&node, slice::from_ref(&name)).await?;
        copies.retain(|it| executor.is_empty() || it.executor == executor);
        let [copy] = &copies[..] else {
            return Err(refused(format!(
                "select the executor that has volume {name} with --executor"
            )));
        };
        let group = VolumeGroup::single(&self.store.view(), &name, &node);
        self.check_source(copy, stop)?;
        self.while_leased(&lease, async {
            for warning in image_warnings::of_export(&self.store.view(), &name, &node) {
                parts.send(ArchivePart { warning, ..Default::default() }).await.ok();
            }
            if stop {
                self.stop_tasks(&group, &lease).await?;
            } else if copy.is_open {
                let warning = format!("volume {name} is in use, so the archive may be inconsistent: --stop stops its tasks meanwhile");
                parts.send(ArchivePart { warning, ..Default::default() }).await.ok();
            }
            self.send(if stop { Action::Send } else { Action::SendLive }, copy, &parts, |_| lease.renew()).await
        }).await?;
        if stop { self.finish(group, &lease, None).await } else { Ok(()) }
    }

    /// Fills a new or empty volume. Returns what has happened.
    pub async fn import(
        mut self,
        request: ImportVolumeRequest,
        parts: BoxStream<'static, ArchivePart>,
    ) -> Result<String, Error> {
        let ImportVolumeRequest { node_id, name, mut executor, part } = request;
        let lease = self.lease(&name)?;
        let existing = self.find(&node_id, slice::from_ref(&name)).await?.pop();
        if executor.is_empty() {
            executor = executor_of_users(&self.store.view(), &name)
                .or(existing.map(|it| it.executor))
                .unwrap_or_default();
        }
        let volume = LocalVolume {
            name: name.clone(),
            node_id: node_id.clone(),
            executor,
            ..Default::default()
        };
        let (sender, receiver) = mpsc::channel(1);
        let pass = async {
            let mut parts = stream::iter(part).chain(parts);
            while let Some(part) = parts.next().await {
                lease.renew();
                let is_last = part.checksum.is_some();
                if sender.send(part).await.is_err() || is_last {
                    return Ok(());
                }
            }
            Err(refused("the archive is incomplete"))
        };
        self.while_leased(&lease, try_join(self.receive(volume, String::new(), receiver), pass))
            .await?;
        let view = self.store.view();
        let node = view.node_name(&node_id);
        let mut message = format!("imported {name} on {node}");
        if binding(&view, &name, MAIN).is_some_and(|it| it.node_id != node_id) {
            message += &format!(
                "; its tasks use another copy until `swarmctl volume use {name} --node {node}`"
            );
        } else if record(&view, &name).is_released {
            self.write(move |tx| {
                Ok(tx.put_state(&name, &VolumeRecord { is_released: false, ..record(tx, &name) })?)
            })
            .await?;
        }
        Ok(message)
    }

    fn lease(&mut self, volume: &str) -> Result<HoldLease, Error> {
        check_name(volume)?;
        let lease = self.broker.lease(Id::random(&mut self.random).to_string());
        lease.ok_or_else(|| refused("too many volumes are being transferred: try again later"))
    }

    async fn while_leased<T>(
        &self,
        lease: &HoldLease,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let expiry = async {
            while self.broker.has_lease(&lease.id) {
                sleep(PROGRESS_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = expiry => Err(refused(format!("no progress for {STALL_TIMEOUT:?}: check the disks of the nodes"))),
            result = Box::pin(work) => result,
        }
    }

    /// Fails if a copy has no directory of its own, or must rest and has a user that no hold stops.
    fn check_source(&self, copy: &LocalVolume, must_rest: bool) -> Result<(), Error> {
        let name = &copy.name;
        if copy.driver != "local" || !copy.options.is_empty() {
            return Err(refused(format!(
                "volume {name} has a driver or driver options: copy its data by other means"
            )));
        }
        if !must_rest {
            return Ok(());
        }
        let view = self.store.view();
        let tasks = copy.task_ids.iter().filter_map(|id| view.task(&id.as_str().into()));
        let mut others = tasks
            .filter(|it| {
                view.service(&it.service_id).is_some() && VolumeUser::of(&view, it).is_none()
            })
            .map(|it| format!("service {}", it.service_annotations.name));
        match others
            .next()
            .or_else(|| Some(format!("container {}", copy.outside_containers.first()?)))
        {
            Some(user) => Err(refused(format!(
                "{user} uses volume {name} and is not bound to it: stop it first"
            ))),
            None => Ok(()),
        }
    }

    /// Checks the wanted node, or finds the one with the fewest tasks that can take the group.
    async fn select_target(
        &self,
        group: &VolumeGroup,
        copies: &[(u64, LocalVolume)],
        wanted: &str,
    ) -> Result<String, Error> {
        let view = self.store.view();
        let mut nodes = if wanted.is_empty() {
            Vec::from_iter(view.nodes())
        } else {
            vec![node::get(&view, wanted)?]
        };
        nodes.retain(|it| it.id.as_str() != group.node);
        let obstacle =
            |node| group.obstacle(&view, node).or_else(|| group.rival(&view, node.id.as_str()));
        nodes.sort_by_cached_key(|it| (obstacle(it).is_some(), view.tasks_on_node(&it.id).count()));
        let mut reasons = Vec::new();
        for node in nodes.into_iter().take(TARGETS_MAX) {
            let id = node.id.as_str();
            reasons.push(match obstacle(node) {
                Some(why) => format!("node {}: {why}", view.node_name(id)),
                None => match self.check_space(group, copies, id).await {
                    Ok(()) => return Ok(id.to_owned()),
                    Err(error) => error.to_string(),
                },
            });
        }
        Err(refused(if reasons.is_empty() {
            "the target must be another node".to_owned()
        } else {
            reasons.join("; ")
        }))
    }

    async fn check_space(
        &self,
        group: &VolumeGroup,
        copies: &[(u64, LocalVolume)],
        node: &str,
    ) -> Result<(), Error> {
        self.find(node, &group.volumes).await?;
        let needed =
            copies.iter().fold(RESERVE_BYTES, |sum, (bytes, _)| sum.saturating_add(*bytes));
        for (_, copy) in copies {
            let free = self
                .measure(
                    Action::MeasureSpace,
                    &LocalVolume { node_id: node.to_owned(), ..copy.clone() },
                )
                .await?;
            if free < needed {
                return Err(refused(format!(
                    "node {}: {} MiB are free, and {} MiB are needed",
                    self.store.view().node_name(node),
                    free >> 20,
                    needed.div_ceil(1 << 20)
                )));
            }
        }
        Ok(())
    }

    async fn stop_tasks(&self, group: &VolumeGroup, lease: &HoldLease) -> Result<(), Error> {
        let (held, id, now, mut random) =
            (group.clone(), lease.id.clone(), self.now, self.random.clone());
        self.write(move |tx| {
            if let Some(node) = manager_without(tx, FEATURE) {
                return Err(refused(format!(
                    "manager {} would start the tasks too early: upgrade or demote it first",
                    node.id
                )));
            }
            held.hold(tx, &id)?;
            held.replace_tasks(tx, now, &mut random)
        })
        .await?;
        let began = Instant::now();
        loop {
            let view = self.store.view();
            let tasks = group.live_tasks(&view);
            if tasks.is_empty() {
                return Ok(());
            }
            if view
                .node(&group.node.as_str().into())
                .is_none_or(|it| it.status.state() == State::Down)
            {
                return Err(refused("its node is down"));
            }
            let mut periods = tasks
                .iter()
                .filter_map(|it| Duration::try_from(it.spec.container()?.stop_grace_period?).ok());
            if periods.any(|period| began.elapsed() < period) {
                lease.renew();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends the hold and rebinds in one transaction. If the hold has ended before, tasks may have written since.
    async fn finish(
        &self,
        group: VolumeGroup,
        lease: &HoldLease,
        target: Option<String>,
    ) -> Result<(), Error> {
        let id = lease.id.clone();
        self.write(move |tx| {
            for volume in &group.volumes {
                if !end_hold(tx, volume, &id)? {
                    return Err(refused(format!("the tasks of volume {volume} have started again before the copy was complete: try again")));
                }
            }
            target.map_or(Ok(()), |node| group.rebind(tx, &node, RebindCause::Move))
        }).await
    }

    async fn copy(
        &self,
        (disk_bytes, copy): (u64, LocalVolume),
        to: &str,
        lease: &HoldLease,
        progress: &mpsc::Sender<MoveProgress>,
    ) -> Result<(), Error> {
        let (name, target) = (&copy.name, self.store.view().node_name(to).to_owned());
        let mut state = MoveProgress {
            message: format!("copying {name} to {target}"),
            disk_bytes,
            ..Default::default()
        };
        let mut due = Instant::now();
        let count = |bytes| {
            state.sent_bytes += bytes;
            if Instant::now() >= due {
                due = Instant::now() + PROGRESS_INTERVAL;
                lease.renew();
                progress.try_send(state.clone()).ok();
            }
        };
        let (aside, (sender, receiver)) =
            (format!("{name:.200}.before-{:.8}", lease.id), mpsc::channel(4));
        let received = self.receive(
            LocalVolume { node_id: to.to_owned(), ..copy.clone() },
            aside.clone(),
            receiver,
        );
        if try_join(received, self.send(Action::Send, &copy, &sender, count)).await?.0 {
            let message = format!("the older copy of {name} on {target} is now the volume {aside}");
            progress.send(MoveProgress { message, ..Default::default() }).await.ok();
        }
        Ok(())
    }

    async fn ask(
        &self,
        action: Action,
        volume: LocalVolume,
        aside_name: String,
        parts: BoxStream<'static, ArchivePart>,
    ) -> Result<Answer, Error> {
        let (node, inputs) =
            (volume.node_id.as_str().into(), parts.map(|it| Input::Archive(it).into()).boxed());
        let question = Input::Transfer(VolumeTransfer {
            action: action.into(),
            volume: Some(volume),
            aside_name,
        });
        self.broker
            .open_question(&self.store.view(), &node, question, inputs)
            .await
            .map_err(refused)
    }

    async fn measure(&self, action: Action, volume: &LocalVolume) -> Result<u64, Error> {
        let answer =
            self.ask(action, volume.clone(), String::new(), stream::empty().boxed()).await?;
        answer
            .try_fold(0, async |last, part| {
                Ok(if let Output::ByteCount(bytes) = part { bytes } else { last })
            })
            .await
            .map_err(refused)
    }

    /// Has a node send an archive. `count` gets the size of each part.
    async fn send(
        &self,
        action: Action,
        volume: &LocalVolume,
        parts: &mpsc::Sender<ArchivePart>,
        mut count: impl FnMut(u64),
    ) -> Result<(), Error> {
        let mut answer =
            self.ask(action, volume.clone(), String::new(), stream::empty().boxed()).await?;
        while let Some(output) = answer.try_next().await.map_err(refused)? {
            if let Output::Archive(part) = output {
                count(part.data.len() as u64);
                // The receiver reports why it has ended.
                parts.send(part).await.ok();
            }
        }
        Ok(())
    }

    /// Has a node receive an archive. Returns whether it has set older content aside.
    async fn receive(
        &self,
        volume: LocalVolume,
        aside_name: String,
        mut parts: mpsc::Receiver<ArchivePart>,
    ) -> Result<bool, Error> {
        let parts = stream::poll_fn(move |context| parts.poll_recv(context)).boxed();
        let answer = self.ask(Action::Receive, volume, aside_name, parts).await?;
        answer
            .try_fold(false, async |has, part| Ok(has || matches!(part, Output::Volume(_))))
            .await
            .map_err(refused)
    }
}

fn executor_of_users(view: &View, volume: &str) -> Option<String> {
    let named = of_volume(view, volume).filter_map(|(user, _)| VolumeUser::named(view, user));
    let user = named
        .chain(view.services().filter_map(|it| VolumeUser::in_slot(view, it, 1)))
        .find(|it| it.mounts(volume))?;
    Some(if is_host(&user.service.spec.container()?.image) { PROCESS } else { DOCKER }.to_owned())
}
