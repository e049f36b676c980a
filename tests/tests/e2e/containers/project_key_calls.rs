//! Calls each method that must narrow its response, because `swarmctl` does not print all that it receives.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use protocol::{swarm, wire};
use swarm_client::Client;
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::{project_keys::FOREIGN, project_machine::Machine};
use crate::{docker_engine::IMAGE, network::within, operators::Context};

const RULES: &str = include_str!("../../../../actors/security/src/access/logic/projects/rules.tsv");

/// Passes messages on as they are.
#[derive(Clone, Copy)]
struct Verbatim;

impl Codec for Verbatim {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Verbatim {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// What tells whether a method is narrowed.
enum Probe {
    /// An admin finds the other project in the response to this request.
    Revealing(Vec<u8>),
    /// The response depends on what an engine has, and differs from that to an admin.
    Differing(Vec<u8>),
    /// Only Docker's nodes and the volumes of plugins could reveal something here. They are read from the same view as the lists.
    Unavailable,
    /// It is a stream, which `events` prints whole.
    Stream,
}

fn probe(method: &str, machine: &Machine) -> Probe {
    let id = |line: &str| machine.run(&format!("{line} --format {{{{.ID}}}}")).trim().to_owned();

    let request = match method.rsplit('/').next().expect("a name") {
        "ListConfigs" | "ListNetworks" | "ListSecrets" | "ListServices" | "ListTasks"
        | "ListImages" | "ListHttpRoutes" | "ListLocalVolumes" | "ListProblems" | "GetSummary" => {
            Vec::new()
        }
        "GetNetwork" => wire::GetNetworkRequest {
            network_id: id("network inspect zebra_default"),
            ..Default::default()
        }
        .encode_to_vec(),
        "FindProtectedVolumes" => {
            swarm::FindProtectedVolumesRequest { names: vec!["zebra_data".into()] }.encode_to_vec()
        }
        "ListTaskSummaries" => swarm::ListTaskSummariesRequest {
            node_ids: vec![id("node inspect m1")],
            limit: 100,
            ..Default::default()
        }
        .encode_to_vec(),
        "GetUsage" => swarm::GetUsageRequest { limit: 100, ..Default::default() }.encode_to_vec(),
        "FindImages" => {
            return Probe::Differing(
                swarm::FindImagesRequest { names: vec![IMAGE.into()] }.encode_to_vec(),
            );
        }
        "GetNode" | "ListNodes" | "GetVolume" | "ListVolumes" => return Probe::Unavailable,
        "Watch" => return Probe::Stream,
        _ => panic!("{method} needs a request that tries it against another project"),
    };
    Probe::Revealing(request)
}

/// Returns the response to an operator, or the text of the error.
pub(super) fn respond(
    machine: &Machine,
    operator: &str,
    method: &'static str,
    request: &[u8],
) -> String {
    let file = machine.folder.path().join(operator);
    let call = async || {
        let mut grpc =
            Grpc::new(Client::open_context(&file, false).await.expect("it connects").channel);
        grpc.ready().await.expect("it is ready");
        grpc.unary(Request::new(request.to_vec()), method.parse().expect("a path"), Verbatim).await
    };
    let run = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime")
            .block_on(call())
    };

    match within(&machine.engine.network(), run) {
        Ok(response) => String::from_utf8_lossy(response.get_ref()).into_owned(),
        Err(status) => status.message().to_owned(),
    }
}

pub(super) fn check_narrowed_methods(machine: &Machine) {
    Context::create(&machine.manager, machine.folder.path(), "admin", "");

    for method in RULES.lines().filter_map(|row| row.strip_suffix("\tnarrowed")) {
        match probe(method, machine) {
            Probe::Revealing(request) => {
                for operator in ["admin", "ci", "eve"] {
                    let response = respond(machine, operator, method, &request);
                    assert_eq!(
                        response.contains(FOREIGN),
                        operator == "admin",
                        "{operator}: {method}: {response:?}"
                    );
                }
            }
            Probe::Differing(request) => {
                assert_ne!(
                    respond(machine, "ci", method, &request),
                    respond(machine, "admin", method, &request),
                    "{method}"
                );
            }
            Probe::Unavailable | Probe::Stream => {}
        }
    }
}
