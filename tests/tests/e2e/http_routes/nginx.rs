//! nginx as a cache in front of the proxy, and as a task that speaks only TLS. Both run as services of the cluster.

use std::fs;

use super::{END_OF_HEAD, GET, RoutedCluster, connect, read_until, send, workloads::new_visitor};
use crate::{daemon::eventually, ingress::free_port, volume_data::assert_has};

/// A site whose pages any cache may keep, in each way that nginx understands.
const CACHEABLE_SITE: &str = "server {
    listen 127.0.0.1:TASK_PORT;
    add_header Cache-Control 'public, max-age=600, s-maxage=600';
    add_header X-Accel-Expires 600;
    return STATUS;
}";

/// Returns the command of a task that runs nginx with this `http` block, in which `TASK_PORT` stands for its port 80, and
/// `STATUS` for the variable of that name.
fn nginx_command(cluster: &RoutedCluster, name: &str, http: &str) -> String {
    let folder = cluster.manager.state().with_file_name(name);
    let temporary_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path .;"))
        .concat();
    let config = format!(
        "daemon off; master_process off; user root; pid pid; events {{}}
         http {{ access_log off; {temporary_paths} {http} }}"
    );
    let script = r#"cd "${0%/*}"
        sed "s/TASK_PORT/$SWARM_PORT_80/; s/STATUS/$STATUS/" template >$$.conf
        exec /usr/sbin/nginx -e stderr -p "$PWD" -c $$.conf"#;

    fs::create_dir(&folder).expect("a folder");
    fs::write(folder.join("template"), config).expect("a file");
    fs::write(folder.join("start"), script).expect("a file");
    format!("host sh {}/start", folder.display())
}

struct Cache {
    port: u16,
}

impl Cache {
    /// Starts a cache that passes `X-Forwarded-For` on, so that a test can be any client.
    fn start(cluster: &RoutedCluster) -> Self {
        let port = free_port();
        let http = format!(
            "proxy_cache_path pages keys_zone=pages:1m;
             server {{ listen 127.0.0.1:{port}; location / {{
                 proxy_pass http://127.0.0.1:{};
                 proxy_set_header Host a;
                 proxy_cache pages;
                 proxy_cache_valid any 10m;
                 add_header Cache $upstream_cache_status always;
             }} }}",
            cluster.http_port
        );

        let command = nginx_command(cluster, "cache", &http);
        cluster.manager.swarmctl(&format!("service create --name cache {command}"));
        Self { port }
    }

    /// Returns the head of a response.
    fn get(&self, path: &str, headers: &str) -> String {
        let mut client = eventually("the cache", || {
            connect("127.0.0.1", self.port).map_err(|error| error.to_string())
        });

        send(&mut client, &format!("GET {path} HTTP/1.1|Host: a|{headers}|"));
        read_until(&mut client, END_OF_HEAD).expect("a response")
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs nginx: --features tests/engine")]
fn cache_keeps_only_what_every_client_would_get() {
    let cluster = RoutedCluster::start();
    cluster.manager.swarmctl("cluster update default --http-trusted-proxies 127.0.0.1");
    cluster.manager.swarmctl(&format!(
        "service create --name web --env STATUS=200 --canary 1 --canary-promote manual \
         --http host=a,tls=off --http host=a,tls=off,path=/office,allow=192.0.2.7 {}",
        nginx_command(&cluster, "site", CACHEABLE_SITE)
    ));
    cluster.await_head(GET, " 200 ");
    let cache = Cache::start(&cluster);

    cache.get("/public", "");
    assert_has(&cache.get("/public", ""), "Cache: HIT");

    neither_a_restricted_page_nor_its_refusal_is_shared(&cache);
    page_of_a_canary_is_not_shared(&cluster, &cache);
}

fn neither_a_restricted_page_nor_its_refusal_is_shared(cache: &Cache) {
    for path in ["/office", "/OFFICE"] {
        for _visit in 0..2 {
            assert_has(&cache.get(path, "X-Forwarded-For: 192.0.2.7|"), " 200 ");
            assert_has(&cache.get(path, "X-Forwarded-For: 192.0.2.8|"), " 403 ");
        }
    }
}

fn page_of_a_canary_is_not_shared(cluster: &RoutedCluster, cache: &Cache) {
    cluster.manager.swarmctl("service update web --env STATUS=201 --wait");
    let with_canary = new_visitor(cluster, " 201 ");
    let with_old_task = new_visitor(cluster, " 200 ");

    assert_has(&cache.get("/page", &with_canary), " 201 ");
    assert_has(&cache.get("/page", &with_old_task), " 200 ");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs nginx: --features tests/engine")]
fn route_reaches_a_task_that_speaks_only_tls() {
    let cluster = RoutedCluster::start();
    let signed = rcgen::generate_simple_self_signed(["other".into()]).expect("a certificate");
    let pem = signed.cert.pem() + &signed.signing_key.serialize_pem();
    fs::write(cluster.manager.state().with_file_name("site.pem"), pem).expect("a file");
    let site = "server {
        listen 127.0.0.1:TASK_PORT ssl http2;
        ssl_certificate ../site.pem;
        ssl_certificate_key ../site.pem;
        add_header Seen '$ssl_server_name $server_protocol';
        return 200;
    }";

    cluster.manager.swarmctl(&format!(
        "service create --name web --http host=a,tls=off,protocol=https \
         --http host=b,tls=off,protocol=h2 {}",
        nginx_command(&cluster, "site", site)
    ));

    cluster.await_head(GET, "Seen: a HTTP/1.1");
    cluster.await_head("GET / HTTP/1.1|Host: b||", "Seen: b HTTP/2.0");
}
