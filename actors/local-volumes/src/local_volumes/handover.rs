//! The calls that hand the services of a lost node to other nodes, for `node replace` and `cluster rebuild`.

use std::net::IpAddr;

use actors_placement::bindings::{copies, pinned::services_pinned_to};
use protocol::swarm::{BindVolumeRequest, Handover, HandoverPlan, HandoverRequest};

use super::{
    calls::VolumeCalls,
    logic::{
        handover,
        relocation::{PinChange, TargetKind},
        requests,
    },
};
use crate::control::Error;

impl VolumeCalls {
    /// Says what the cluster lacks without a node.
    pub fn plan_handover(&self, request: &HandoverRequest) -> Result<HandoverPlan, Error> {
        let view = self.store.view();
        handover::check_is_lost(&view, &request.node_id)?;

        Ok(handover::plan(&view, request))
    }

    /// Returns the address at which only the server of this node can answer.
    pub fn own_address_of(&self, node_id: &str) -> Option<IpAddr> {
        handover::own_address(&self.store.view(), node_id)
    }

    /// Releases the volumes that the admin has given up, and moves all remaining pins. It can be repeated.
    pub async fn hand_over(self, request: HandoverRequest) -> Result<Handover, Error> {
        let HandoverRequest { node_id: lost, successor_id, abandoned_names, .. } = request;
        handover::check_is_lost(&self.store.view(), &lost)?;
        let now = self.now;

        for name in abandoned_names {
            if copies::is_bound(&self.store.view(), &name, &lost) {
                let release =
                    BindVolumeRequest { name, node_id: lost.clone(), ..Default::default() };
                let mut random = self.random.fork();
                self.write(move |tx| requests::release(tx, &release, now, &mut random)).await?;
            }
        }

        let mut notices = Vec::new();
        let mut previous = None;
        for pinned in services_pinned_to(&self.store.view(), &lost) {
            let view = self.store.view();
            // The plan has named a service that no node suits.
            let chosen = handover::choose_node(&view, &pinned, &successor_id, previous.as_deref());
            let Some(target) = chosen else { continue };
            previous = Some(target.clone());

            let change = PinChange { lost: lost.clone(), target, kind: TargetKind::OtherMachine };
            notices.push(change.describe(&view, &pinned.service, &[]));

            // A service can fill a transaction.
            let id = pinned.service.id.clone();
            let mut random = self.random.fork();
            self.write(move |tx| Ok(change.apply(tx, &id, now, &mut random)?)).await?;
        }
        Ok(Handover { notices })
    }
}
