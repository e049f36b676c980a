//! Nodes and their specs.

use std::net::{IpAddr, SocketAddr};

use protocol::wire;

use super::fields::{EnumNames, Fields, JsonObject};

const ROLE: EnumNames = EnumNames { kind: "Role", names: &["worker", "manager"] };
pub(super) const AVAILABILITY: EnumNames =
    EnumNames { kind: "Availability", names: &["active", "pause", "drain"] };
const STATE: EnumNames =
    EnumNames { kind: "State", names: &["unknown", "down", "ready", "disconnected"] };
const REACHABILITY: EnumNames =
    EnumNames { kind: "Reachability", names: &["unknown", "unreachable", "reachable"] };

impl JsonObject for wire::Node {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.always("Spec", self.spec.get_or_insert_default());
        f.always("Description", self.description.get_or_insert_default());
        let conditions = Vec::from_iter(self.conditions().iter().map(ToString::to_string));
        let status = self.status.get_or_insert_default();
        // Docker has no conditions, and its clients know no further states.
        if status.state() == wire::node_status::State::Ready && !conditions.is_empty() {
            status.message = conditions.join("; ");
        }
        // A leader sees its own agent on loopback, and monitoring tools connect to this address.
        let advertised =
            self.manager_status.as_ref().and_then(|it| it.addr.parse::<SocketAddr>().ok());
        if let Some(advertised) = advertised.filter(|it| !it.ip().is_unspecified())
            && status.addr.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        {
            status.addr = advertised.ip().to_string();
        }
        f.nested("Status", |f| {
            f.named("State", &mut status.state, &STATE);
            f.field("Message", &mut status.message);
            f.field("Addr", &mut status.addr);
        });
        f.optional("ManagerStatus", &mut self.manager_status, |status, f| {
            f.field("Leader", &mut status.leader);
            f.named("Reachability", &mut status.reachability, &REACHABILITY);
            f.field("Addr", &mut status.addr);
        });
    }
}

impl JsonObject for wire::NodeSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.annotations);
        // A default would demote or activate a node by accident.
        for (key, value, names) in [
            ("Role", &mut self.desired_role, &ROLE),
            ("Availability", &mut self.availability, &AVAILABILITY),
        ] {
            if f.is_read() {
                *value = -1;
            }
            f.named(key, value, names);
            if *value < 0 {
                f.fail(format!("invalid {key}: \"\""));
            }
        }
    }
}

impl JsonObject for wire::NodeDescription {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Hostname", &mut self.hostname);
        f.always("Platform", self.platform.get_or_insert_default());
        f.always("Resources", self.resources.get_or_insert_default());
        let engine = self.engine.get_or_insert_default();
        f.nested("Engine", |f| {
            f.field("EngineVersion", &mut engine.engine_version);
            f.field("Labels", &mut engine.labels);
            f.field("Plugins", &mut engine.plugins);
        });
        f.always("TLSInfo", self.tls_info.get_or_insert_default());
        f.field("CSIInfo", &mut self.csi_info);
    }
}

impl JsonObject for wire::PluginDescription {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Type", &mut self.r#type);
        f.field("Name", &mut self.name);
    }
}

impl JsonObject for wire::NodeTlsInfo {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.text("TrustRoot", &mut self.trust_root);
        f.field("CertIssuerSubject", &mut self.cert_issuer_subject);
        f.field("CertIssuerPublicKey", &mut self.cert_issuer_public_key);
    }
}

impl JsonObject for wire::NodeCsiInfo {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("PluginName", &mut self.plugin_name);
        f.field("NodeID", &mut self.node_id);
        f.field("MaxVolumesPerNode", &mut self.max_volumes_per_node);
        f.field("AccessibleTopology", &mut self.accessible_topology);
    }
}

#[cfg(test)]
mod tests {
    use protocol::condition::{ConditionKind, NodeCondition};

    use super::*;
    use crate::json::to_value;

    #[test]
    fn condition_is_the_message_of_a_node_that_stays_ready() {
        let mut node = wire::Node::default();
        node.status.get_or_insert_default().state = wire::node_status::State::Ready.into();
        let condition = NodeCondition::new(ConditionKind::EngineStopped, "no such socket");
        node.description.get_or_insert_default().set_condition(condition);

        let json = to_value(node);
        assert_eq!(json["Status"]["State"], "ready");
        assert_eq!(json["Status"]["Message"], "engine stopped: no such socket");
    }
}
