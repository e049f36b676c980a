//! The flags of `cluster update` for HTTP routes.

use std::io;

use clap::Args;
use protocol::{
    pem_file,
    settings::{CLUSTER, DEFAULT},
    wire::ClusterSpec,
};
use swarm_client::Error;

use crate::input::read_file;

#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "HTTP routes")]
pub(super) struct HttpFlags {
    /// Get HTTPS certificates from this authority, and accept its terms: letsencrypt, letsencrypt-staging or a URL
    /// [default: off]
    #[arg(long, value_name = "DIRECTORY")]
    acme: Option<String>,
    /// Email address at which the ACME authority can contact you [default: none]
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
    /// Root certificate of a private ACME server [default: none]
    #[arg(long, value_name = "FILE", value_parser = read_root_certificate)]
    acme_ca: Option<String>,
    /// Ports for HTTP and HTTPS [default: 80,443]
    #[arg(long, value_name = "PORT,PORT")]
    http_ports: Option<String>,
    /// Nodes that serve HTTP routes and get the private keys of their certificates, such as node.labels.edge==true
    /// [default: all]
    #[arg(long, value_name = "CONSTRAINT")]
    http_nodes: Option<String>,
    /// Comma-separated addresses of all proxies whose forwarding headers, such as X-Forwarded-For, are passed on
    /// [default: none]
    #[arg(long, value_name = "SUBNETS")]
    http_trusted_proxies: Option<String>,
    /// The PROXY protocol from the trusted proxies: required, true to make it optional, or false [default: false]
    #[arg(long, value_name = "MODE")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    http_proxy_protocol: Option<String>,
    /// Write http-access.log in the state directory of each node [default: false]
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    http_access_log: Option<String>,
}

/// Returns the content of the file that `--acme-ca` names, because the cluster stores the certificate and not its
/// path. The words `none` and `default` remove the setting, and are passed on unchanged.
fn read_root_certificate(path: &str) -> io::Result<String> {
    if matches!(path, "none" | DEFAULT) {
        return Ok(path.to_owned());
    }

    let content = read_file(path.as_ref())?;
    pem_file::certificates(&content)
        .map_err(|flaw| io::Error::other(format!("the file {flaw}")))?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

impl HttpFlags {
    /// Checks the values of the flags, so that a mistake is reported before the client connects.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.apply(&mut ClusterSpec::default())
    }

    /// Sets the cluster setting of each flag that was given. A setting has the name of its flag.
    pub(super) fn apply(&self, spec: &mut ClusterSpec) -> Result<(), Error> {
        let flags = [
            ("acme", &self.acme),
            ("acme-email", &self.acme_email),
            ("acme-ca", &self.acme_ca),
            ("http-ports", &self.http_ports),
            ("http-nodes", &self.http_nodes),
            ("http-trusted-proxies", &self.http_trusted_proxies),
            ("http-access-log", &self.http_access_log),
            ("http-proxy-protocol", &self.http_proxy_protocol),
        ];

        for (name, text) in flags {
            let Some(text) = text else { continue };
            let setting = CLUSTER
                .iter()
                .find(|setting| setting.name == name)
                .expect("the setting is declared");
            setting.set(spec, text).map_err(|why| Error::usage(format!("--{name} value {why}")))?;
        }
        Ok(())
    }
}
