//! Canaries and autoscaling by the requests that a proxy counts.

use std::{collections::BTreeSet, thread, time::Duration};

use super::{GET, RoutedCluster, header_of, read_head};
use crate::{
    checks::{require, swarmctl_with_script},
    daemon::eventually,
    volume_data::assert_has,
    volumes::await_output,
};

/// Answers a GET with the status in the variable `STATUS` and its process ID, and never answers a POST.
const SERVER: &str = "
import http.server as h, os
class Handler(h.BaseHTTPRequestHandler):
    def do_GET(self): self.send_error(int(os.environ['STATUS']), f'process {os.getpid()}')
    def do_POST(self): self.rfile.read()
h.ThreadingHTTPServer(('127.0.0.1', int(os.environ['SWARM_PORT_80'])), Handler).serve_forever()";

/// Starts a cluster with the service `web`, which runs [`SERVER`] and answers with 200.
fn start(flags: &str) -> RoutedCluster {
    let cluster = RoutedCluster::start();
    let line = format!(
        "service create --name web --http host=a,tls=off --env STATUS=200 {flags} host python3 -c"
    );
    swarmctl_with_script(&cluster.manager, &line, SERVER);
    cluster
}

/// Updates `web` and waits for the result. Meanwhile it sends the requests by which canaries are
/// judged.
fn update_under_load(cluster: &RoutedCluster, flags: &str) -> Result<String, String> {
    let line = format!("service update web --wait {flags}");
    thread::scope(|scope| {
        let update = scope.spawn(|| cluster.manager.try_swarmctl(&line));
        while !update.is_finished() {
            read_head(&mut cluster.request(GET));
            thread::sleep(Duration::from_millis(20));
        }
        update.join().expect("swarmctl starts")
    })
}

/// Waits until one task is left, and checks the HTTP status of its answers. Each version of `web`
/// answers with another status, so the status tells which version has remained.
#[track_caller]
fn assert_remaining_task_answers(cluster: &RoutedCluster, status: &str) {
    eventually("one task", || {
        let tasks = cluster.worker.tasks();
        require(tasks.len() == 1, format!("{tasks:?}"))
    });
    assert_has(&read_head(&mut cluster.request(GET)), status);
}

#[test]
fn healthy_canary_with_errors_is_rolled_back_and_a_good_one_is_promoted() {
    let cluster = start("--canary 1");
    cluster.await_head(GET, "200");

    // This canary keeps running and so counts as healthy. Only the proxy sees its errors.
    update_under_load(&cluster, "--env STATUS=500").expect_err("it is rolled back");
    await_output(&cluster.manager, "service explain web", "canary-failed");
    assert_remaining_task_answers(&cluster, "200");

    update_under_load(&cluster, "--env STATUS=404").expect_err("it is rolled back");
    assert_remaining_task_answers(&cluster, "200");

    // 201 is a success too, and tells the new version from the old one.
    update_under_load(&cluster, "--env STATUS=201 --canary-promote 3s").expect("it is promoted");
    await_output(&cluster.manager, "service explain web", "healthy for 3s; 0 errors in");
    assert_remaining_task_answers(&cluster, "201");
}

#[test]
fn request_wakes_a_service_and_open_ones_make_it_grow() {
    let cluster = start("--replicas 0 --autoscale 0-2 --autoscale-requests 1");
    assert_has(&read_head(&mut cluster.request(GET)), "200");

    // The server never answers a POST, so these requests stay open and count as load.
    let _open = Vec::from_iter((0..8).map(|_| cluster.request("POST / HTTP/1.1|Host: a||")));
    await_output(&cluster.manager, "service explain web", "autoscaled: from 1 to 2");
}

/// Returns the different status lines of twenty answers to a request with these further headers.
fn answers(cluster: &RoutedCluster, headers: &str) -> BTreeSet<String> {
    let request = format!("GET / HTTP/1.1|Host: a|{headers}|");
    let heads = (0..20).map(|_| read_head(&mut cluster.request(&request)));
    heads.filter_map(|head| Some(head.split_once('|')?.0.to_owned())).collect()
}

/// Returns the `Cookie` header of a new visitor whose first answer has this status.
pub(super) fn new_visitor(cluster: &RoutedCluster, status: &str) -> String {
    eventually("a cookie", || {
        let head = read_head(&mut cluster.request(GET));
        match header_of(&head, "Set-Cookie").and_then(|cookie| cookie.split_once(';')) {
            Some((cookie, _attributes)) if head.contains(status) => {
                Ok(format!("Cookie: {cookie}|"))
            }
            Some(_) | None => Err(head),
        }
    })
}

#[track_caller]
fn assert_all_have(answers: &BTreeSet<String>, status: &str) {
    assert!(answers.iter().all(|line| line.contains(status)), "{answers:?}");
}

#[test]
fn visitor_stays_with_a_version_and_with_affinity_with_a_task() {
    let cluster = start("--replicas 2 --canary 1 --canary-promote manual");
    cluster.await_head(GET, " 200 ");
    assert_eq!(header_of(&read_head(&mut cluster.request(GET)), "Set-Cookie"), None);

    cluster.manager.swarmctl("service update web --env STATUS=201 --wait");
    let with_canary = new_visitor(&cluster, " 201 ");
    let with_old_tasks = new_visitor(&cluster, " 200 ");
    assert_all_have(&answers(&cluster, &with_canary), " 201 ");
    assert_all_have(&answers(&cluster, &with_old_tasks), " 200 ");
    // A page from before the update has no cookie yet.
    assert_all_have(&answers(&cluster, "Referer: http://a/|"), " 200 ");

    cluster.manager.swarmctl("service rollback web --wait");
    cluster.manager.swarmctl("service update web --http-add host=a,tls=off,affinity --wait");
    eventually("both tasks without a cookie", || require(answers(&cluster, "").len() == 2, "one"));
    assert_all_have(&answers(&cluster, &with_canary), " 200 ");
    assert_eq!(answers(&cluster, &new_visitor(&cluster, " 200 ")).len(), 1);
}
