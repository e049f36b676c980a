//! `--http`. It is not generated like the flags of swarmd's other settings, because it edits a list.

use protocol::{settings::DEFAULT, swarm::HttpRoute, wire::ServiceSpec};
use swarm_client::Error;

use super::{
    edit::{Edit, ListKeys, each},
    flag::{Flag, Setter, declared_setting},
};
use crate::value::{self, Invalid};

/// The name of the setting, and of its flag.
const SETTING: &str = "http";

pub(super) const FLAGS: &[Flag] = &[Flag::new(
    SETTING,
    "Routes that every node serves over HTTPS (HOST[/PATH][:TARGET], or \
     host=,path=,target=,tls=,protocol=,strip=,prefix_redirects=,timeout=,\
     affinity=,compress=,redirect=,allow=,auth=)",
    Setter::List(value::records, edit_routes),
)];

fn parse_route(text: &str) -> Result<HttpRoute, Invalid> {
    text.parse().map_err(|why| Invalid::new(format!("--http {text} {why}")))
}

/// Applies `--http`, `--http-add` or `--http-rm`.
fn edit_routes(spec: &mut ServiceSpec, edit: &Edit) -> ListKeys {
    // `--http` has already cleared the list, so `--http default` only has to add nothing.
    let is_default = matches!(edit, Edit::Add(texts) if texts == &[DEFAULT]);
    let edit = if is_default { &Edit::Keep } else { edit };

    let mut routes = spec.http.clone();
    let keys = edit.apply(&mut routes, each(parse_route), HttpRoute::name)?;

    // The routes are set as text, so that the label `swarm.http` changes too if the service has that label.
    // `default` removes the setting.
    let text = routes.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
    let text = if text.is_empty() { DEFAULT } else { &text };
    declared_setting(SETTING).set_with_label(spec, text).map_err(Error::usage)?;
    Ok(keys)
}
