//! Certificates are replaced while everything runs. No link breaks, and new connections use the new certificates. The
//! same holds for client connections.
//!
//! The certificate authority of all regions is replaced too, in the usual way: first all regions trust both
//! authorities, then certificates of the new one are distributed. A certificate of an unknown authority is refused and
//! reported, and can be replaced in the same way.
//!
//! The new files begin with a byte order mark, as some editors save them. Those of the lab have none.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Node, meridian, of_one_node, until, with_lab};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use sim_wan::free_address;

use crate::prometheus::pages::monitored;

/// The metrics with the end of a certificate's validity.
const END: &str = "meridian_certificate_end_timestamp_seconds{purpose=\"links\"}";
const END_FOR_CLIENTS: &str = "meridian_certificate_end_timestamp_seconds{purpose=\"clients\"}";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn renewed_certificates_are_loaded_without_a_reconnect_and_used_for_new_connections() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| {
        let [new, foreign] = [authority()?, authority()?];
        let ca = lab.dir.path().join("certs/ca.pem");
        let both = fs::read_to_string(&ca)? + &marked(&new.pem());
        let before = connects(lab)?;
        fs::write(&ca, both)?;
        for (region, end) in [("us-east", year(2041)), ("eu-west", year(2042))] {
            certify(lab, &new, region, end)?;
            until_ends(lab.region(region), END, end)?;
        }
        ensure!(connects(lab)? == before, "links were reconnected for new certificates");
        lab.region("us-east").run::<()>(&["SET", "key", "by the former"])?;
        lab.region("eu-west").until_result(&["GET", "key"], &Some("by the former".to_owned()))?;
        // Connections that are made from here on use the new certificates.
        break_links(lab)?;
        lab.region("us-east").run::<()>(&["SET", "key", "by the new"])?;
        lab.region("eu-west").until_result(&["GET", "key"], &Some("by the new".to_owned()))?;
        // A certificate whose authority its own region does not trust cannot work, so the previous one stays in use.
        certify(lab, &foreign, "eu-west", year(2043))?;
        until("eu-west refuses the certificate", || {
            Ok((lab.region("eu-west").metric("meridian_certificate_refusals_total")? > 0.0).then_some(()))
        })?;
        until_ends(lab.region("eu-west"), END, year(2042))?;
        // eu-west trusts the foreign authority for a while.
        fs::write(&ca, new.pem() + &foreign.pem())?;
        until_ends(lab.region("eu-west"), END, year(2043))?;
        fs::write(&ca, new.pem())?;
        certify(lab, &new, "us-east", year(2043))?;
        until_ends(lab.region("us-east"), END, year(2043))?;
        break_links(lab)?;
        until("us-east refuses eu-west's connections", || {
            let refused = lab.region("us-east").metric("meridian_link_refused_total")?;
            let links = lab.region("us-east").status()?.links;
            ensure!(refused > 0.0 && links.incoming.iter().all(|link| !link.up), "{refused} refused, {links:?}");
            Ok(Some(()))
        })?;
        certify(lab, &new, "eu-west", year(2044))?;
        lab.regions.iter().try_for_each(|region| region.until_linked())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_unreadable_unusable_and_expiring_certificates_help() {
    monitored(&of_one_node(&["--regions=us-east,eu-west"]), |lab, alerts| {
        let (node, file) = (lab.region("us-east"), |name: &str| lab.dir.path().join(name));
        let is_reported = |named: &str| -> Result<()> {
            alerts.fires("MeridianCertificateRefused")?;
            until(&format!("the log has {named}"), || {
                let log = fs::read_to_string(file("us-east.log"))?;
                Ok(log.lines().any(|line| line.contains("ERROR") && line.contains(named)).then_some(()))
            })?;
            let checked = Command::new(meridian()?).args(["config", "check"]).arg(file("us-east.toml")).output()?;
            ensure!(String::from_utf8_lossy(&checked.stderr).contains("cannot work"), "{checked:?}");
            Ok(())
        };
        // Permissions do not stop root, so the key is made unreadable in another way.
        fs::rename(file("certs/us-east.key"), file("key"))?;
        is_reported(&format!("cannot read {}", file("certs/us-east.key").display()))?;
        ensure!(node.metric("meridian_certificate_refusals_total")? == 1.0, "the refusal is not counted once");
        fs::rename(file("key"), file("certs/us-east.key"))?;
        alerts.resolves("MeridianCertificateRefused")?;

        let new = authority()?;
        let in_a_week = SystemTime::now().duration_since(UNIX_EPOCH)? + Duration::from_secs(7 * 24 * 60 * 60);
        certify(lab, &new, "us-east", in_a_week)?;
        is_reported("us-east.pem")?;
        fs::write(file("certs/ca.pem"), fs::read_to_string(file("certs/ca.pem"))? + &new.pem())?;
        alerts.resolves("MeridianCertificateRefused")?;
        alerts.fires("MeridianCertificateEnds")?;
        alerts.has("ALERTS{alertname=\"MeridianCertificateEnds\", purpose=\"links\"}")?;
        certify(lab, &new, "us-east", year(2041))?;
        alerts.resolves("MeridianCertificateEnds")
    });
}

#[test]
fn tls_clients_see_the_renewed_certificate() -> Result<()> {
    let files = tempfile::tempdir()?;
    let [former, new] = [authority()?, authority()?];
    let [cert, key, ca] = ["cert.pem", "key.pem", "ca.pem"].map(|name| files.path().join(name));
    certify_host(&former, [&cert, &key], year(2041))?;
    let port = free_address()?;
    let listen = format!("--node-set=us-east:tls.listen={port}");
    let [set_cert, set_key] = [("cert", &cert), ("key", &key)]
        .map(|(name, file)| format!("--node-set=us-east:tls.{name}={}", file.display()));
    with_lab(&of_one_node(&["--regions=us-east,eu-west", &listen, &set_cert, &set_key]), |lab| {
        let node = lab.region("us-east");
        let asks = |by: &CertifiedIssuer<'static, KeyPair>| -> Result<bool> {
            fs::write(&ca, marked(&by.pem()))?;
            let mut command = Command::new(meridian()?);
            command.args(["region", "status", "--json", "--nodes", &port.to_string(), "--tls-ca"]).arg(&ca);
            Ok(command.stdin(Stdio::null()).output()?.status.success())
        };
        ensure!(asks(&former)? && !asks(&new)?, "the node does not serve with the first certificate");
        until_ends(node, END_FOR_CLIENTS, year(2041))?;
        certify_host(&new, [&cert, &key], year(2042))?;
        until_ends(node, END_FOR_CLIENTS, year(2042))?;
        ensure!(asks(&new)? && !asks(&former)?, "the node does not serve with the renewed certificate");
        // A certificate that does not match its key is ignored.
        let served = fs::read(&cert)?;
        certify_host(&former, [&cert, &files.path().join("other.key")], year(2043))?;
        ensure!(asks(&new)?, "an unusable certificate was loaded");
        fs::write(&cert, served)?;
        Ok(())
    });
    Ok(())
}

/// Creates an authority for the certificates of regions.
fn authority() -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// Returns the text after a byte order mark.
fn marked(text: &str) -> String {
    format!("\u{feff}{text}")
}

/// Returns the start of a year, as time since 1970.
fn year(year: i32) -> Duration {
    Duration::from_secs(date_time_ymd(year, 1, 1).unix_timestamp().unsigned_abs())
}

/// Replaces the key and the certificate of a region, one after the other. The new certificate is valid until `end`.
fn certify(lab: &Lab, by: &CertifiedIssuer<'static, KeyPair>, region: &str, end: Duration) -> Result<()> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec![format!("{region}.region.meridian")])?;
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let file = |ending: &str| -> PathBuf { lab.dir.path().join(format!("certs/{region}.{ending}")) };
    fs::write(file("key"), marked(&key.serialize_pem()))?;
    fs::write(file("pem"), marked(&params.signed_by(&key, by)?.pem()))?;
    Ok(())
}

/// Replaces the key and the certificate for clients on this machine. The new certificate is valid until `end`.
fn certify_host(by: &CertifiedIssuer<'static, KeyPair>, [cert, key]: [&Path; 2], end: Duration) -> Result<()> {
    let pair = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec![Ipv4Addr::LOCALHOST.to_string()])?;
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    fs::write(key, marked(&pair.serialize_pem()))?;
    Ok(fs::write(cert, marked(&params.signed_by(&pair, by)?.pem()))?)
}

fn until_ends(node: &Node, metric: &str, end: Duration) -> Result<()> {
    until(&format!("{} has another certificate", node.name), || {
        let now = node.metric(metric)?;
        ensure!(now == end.as_secs_f64(), "the certificate ends at {now} instead of {end:?}");
        Ok(Some(()))
    })
}

/// Returns how many link connections were made in all regions.
fn connects(lab: &Lab) -> Result<f64> {
    let connects = lab.regions.iter().map(|region| region.metric("meridian_link_connects_total"));
    connects.sum::<Result<f64>>().context("no count of connections")
}

/// Breaks all connections between the regions, and lets them reconnect.
fn break_links(lab: &Lab) -> Result<()> {
    let before = connects(lab)?;
    for state in ["reset", "up"] {
        for (from, to) in [("us-east", "eu-west"), ("eu-west", "us-east")] {
            lab.wan.change(from, to, &serde_json::json!({ "state": state }))?;
        }
    }
    until("links were broken", || {
        let down = lab
            .regions
            .iter()
            .any(|region| region.status().is_ok_and(|status| status.links.out.iter().any(|link| !link.up)));
        Ok((down || connects(lab)? > before).then_some(()))
    })
}
