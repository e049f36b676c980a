//! Committed writes of three managers, and of three members of etcd. Each round has new clusters, and its clients
//! call their leaders.

use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::join_all;

use crate::{
    common::{binary, now, service},
    etcd::Etcd,
    group::Group,
    table::{ROUNDS, Target::AtLeast, print_ratio},
};

const DURATION: Duration = Duration::from_secs(3);
/// The size of what a manager writes for a service.
const VALUE_BYTES: usize = 160;

pub(crate) async fn measure() -> Result<()> {
    for (clients, what, target) in [(1, "1 client", 1.0), (64, "64 clients", 1.5)] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([of_managers(clients).await, of_etcd(clients).await?]);
        }
        print_ratio(
            &format!("writes of three managers per second, {what}"),
            "etcd",
            &rounds,
            AtLeast(target),
        );
    }
    Ok(())
}

async fn of_managers(clients: usize) -> f64 {
    let group = Group::start().await;
    let leader = &group.0[group.whole().await];
    let clients = join_all((0..clients).map(|_| leader.client())).await;
    rate(clients, async |client, name| {
        client.create_service(service(name)).await.expect("the leader takes writes");
    })
    .await
}

async fn of_etcd(clients: usize) -> Result<f64> {
    let folder = tempfile::tempdir_in(binary().parent().expect("it lies in a folder"))?;
    let etcd = Etcd::start(folder.path()).context("install Debian's etcd-server")?;
    let leader = etcd.leader().await;
    let clients = join_all((0..clients).map(|_| etcd.client(leader))).await;
    let rate = rate(clients, async |client, name| {
        client.put(name.into(), vec![b'x'; VALUE_BYTES]).await.expect("etcd takes writes");
    });
    Ok(rate.await)
}

/// Lets each client write new names one after the other, and returns the writes per second.
async fn rate<C>(clients: Vec<C>, write: impl AsyncFn(&mut C, String)) -> f64 {
    let began = now();
    let run = async |(number, mut client): (usize, C)| {
        let mut count = 0;
        while began.elapsed() < DURATION {
            write(&mut client, format!("c{number}-{count}")).await;
            count += 1;
        }
        count
    };
    let written: u32 = join_all(clients.into_iter().enumerate().map(run)).await.iter().sum();
    f64::from(written) / began.elapsed().as_secs_f64()
}
