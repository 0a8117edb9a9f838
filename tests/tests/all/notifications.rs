//! Keyspace notifications: a subscriber at a proxy port gets each event of its region once, also for the writes of
//! other regions.

use anyhow::{Result, ensure};
use meridian_tests::{Lab, Node, fail_over, with_lab};

use crate::wire::Wire;

/// They lie in both shards.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

struct Listener(Wire);

impl Listener {
    fn at(address: &str) -> Result<Self> {
        let mut wire = Wire::connect(address)?;
        wire.ask("PSUBSCRIBE __keyspace@5__:*")?;
        Ok(Self(wire))
    }

    /// Checks that the next events are these for each key. Keys of different shards have no common order.
    fn gets(&mut self, keys: &[&str], events: &[&str]) -> Result<()> {
        let mut got = Vec::new();
        for _ in 0..keys.len() * events.len() {
            let text = self.0.receive()?.1;
            let words: Vec<_> = text.split(' ').collect();
            got.push((words[6].replace("__keyspace@5__:", ""), words[8].to_owned()));
        }
        for key in keys {
            ensure!(got.iter().filter(|(of, _)| of == key).map(|(_, event)| event).eq(events), "{key}: {got:?}");
        }
        Ok(())
    }
}

fn writer(lab: &Lab, node: &Node) -> Result<Wire> {
    let mut wire = Wire::connect(&lab.proxy_of(node)?)?;
    ensure!(wire.ask("SELECT 5")? == "+OK");
    Ok(wire)
}

fn for_each_key(wire: &mut Wire, request: &str) -> Result<()> {
    KEYS.iter().try_for_each(|key| wire.ask(&request.replace('?', key)).map(drop))
}

#[test]
fn proxy_port_reports_each_change_once_whichever_shard_or_region_makes_it() {
    let arguments =
        ["--regions=us-east,eu-west", "--primaries=2", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&arguments, |lab| {
        let (here, there) = (&lab.regions[0], &lab.regions[1]);
        let replica = here.nodes_of_role("replica").next().expect("there are replicas");
        let (mut near, mut far) = (writer(lab, &here.nodes[0])?, writer(lab, &there.nodes[0])?);
        ensure!(near.ask("CONFIG SET notify-keyspace-events KAn")? == "+OK");
        let mut all = Listener::at(&lab.proxy_of(replica)?)?;
        let primaries = here.primaries()?;
        let mut of_shard = Listener::at(&primaries[0].addr)?;

        for_each_key(&mut near, "SET ? 1 PX 50")?;
        all.gets(&KEYS, &["new", "set", "expire", "expired"])?;
        let own: Vec<_> = KEYS.into_iter().filter(|key| primaries[0].run::<bool>(&["EXISTS", key]).is_ok()).collect();
        ensure!(!own.is_empty() && own.len() < KEYS.len());
        of_shard.gets(&own, &["new", "set", "expire", "expired"])?;

        let steps: [(&str, &[&str]); 14] = [
            ("SET ? 1", &["new", "set"]),
            ("EXPIRE ? 100", &["expire"]),
            ("PERSIST ?", &["persist"]),
            ("INCR ?", &["incrby"]),
            ("EXPIRE ? 100", &["expire"]),
            ("DEL ?", &["del"]),
            ("XADD ? 1 a 1", &["new", "xadd"]),
            ("XGROUP CREATE ? workers 0", &[]),
            ("XTRIM ? MAXLEN 0", &["xdel"]),
            ("DEL ?", &["del"]),
            ("SADD ? 1 2", &["new", "sadd"]),
            ("SREM ? absent", &[]),
            ("SPOP ?", &["srem"]),
            ("SPOP ?", &["del"]),
        ];
        for (request, events) in steps {
            for_each_key(&mut far, request)?;
            all.gets(&KEYS, events)?;
        }

        fail_over(lab, here, replica)?;
        for_each_key(&mut far, "SET ? 2 EX 1")?;
        all.gets(&KEYS, &["new", "set", "expire", "expired"])?;
        for_each_key(&mut near, "RPUSH ? 1")?;
        all.gets(&KEYS, &["new", "rpush"])
    });
}
