//! The keeper in a supervision tree. Each test plays the proxy, on its Unix socket.
//!
//! The keeper is the actor that keeps the HTTP proxy running. In each round, it calls the proxy
//! once. It also subscribes to demand: the proxy's notices of requests for a service without tasks.

use std::{fs, net::Ipv4Addr, path::PathBuf, time::Duration};

use actors_agent::agent::traits::ProxyChannels;
use actors_runtime::supervision::{ActorRegistry, RestartBudget, Tree};
use node_os::companion::{OWN_PROGRAM, program_identity};
use prost::Message;
use protocol::swarm::{HttpTable, ProxyCommand, ProxyReply, ProxyStatus};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    task::LocalSet,
    time::timeout,
};

use super::table_with_a_service;
use crate::{Config, HttpProxyConfig, Ingress};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

struct FakeProxy {
    listener: UnixListener,
    folder: PathBuf,
    channels: ProxyChannels,
}

/// A call of the keeper that has no reply yet.
struct KeeperCall {
    command: ProxyCommand,
    stream: UnixStream,
}

impl KeeperCall {
    /// Replies as a proxy of the keeper's own program, which the keeper does not replace.
    async fn reply(&mut self, status: ProxyStatus) {
        let reply = ProxyReply {
            program: program_identity(OWN_PROGRAM),
            status: Some(status),
            ..Default::default()
        };

        // Each message begins with one byte, to which the kernel attaches any passed sockets.
        let carrier_of_sockets = 0;
        self.stream.write_u8(carrier_of_sockets).await.unwrap();
        self.stream.write_all(&reply.encode_length_delimited_to_vec()).await.unwrap();
        self.stream.shutdown().await.unwrap();
    }
}

impl FakeProxy {
    /// Accepts the next call of the keeper, and reads its command.
    async fn next_call(&self) -> KeeperCall {
        let (mut stream, _) = self.listener.accept().await.unwrap();
        // The first byte exists only so that the kernel can attach sockets to it.
        let _carrier_of_sockets = stream.read_u8().await.unwrap();

        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        KeeperCall { command: ProxyCommand::decode_length_delimited(&*bytes).unwrap(), stream }
    }

    /// Answers the first round, which must bring the table, and returns the subscription to demand.
    async fn answer_first_round(&self) -> UnixStream {
        let mut first = self.next_call().await;
        first.reply(ProxyStatus::default()).await;
        assert_eq!(first.command.table, Some(table_with_a_service()));

        let subscription = self.next_call().await;
        assert!(subscription.command.awaits_demand);
        subscription.stream
    }
}

/// Runs a test against a keeper that knows a table with routes. The keeper must not fail.
async fn run(test: impl AsyncFnOnce(&FakeProxy)) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().to_owned();
    // A new proxy gets its socket at `proxy.new`. With this path taken, the keeper cannot start the
    // test program as a proxy.
    fs::create_dir(folder.join("proxy.new")).unwrap();

    let channels = ProxyChannels::default();
    channels.table.send_replace(Some(table_with_a_service()));
    let http = HttpProxyConfig {
        folder: folder.clone(),
        access_log: folder.join("log"),
        channels: channels.clone(),
    };

    let with_keeper = async {
        // The budget allows no restart, which would hide a failure of the keeper.
        let budget = RestartBudget { restarts: 0, window: TEST_TIMEOUT };
        let tree = Tree::root("test", budget, ActorRegistry::default(), drop);
        let config = Config { ip: Ipv4Addr::LOCALHOST.into(), relay_port: 0, open_files_max: 1024 };
        Ingress::start(&tree, config).keep_http_proxy(&tree, http);

        // The start of the keeper makes a blocking call to any running proxy, which this thread
        // could not answer. So the socket is bound only now, still before the first round.
        let listener = UnixListener::bind(folder.join("proxy.sock")).unwrap();
        let proxy = FakeProxy { listener, folder, channels };
        timeout(TEST_TIMEOUT, test(&proxy)).await.expect("the test ends");
        tree.stop().await;
    };
    LocalSet::new().run_until(with_keeper).await;
}

#[tokio::test]
async fn poll_does_not_repeat_an_unchanged_table() {
    run(async |proxy| {
        let _subscription = proxy.answer_first_round().await;

        let mut poll = proxy.next_call().await;
        poll.reply(ProxyStatus::default()).await;

        assert_eq!(poll.command.table, None);
    })
    .await;
}

#[tokio::test]
async fn demand_for_a_sleeping_service_reaches_the_agent() {
    run(async |proxy| {
        let mut subscription = proxy.answer_first_round().await;
        let demanding = ProxyStatus { demanded: vec!["web".into()], ..Default::default() };

        // Any byte announces demand, and makes the keeper ask for the status.
        subscription.write_u8(0).await.unwrap();
        proxy.next_call().await.reply(demanding.clone()).await;

        // The agent reads this channel.
        proxy.channels.status.subscribe().wait_for(|status| *status == demanding).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn closed_subscription_to_demand_is_renewed() {
    run(async |proxy| {
        let subscription = proxy.answer_first_round().await;
        drop(subscription);

        let mut call = proxy.next_call().await;
        // The test passes when a call subscribes again, and times out otherwise.
        while !call.command.awaits_demand {
            call.reply(ProxyStatus::default()).await;
            call = proxy.next_call().await;
        }
    })
    .await;
}

#[tokio::test]
async fn proxy_is_stopped_if_the_last_route_goes_during_a_round() {
    run(async |proxy| {
        let mut statuses = proxy.channels.status.subscribe();
        let mut open_call = proxy.next_call().await;

        // The round lasts until its call is answered. Meanwhile, the leader sends a table without
        // routes.
        proxy.channels.table.send_replace(Some(HttpTable::default()));
        open_call.reply(ProxyStatus::default()).await;

        // The keeper stops a proxy by deleting the proxy's socket.
        while fs::exists(proxy.folder.join("proxy.sock")).unwrap() {
            statuses.changed().await.unwrap();
        }
    })
    .await;
}
