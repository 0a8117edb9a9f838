//! Tests that messages of released versions keep their bytes, and that later versions can extend them.

use std::fmt::Debug;

use clock::RegionId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Attach, Introduction, Request, Response};
use crate::{
    Addresses, Epoch, Founder, Id, MapCommand, NodeId, Offer, OfferReply, Refused, Report, Run, ShardId,
    gateways::Attachment,
};

#[test]
fn requests_of_the_first_version_keep_their_bytes() {
    let (node, run) = (NodeId(Id::from_bytes([b'N'; 20])), Run(3));
    let report = Report {
        node: founder(),
        number: 9,
        epoch: Epoch(300),
        after: None,
        held: None,
        suspects: Vec::new(),
        resigns_to: Some((node, run)),
        saved: None,
    };
    let gateway = Attachment {
        region: RegionId::new(1).expect("the region id is valid"),
        name: "gateway-1".to_owned(),
        instance: 5,
        address: "10.0.0.9:7801".to_owned(),
        peers: Vec::new(),
        voter: None,
        leaves: false,
    };
    keeps(
        &Request::Report(report),
        r"\x81\xa6Report\x97\x93\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN\x03\x94\xa810.0.0.7\xcd\x1bY\x00\xcd\x1e\x15\t\xcd\x01,\xc0\xc0\x90\x92\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN\x03",
    );
    keeps(&Request::HandOver { to: node }, r"\x81\xa8HandOver\x91\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN");
    keeps(&Request::Succeed, r"\xa7Succeed");
    keeps(
        &Request::Attach(Attach { gateway, epoch: Epoch(300) }),
        r"\x81\xa6Attach\x92\x95\x01\xa9gateway-1\x05\xad10.0.0.9:7801\x90\xcd\x01,",
    );
    keeps(&Request::Prepared { at: Epoch(300) }, r"\x81\xa8Prepared\x91\xcd\x01,");
    keeps(
        &Request::Give(Offer { prepared: Epoch(300), from: node, to: node, run }),
        r"\x81\xa4Give\x94\xcd\x01,\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN\x03",
    );
    keeps(&Request::Time, r"\xa4Time");
    keeps(&Request::Introduce, r"\xa9Introduce");
    keeps(&Request::Map, r"\xa3Map");
    keeps(
        &Request::Change(MapCommand::SetWeight { shard: ShardId(1), weight: 50 }),
        r"\x81\xa6Change\x81\xa9SetWeight\x92\x012",
    );
    keeps(&Request::FailOver { node }, r"\x81\xa8FailOver\x91\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN");
}

#[test]
fn answers_of_the_first_version_keep_their_bytes() {
    let introduction = Introduction {
        node: founder(),
        region: "eu-west".to_owned(),
        region_id: 2,
        is_founded: true,
        keys: 70,
        group: None,
        gateways: Vec::new(),
        zones: crate::Zones::new(),
        is_loading: false,
    };
    keeps(&Response::Done, r"\xa4Done");
    keeps(&Response::Attached(None), r"\x81\xa8Attached\xc0");
    keeps(&Response::Given(OfferReply::AskTheMap), r"\x81\xa5Given\xa9AskTheMap");
    keeps(
        &Response::Introduction(introduction),
        r"\x81\xacIntroduction\x95\x93\xdc\x00\x14NNNNNNNNNNNNNNNNNNNN\x03\x94\xa810.0.0.7\xcd\x1bY\x00\xcd\x1e\x15\xa7eu-west\x02\xc3F",
    );
    keeps(&Response::NotHere(Some("10.0.0.7:7701".to_owned())), r"\x81\xa7NotHere\xad10.0.0.7:7701");
    keeps(&Response::Refused(Refused::NotFounded), r"\x81\xa7Refused\xaaNotFounded");
    keeps(&Response::Failed("it cannot".to_owned()), r"\x81\xa6Failed\xa9it cannot");
}

/// [`Attach`] with a field that a later version adds.
#[derive(Debug, Serialize, Deserialize)]
struct LaterAttach {
    gateway: Attachment,
    epoch: Epoch,
    #[serde(default)]
    wants: Option<u64>,
}

/// [`Request`] of a later version, with another order and an additional variant.
#[derive(Debug, Serialize, Deserialize)]
enum LaterRequest {
    Version,
    Attach(LaterAttach),
    Time,
}

#[test]
fn new_field_is_ignored_by_older_nodes_and_optional_for_later_ones() {
    let attach = |wants| {
        let gateway = Attachment {
            region: RegionId::new(1).expect("the region id is valid"),
            name: "gateway-1".to_owned(),
            instance: 5,
            address: "10.0.0.9:7801".to_owned(),
            peers: Vec::new(),
            voter: None,
            leaves: false,
        };
        LaterRequest::Attach(LaterAttach { gateway, epoch: Epoch(4), wants })
    };
    let without = rmp_serde::to_vec_named(&read_by_older(&attach(None))).expect("the message can be encoded");
    let read: LaterRequest = rmp_serde::from_slice(&without).expect("a later node can read the message");
    assert!(matches!(&read, LaterRequest::Attach(attach) if attach.wants.is_none()), "{read:?}");
    let read = read_by_older(&attach(Some(1)));
    assert!(matches!(&read, Request::Attach(attach) if attach.epoch == Epoch(4)), "{read:?}");
}

fn read_by_older(request: &LaterRequest) -> Request {
    let sent = rmp_serde::to_vec_named(request).expect("the message can be encoded");
    rmp_serde::from_slice(&sent).expect("an older node can read the message")
}

#[test]
fn variants_are_encoded_by_name_and_unknown_ones_refused() {
    let time = rmp_serde::to_vec_named(&LaterRequest::Time).expect("the message can be encoded");
    assert!(matches!(rmp_serde::from_slice(&time), Ok(Request::Time)));
    let version = rmp_serde::to_vec_named(&LaterRequest::Version).expect("the message can be encoded");
    rmp_serde::from_slice::<Request>(&version).expect_err("an older node refuses the message");
}

fn founder() -> Founder {
    let addresses = Addresses { host: "10.0.0.7".to_owned(), port: 7001, tls_port: 0, bus_port: 7701 };
    Founder { id: NodeId(Id::from_bytes([b'N'; 20])), run: Run(3), addresses }
}

/// Checks that the message has the bytes of the first version, and that both the former and the present encoding can be
/// read.
fn keeps<M: Serialize + DeserializeOwned + Debug>(message: &M, released: &str) {
    let former = rmp_serde::to_vec(message).expect("the message can be encoded");
    assert_eq!(former.escape_ascii().to_string(), released, "{message:?} differs from the first version");
    let written = rmp_serde::to_vec_named(message).expect("the message can be encoded");
    for bytes in [former, written] {
        let read: M = rmp_serde::from_slice(&bytes).expect("the message can be decoded");
        assert_eq!(format!("{read:?}"), format!("{message:?}"));
    }
}
