//! Tests of the notation of routes, the target ports of old tasks, the HTTP settings of the
//! cluster, and the figures of traffic.

use proptest::prelude::*;

use super::{read_routes, settings};
use crate::swarm::{HttpRoute, HttpTask, HttpTraffic};

#[test]
fn routes_have_one_canonical_form() {
    for (text, expected) in [
        ("Shop.Example.com.", "shop.example.com:80"),
        ("*.a.test/api/:3000", "*.a.test/api:3000"),
        ("target=9,host=a,tls=auto,path=/", "a:9"),
        (
            "host=a,path=/b,strip,protocol=h2c,timeout=0,tls=secret:k",
            "host=a,path=/b,target=80,tls=secret:k,protocol=h2c,strip=true,timeout=0ms",
        ),
    ] {
        assert_eq!(text.parse::<HttpRoute>().unwrap().to_string(), expected);
    }
}

#[test]
fn errors_name_the_wrong_part() {
    for (texts, part) in [
        ("https://a.test a.*.test 10.0.0.1 bücher.test target=80 -a *", "host name"),
        ("a/../b a//b a/* host=a,path=b", "path"),
        ("a:0 a:65536 a:80/b", "target port"),
        ("host=a,port=1", "unknown key"),
        ("host=a,host=b", "twice"),
        ("host=a,timeout=-1s host=a,timeout=1us", "timeout"),
    ] {
        for text in texts.split(' ') {
            assert!(read_routes(text).unwrap_err().contains(part), "{text}");
        }
    }
}

#[test]
fn old_task_serves_a_changed_target_but_no_added_one() {
    // The task serves the ports 1 and 2. When it was created, the route of the host `a` led to port 2.
    let task = HttpTask {
        targets: vec![1, 2],
        earlier_targets: [("a".into(), 2)].into(),
        ..Default::default()
    };
    let port_for = |route: &str| task.port(&route.parse().unwrap());

    assert_eq!(port_for("a:3"), Some(2), "the target of this route has changed");
    assert_eq!(port_for("b:1"), Some(1), "the task has this target");
    assert_eq!(port_for("b:3"), None, "this target was added later");
}

/// The nodes that the constraint selects get private keys. Operators set node labels, but a node
/// chooses its own host name and engine labels.
#[test]
fn node_cannot_select_itself() {
    assert!(settings::constraint("node.labels.edge==true").is_some());
    assert!(settings::constraint("node.hostname==a").is_none());
    assert!(settings::constraint("engine.labels.a==b").is_none());
}

#[test]
fn figures_cover_the_time_since_a_reading() {
    let mut traffic =
        HttpTraffic { buckets: vec![198, 0, 2], errors: 7, rate: 2.0, ..Default::default() };
    let earlier = HttpTraffic { buckets: vec![100], errors: 2, ..Default::default() };

    traffic.subtract(&earlier);

    // 100 requests with 5 errors remain: 98 in the first bucket (up to 1 ms), and 2 in the third (up to
    // 5 ms). The figures are the rate, the share of errors, the median and the 99th percentile.
    assert_eq!(traffic.figures(), ["2.0/s", "5.0%", "<1ms", "<5ms"]);
}

/// Generates texts from pieces of the notation, so that many of them are valid or nearly so.
const ROUTE_LIKE: &str =
    r"(host=)?[aB*.é]{1,4}(,path=|,tls=secret:|,timeout=|,strip|[/:;,.a1s]){0,6}";

proptest! {
    #[test]
    fn no_text_makes_the_parsers_of_settings_panic(text in ROUTE_LIKE) {
        settings::ports(&text);
        settings::subnets(&text);
    }

    #[test]
    fn accepted_route_is_unchanged_by_printing_and_parsing(text in ROUTE_LIKE) {
        for route in read_routes(&text).unwrap_or_default() {
            prop_assert_eq!(route.to_string().parse(), Ok(route));
        }
    }
}

const WITH_OPTIONS: &str = "host=a.test,target=80,tls=local,affinity=true,compress=true,\
                            allow=10.0.0.0/8 192.0.2.7/32,auth=secret:staff";

#[test]
fn options_are_read_and_written() {
    let text =
        "host=a.test,affinity,compress,tls=local,auth=secret:staff,allow=10.0.0.0/8 192.0.2.7";

    assert_eq!(read_routes(text).unwrap()[0].to_string(), WITH_OPTIONS);
}

#[test]
fn invalid_options_are_refused() {
    for option in [
        "allow=",
        "allow=office",
        "auth=ann:pw",
        "redirect=https://b.test",
        "redirect=a.test",
        "redirect=false",
    ] {
        assert!(read_routes(&format!("host=a.test,{option}")).is_err(), "{option}");
    }
}

#[test]
fn old_task_keeps_plain_http_when_its_route_moves_to_https() {
    let route = "host=a,target=443,protocol=https".parse().unwrap();
    let old = HttpTask {
        targets: vec![80],
        earlier_targets: [("a".into(), 80)].into(),
        ..Default::default()
    };
    let new = HttpTask { targets: vec![443], ..Default::default() };

    assert!(!old.speaks_tls(&route));
    assert!(new.speaks_tls(&route));
}
