//! A peer with a valid certificate that sends invalid data loses its own connection and affects nothing else.

use std::{sync::Arc, time::Duration};

use clock::{Incarnation, Origin, Stamp, Time};
use geo_link::TlsMaterial;
use geo_link_core::{
    limits::{FRAME_BYTES_MAX, PROTOCOL_VERSION},
    stream::{BodyWriter, Envelope, Hello, Packer, TimeRange},
};
use node_protocol::slot::Slot;
use node_store::{Claim, FeedItem, Record, State};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::common::{Lab, TestRegion, log, runtime, wait_until};

/// Connects over TLS as the region that `material` is for, without sending a greeting.
async fn connect(victim: &TestRegion, material: &TlsMaterial) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&material.ca_pem).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&material.cert_pem).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(&material.key_pem).unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
    let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    config.alpn_protocols = vec![b"meridian-link/1".to_vec()];
    let stream = TcpStream::connect(victim.gateway.local_addr()).await.unwrap();
    let name = ServerName::try_from(format!("{}.region.meridian", victim.name)).unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
}

/// Sends `bytes` and waits until the other side has closed the connection.
fn send_and_be_closed(victim: &TestRegion, material: &TlsMaterial, bytes: &[u8]) {
    runtime().block_on(async {
        let mut stream = connect(victim, material).await;
        stream.write_all(bytes).await.unwrap();
        let mut answer = Vec::new();
        // The connection may be closed or reset.
        let _ = stream.read_to_end(&mut answer).await;
    });
}

fn hello(origin: Origin, epoch: u64) -> Vec<u8> {
    let mut out = Vec::new();
    let hello = Hello {
        version: PROTOCOL_VERSION,
        name: "mallory".into(),
        origin,
        birth: Time::from_ntp64(1),
        epoch,
        claim: Claim::all(),
        complete: false,
        frame_bytes_max: FRAME_BYTES_MAX,
        patience: Duration::ZERO,
        has_traces: false,
    };
    hello.put(&mut out);
    out
}

fn batch(origin: Origin, epoch: u64, sequence: u64) -> Vec<u8> {
    batch_of(origin, epoch, sequence, &mut BodyWriter::new())
}

fn batch_of(origin: Origin, epoch: u64, sequence: u64, body: &mut BodyWriter) -> Vec<u8> {
    let mut out = Vec::new();
    let sent = Time::from_ntp64(1);
    let envelope = Envelope {
        version: PROTOCOL_VERSION,
        origin,
        epoch,
        sequence,
        round: 1,
        sent,
        range: TimeRange::EMPTY,
        seen: None,
        dates: Vec::new(),
    };
    Packer::new().pack(&envelope, body, &mut out);
    out
}

/// Returns a batch whose envelope contradicts its body.
fn lie(origin: Origin, epoch: u64, codec: u8, raw_bytes: u32, body: &[u8]) -> Vec<u8> {
    let (version, count, range, hash, row) = (PROTOCOL_VERSION, 0_u32, (u64::MAX, 0_u64), 0_u64, [(); 0]);
    let payload = rmp_serde::to_vec(&(
        version,
        origin.bits(),
        epoch,
        1_u64,
        1_u32,
        count,
        range.0,
        range.1,
        codec,
        raw_bytes,
        hash,
        1_u64,
        row,
        serde_bytes::Bytes::new(body),
    ));
    let payload = payload.unwrap();
    let mut out = (payload.len() as u32 + 1).to_be_bytes().to_vec();
    out.push(4);
    out.extend_from_slice(&payload);
    out
}

/// Starts two linked regions, in a lab with a third region for the attacker.
fn linked() -> (Lab, TestRegion, TestRegion) {
    let lab = Lab::new(["alice", "bob", "mallory"]);
    let (alice, bob) = (lab.start("alice"), lab.start("bob"));
    wait_until("the good link is up", || bob.out("alice").up && alice.out("bob").up);
    (lab, alice, bob)
}

#[test]
fn hostile_frames_end_only_their_own_connection() {
    let (lab, alice, bob) = linked();
    let connects = bob.out("alice").connects;
    let (material, origin) = (lab.authority.issue("mallory"), Origin::new(lab.id("mallory"), Incarnation::FIRST));
    let mut epoch = 0;
    let mut greeted = |rest: &dyn Fn(u64) -> Vec<u8>| {
        epoch += 1;
        [hello(origin, epoch), rest(epoch)].concat()
    };
    let mut damaged = batch(origin, 1, 1);
    let end = damaged.len() - 1;
    damaged[end] ^= 1;
    let attacks = [
        ("a frame of four gigabytes", vec![0xff; 9]),
        ("noise", (0..2_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect()),
        ("an empty frame", vec![0; 8]),
        ("a batch without a greeting", batch(origin, 1, 1)),
        ("a greeting in the name of another region", hello(Origin::new(lab.id("bob"), Incarnation::new(9)), 1)),
        ("a greeting and noise", greeted(&|_| vec![0x77; 50])),
        ("a damaged body", greeted(&|_| damaged.clone())),
        ("a decompression bomb", greeted(&|epoch| lie(origin, epoch, 1, 1 << 29, &[0; 64]))),
        ("a wrong checksum", greeted(&|epoch| lie(origin, epoch, 0, 9, &[0; 9]))),
        ("an unknown codec", greeted(&|epoch| lie(origin, epoch, 9, 9, &[0; 9]))),
        ("a batch out of order", greeted(&|epoch| batch(origin, epoch, 5))),
        ("a batch of another connection", greeted(&|epoch| batch(origin, epoch + 1, 1))),
        ("two greetings", greeted(&|epoch| hello(origin, epoch))),
    ];
    for (number, (what, bytes)) in attacks.iter().enumerate() {
        send_and_be_closed(&alice, &material, bytes);
        bob.set("key", &number.to_string());
        alice.wait_for("key", Some(&number.to_string()));
        assert_eq!(bob.out("alice").connects, connects, "{what} has broken a good link");
    }
    wait_until("the status shows the error", || alice.incoming("mallory").last_error.is_some());
    assert!(!alice.incoming("mallory").up);
    wait_until("the log shows the error", || log().contains("fails its checksum"));
}

#[test]
fn claim_to_have_seen_unissued_stamps_ends_the_connection() {
    let (lab, alice, bob) = linked();
    let (material, origin) = (lab.authority.issue("mallory"), Origin::new(lab.id("mallory"), Incarnation::FIRST));
    let own = Origin::new(lab.id("alice"), Incarnation::FIRST);
    let slot = Slot::of(b"key");
    let mut epoch = 0;
    let mut claim = |origin_seen: Origin, ahead| {
        epoch += 1;
        let seen = [(origin_seen, alice.now().wall.after(Duration::from_millis(ahead)))].into_iter().collect();
        let mut body = BodyWriter::new();
        body.push(&FeedItem::SlotBegin { slot, whole: false });
        body.push(&FeedItem::SlotEnd { slot, floor: None, seen });
        [hello(origin, epoch), batch_of(origin, epoch, 1, &mut body)].concat()
    };
    // On a slow machine the clock may have passed the claimed time when it arrives, so this tries again.
    wait_until("the log and the status show the error", || {
        send_and_be_closed(&alice, &material, &claim(own, 450));
        let counted = alice.incoming("mallory").last_error;
        log().contains("claims to have seen") && counted.is_some_and(|why| why.contains("which was never issued here"))
    });
    // Later writes of alice and bob still reach each other.
    alice.set("key", "of alice");
    bob.wait_for("key", Some("of alice"));
    bob.set("key", "of bob");
    alice.wait_for("key", Some("of bob"));
}

#[test]
fn forged_stamp_in_the_receivers_name_ends_the_connection() {
    let (lab, alice, bob) = linked();
    let connects = bob.out("alice").connects;
    let (material, origin) = (lab.authority.issue("mallory"), Origin::new(lab.id("mallory"), Incarnation::FIRST));
    let own = Origin::new(lab.id("alice"), Incarnation::FIRST);
    let mut epoch = 0;
    // The stamp is ahead of alice's clock, but not far enough to be held. On a slow machine the clock may have passed
    // it when it arrives, so this tries again.
    wait_until("the log and the status show the error", || {
        epoch += 1;
        let stamp = Stamp { time: alice.now().wall.after(Duration::from_millis(450)), origin: own };
        let mut body = BodyWriter::new();
        let record = Record { key: b"forged", stamp, state: State::Tombstone };
        body.push(&FeedItem::Record { slot: Slot::of(b"forged"), record });
        send_and_be_closed(&alice, &material, &[hello(origin, epoch), batch_of(origin, epoch, 1, &mut body)].concat());
        let error = "of this node's own origin, which was never issued here";
        log().contains(error) && alice.incoming("mallory").last_error.is_some_and(|why| why.contains(error))
    });
    bob.set("key", "after");
    alice.wait_for("key", Some("after"));
    assert_eq!(bob.out("alice").connects, connects, "a forged stamp has broken a good link");
}
