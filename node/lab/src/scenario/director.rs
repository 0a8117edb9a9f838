//! The director: carries out the timeline, one event after another, and records what each may have cost.
//!
//! Before a shard loses its primary, the director records what may be lost with it: the last moments, if a replica with
//! the rest remains, and otherwise all that had not left the region. It also records processes that die by themselves.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use config::{Offset, values::duration};
use operator::terminal::Style;
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use scenario::{
    Deed, Event, Selection, Target,
    history::RegionIndex,
    timeline::{CutDirection, Percent, Weight},
};
use tokio::{net::TcpStream, time};

use super::{
    super::{
        describe_ended,
        machines::Machines,
        processes::{Ended, Processes},
    },
    claims, commands, flush, limits, losses,
    run::Run,
    slowness::Slowed,
    targets::{
        Process, {self},
    },
    wan, watch,
};
use crate::look::Snapshot;

/// Carries out the timeline of a run: see the module documentation.
pub(super) struct Director<'r, 'p> {
    run: &'r Run<'r>,
    processes: &'p mut Processes,
    /// The ids of the processes that run or are stopped, by name.
    pids: BTreeMap<String, u32>,
    stopped: BTreeSet<String>,
    slowed: BTreeMap<String, Slowed>,
    cut: BTreeSet<String>,
    /// The processes that each target named when they were killed, stopped, cut off or slowed down, or their disks were
    /// filled.
    held: BTreeMap<Target, Vec<String>>,
}

impl<'r, 'p> Director<'r, 'p> {
    /// Creates a director of these processes.
    pub(super) fn new(run: &'r Run<'r>, processes: &'p mut Processes, pids: BTreeMap<String, u32>) -> Self {
        Self {
            run,
            processes,
            pids,
            stopped: BTreeSet::new(),
            slowed: BTreeMap::new(),
            cut: BTreeSet::new(),
            held: BTreeMap::new(),
        }
    }

    /// Carries out the timeline, and returns when it and the load are over. Then no process is stopped, cut off or slow
    /// any more.
    ///
    /// # Errors
    /// If an event cannot be carried out.
    pub(super) async fn direct(&mut self) -> anyhow::Result<()> {
        let scenario = self.run.scenario;
        for event in &scenario.timeline {
            self.wait_until(scenario.real(event.at)).await;
            self.run.say(Style::Bold, event.deed.to_string());
            self.act(event).await.with_context(|| format!("cannot do `{event}`"))?;
            self.run.seal_losses();
        }
        self.wait_until(scenario.real(scenario.duration)).await;
        self.run.is_over.set(true);
        for name in std::mem::take(&mut self.stopped) {
            self.signal(&name, Signal::CONT)?;
            self.run.down.borrow_mut().remove(&name);
        }
        let impaired: Vec<_> = self.run.impaired.borrow().iter().cloned().collect();
        if impaired.is_empty() { Ok(()) } else { self.restore_process(&impaired).await }
    }

    async fn wait_until(&mut self, time: Duration) {
        let moment = self.run.moment(time);
        loop {
            tokio::select! {
                () = time::sleep_until(moment) => return,
                ended = self.processes.next_ended() => self.record_death(ended).await,
            }
        }
    }

    async fn act(&mut self, event: &Event) -> anyhow::Result<()> {
        let run = self.run;
        match &event.deed {
            Deed::Kill(target) => self.kill(target).await,
            Deed::Stop(target) => self.stop(target).await,
            Deed::Continue(target) => self.go_on(target).await,
            Deed::Restart(target) => {
                let names = self.names(target).await?;
                self.held.remove(target);
                self.restart(&names).await
            }
            Deed::Roll(target) => self.roll(target).await,
            Deed::Cut(target, way) => self.cut(target, *way).await,
            Deed::Slow(target, share) => self.slow(target, *share).await,
            Deed::Mend(target) => {
                let names = self.names(target).await?;
                self.held.remove(target);
                self.restore_process(&names).await
            }
            Deed::Link(link, change) => wan::change(run.plan, link, *change).await,
            Deed::Isolate(region) => wan::isolate(run.plan, region).await,
            Deed::Heal => wan::heal(run.plan).await,
            Deed::Clock(target, offset) => self.set_clocks(target, *offset).await,
            Deed::Disk(target, delay) => {
                let mut names = self.names(target).await?;
                names.retain(|name| matches!(targets::process(self.run.plan, name), Process::Node(..)));
                ensure!(!names.is_empty(), "a gateway has no disk");
                self.configure(&names, ("node", "disk_delay"), &duration::display(*delay).to_string())?;
                self.restart(&names).await
            }
            Deed::Failover(target) => {
                let names = self.names(target).await?;
                let (Selection::Replica(_) | Selection::Node(_)) = target.selection else { bail!("name one replica") };
                self.fail_over(&names[0]).await
            }
            Deed::Weigh(region, Weight { shard, percent }) => {
                let weight = format!("{shard}={percent}");
                run.history.borrow_mut().messages.moved.extend(run.place(region.as_str()));
                self.operate(targets::index_of(run.plan, region.as_str())?, &["rebalance", "--weight", &weight]).await
            }
            Deed::Fill(target) => self.fill(target).await,
            Deed::Free(target) => self.free(target).await,
            Deed::Flush(region) => flush::flush(run, region.as_str()).await,
            Deed::Expect(lag) => {
                watch::look(run).await;
                let claim = claims::lag_at_last_look(run, lag, &event.to_string());
                let style = if claim.held { Style::Good } else { Style::Bad };
                run.say(style, format!("{}: {}", claim.claim, claim.because));
                run.claims.borrow_mut().push(claim);
                Ok(())
            }
        }
    }

    /// Returns the processes that a target named when they were killed, stopped, cut off or slowed down, or their disks
    /// were filled; otherwise those that it names now.
    async fn names(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        match self.held.get(target) {
            Some(names) => Ok(names.clone()),
            None => targets::resolve(self.run, target).await,
        }
    }

    async fn kill(&mut self, target: &Target) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        self.record_possible_losses(&names).await?;
        let running: Vec<_> = names.iter().filter(|name| self.pids.contains_key(*name)).cloned().collect();
        for name in &running {
            self.run.note_down(name);
            self.slowed.remove(name);
            self.signal(name, Signal::KILL)?;
        }
        for name in &running {
            self.until_gone(name).await?;
        }
        self.run.say(Style::Bad, format!("killed {}", running.join(", ")));
        self.held.insert(target.clone(), names);
        Ok(())
    }

    async fn stop(&mut self, target: &Target) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        self.record_possible_losses(&names).await?;
        for name in &names {
            self.run.note_down(name);
            self.slowed.remove(name);
            self.signal(name, Signal::STOP)?;
            self.stopped.insert(name.clone());
        }
        self.run.say(Style::Bad, format!("stopped {}", names.join(", ")));
        self.held.insert(target.clone(), names);
        Ok(())
    }

    async fn go_on(&mut self, target: &Target) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        for name in &names {
            self.signal(name, Signal::CONT)?;
            self.stopped.remove(name);
            self.run.down.borrow_mut().remove(name);
        }
        self.held.remove(target);
        self.run.say(Style::Good, format!("continued {}", names.join(", ")));
        Ok(())
    }

    /// Cuts processes off. They may be replaced, and then lose their last moments, as if they hung.
    async fn cut(&mut self, target: &Target, way: CutDirection) -> anyhow::Result<()> {
        let names = self.impair(target).await?;
        for name in &names {
            self.machines()?.cut(name, way).await?;
            self.cut.insert(name.clone());
        }
        self.run.say(Style::Bad, format!("cut off {}", names.join(", ")));
        Ok(())
    }

    /// Lets processes run for only a share of the time. If they are too slow, they may be replaced.
    async fn slow(&mut self, target: &Target, share: Percent) -> anyhow::Result<()> {
        for name in self.impair(target).await? {
            let slowed = Slowed::new(self.pid(&name)?, share);
            self.slowed.insert(name, slowed);
        }
        Ok(())
    }

    /// Records that these processes are about to be cut off or slowed down.
    async fn impair(&mut self, target: &Target) -> anyhow::Result<Vec<String>> {
        self.run.has_failed_process.set(true);
        let names = self.names(target).await?;
        self.record_possible_losses(&names).await?;
        self.run.impaired.borrow_mut().extend(names.iter().cloned());
        self.held.insert(target.clone(), names.clone());
        Ok(names)
    }

    /// Reconnects processes, and lets them run at full speed.
    async fn restore_process(&mut self, names: &[String]) -> anyhow::Result<()> {
        for name in names {
            self.slowed.remove(name);
            if self.cut.remove(name) {
                self.machines()?.mend(name).await?;
            }
            self.run.impaired.borrow_mut().remove(name);
        }
        self.run.say(Style::Good, format!("at full speed and connected: {}", names.join(", ")));
        Ok(())
    }

    fn machines(&mut self) -> anyhow::Result<&mut Machines> {
        self.processes.machines().context("the processes are not separate machines")
    }

    /// Ends those of the processes that run, and starts all of them.
    async fn restart(&mut self, names: &[String]) -> anyhow::Result<()> {
        self.record_possible_losses(names).await?;
        let running: Vec<_> = names.iter().filter(|name| self.pids.contains_key(*name)).cloned().collect();
        for name in &running {
            self.run.note_down(name);
            self.slowed.remove(name);
            if self.stopped.remove(name) {
                self.signal(name, Signal::CONT)?;
            }
            self.signal(name, Signal::TERM)?;
        }
        for name in &running {
            self.until_gone(name).await?;
        }
        for name in names {
            let subcommand = targets::process(self.run.plan, name).subcommand();
            let pid = self.processes.start_again(name, subcommand, &super::super::files_of(self.run.plan, name))?;
            self.pids.insert(name.clone(), pid);
            self.run.down.borrow_mut().remove(name);
        }
        self.run.seal_losses();
        self.run.say(Style::Good, format!("started {}", names.join(", ")));
        Ok(())
    }

    /// Restarts processes one after another. A primary with a replica hands over to it first.
    async fn roll(&mut self, target: &Target) -> anyhow::Result<()> {
        for name in self.names(target).await? {
            if let Process::Node(region, _) = targets::process(self.run.plan, &name) {
                let shards = targets::shards(self.run, region).await?;
                let heir =
                    shards.iter().find(|(primary, _)| *primary == name).and_then(|(_, replicas)| replicas.first());
                if let Some(heir) = heir {
                    self.fail_over(heir).await?;
                }
            }
            self.restart(std::slice::from_ref(&name)).await?;
            let index = targets::index_of(self.run.plan, target.region.as_str())?;
            let well = time::timeout(limits::ROLL_MAX, self.clear_error_when_heard(index)).await;
            well.with_context(|| format!("{} is not healthy after the restart of {name}", target.region))?;
        }
        Ok(())
    }

    /// Waits until a region serves its slots, its replicas follow, and all its nodes know its gateways.
    async fn clear_error_when_heard(&self, index: usize) {
        let (plan, clusters) = (self.run.plan, self.run.clusters);
        let region = &plan.regions[index];
        loop {
            time::sleep(limits::COMPARE_EVERY).await;
            let snapshot = Snapshot::take(plan, clusters).await;
            let missing = match &clusters[index] {
                Some(cluster) => cluster.missing(&region.nodes).await,
                None => Vec::new(),
            };
            let gateways = snapshot.gateways_of(plan, index).iter();
            let attached = gateways.map(|gateway| gateway.as_ref().map_or(0, |gateway| gateway.attached()));
            let are_known = attached.into_iter().all(|attached| attached == region.nodes.len());
            let place = u8::try_from(index).map(RegionIndex).expect("limits::REGIONS fits");
            if missing.is_empty() && are_known && watch::is_well(self.run, &snapshot, place) {
                return;
            }
        }
    }

    async fn fail_over(&self, replica: &str) -> anyhow::Result<()> {
        let Process::Node(region, node) = targets::process(self.run.plan, replica) else {
            bail!("{replica} is a gateway");
        };
        if let Some(cluster) = &self.run.clusters[region] {
            // On a slow machine, a restart just before may not be over. After the limit, the command says what is
            // wrong.
            let (nodes, until) = (&self.run.plan.regions[region].nodes, time::Instant::now() + limits::AGREE_MAX);
            let is_about_it = |missing: &String| missing.split(' ').next() == Some(replica);
            while time::Instant::now() < until && cluster.missing(nodes).await.iter().any(is_about_it) {
                time::sleep(limits::COMPARE_EVERY).await;
            }
        }
        self.operate(region, &["failover", &node.redis.to_string()]).await?;
        self.run.say(Style::Plain, format!("{replica} is the primary"));
        Ok(())
    }

    /// Runs an operator command for a region, through a node that answers. A node that has just started may not answer
    /// yet.
    async fn operate(&self, region: usize, words: &[&str]) -> anyhow::Result<()> {
        let nodes = self.run.plan.regions[region].nodes.iter();
        for node in nodes.filter(|node| self.run.is_fit(&node.name)) {
            if TcpStream::connect(node.bus.unwrap_or(node.redis)).await.is_ok() {
                return commands::operate(&self.run.plan.file(&node.name, "toml"), words).await;
            }
        }
        bail!("no node of the region answers")
    }

    async fn set_clocks(&mut self, target: &Target, offset: Offset) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        self.configure(&names, ("clock", "offset"), &offset.to_string())?;
        let place = targets::index_of(self.run.plan, target.region.as_str())?;
        if let Some(skew) = self.run.history.borrow_mut().skews.get_mut(place) {
            let ms = offset.as_nanos() / 1_000_000;
            (skew.least_ms, skew.most_ms) = (skew.least_ms.min(ms), skew.most_ms.max(ms));
        }
        self.restart(&names).await
    }

    /// Sets a key in the configuration files of these processes. It takes effect when they start next.
    fn configure(&self, names: &[String], (section, key): (&str, &str), value: &str) -> anyhow::Result<()> {
        for name in names {
            let file = self.run.plan.file(name, "toml");
            let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
            let table = config.entry(section).or_insert_with(|| toml::Value::Table(toml::Table::new()));
            let table = table.as_table_mut().with_context(|| format!("`{section}` is no section"))?;
            table.insert(key.to_owned(), toml::Value::String(value.to_owned()));
            fs::write(&file, toml::to_string(&config)?)?;
        }
        Ok(())
    }

    /// Lets all writes of these processes to files fail, as on a full disk.
    async fn fill(&mut self, target: &Target) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        for name in &names {
            self.limit_files(name, Some(0))?;
        }
        self.held.insert(target.clone(), names);
        Ok(())
    }

    /// Lets writes to files succeed again. The processes keep their names until they are restarted, since the full disk
    /// may have ended them, or be about to.
    async fn free(&self, target: &Target) -> anyhow::Result<()> {
        let names = self.names(target).await?;
        names.iter().filter(|name| self.pids.contains_key(*name)).try_for_each(|name| self.limit_files(name, None))
    }

    /// Sets the file size limit of a process. With 0 all its writes to files fail; with `None` they succeed.
    fn limit_files(&self, name: &str, most: Option<u64>) -> anyhow::Result<()> {
        let limit = Rlimit { current: most, maximum: None };
        prlimit(Some(self.pid(name)?), Resource::Fsize, limit).with_context(|| format!("limits of {name}"))?;
        Ok(())
    }

    /// Records what may be lost with those of the processes that run.
    async fn record_possible_losses(&self, names: &[String]) -> anyhow::Result<()> {
        let running: Vec<_> = names.iter().filter(|name| self.pids.contains_key(*name)).cloned().collect();
        losses::record_possible_losses(self.run, &running, None).await
    }

    async fn until_gone(&mut self, name: &str) -> anyhow::Result<()> {
        let Some(pid) = self.pids.remove(name) else { return Ok(()) };
        loop {
            let ended = match time::timeout(limits::END_MAX, self.processes.next_ended()).await {
                Ok(ended) => ended,
                Err(_) => {
                    self.run.say(Style::Warn, format!("{name} does not end, and is killed"));
                    kill_process(id(pid)?, Signal::KILL)?;
                    let ended = time::timeout(limits::END_MAX, self.processes.next_ended()).await;
                    ended.with_context(|| format!("{name} (pid {pid}) does not end"))?
                }
            };
            if ended.pid == pid {
                return Ok(());
            }
            self.record_death(ended).await;
        }
    }

    /// Records an unexpected death, unless the director has ended the process itself.
    async fn record_death(&mut self, ended: Ended) {
        if self.pids.get(&ended.name) != Some(&ended.pid) {
            return;
        }
        self.slowed.remove(&ended.name);
        let names = [ended.name.clone()];
        if !self.run.note_down(&ended.name) {
            // The process was killed along with others.
            self.pids.remove(&ended.name);
            return;
        }
        self.run.say(Style::Bad, describe_ended(&ended));
        // The process may have been a primary until now.
        let at = self.run.time_of(ended.at);
        if let Err(error) = losses::record_possible_losses(self.run, &names, Some(at)).await {
            self.run.say(Style::Warn, format!("it is unknown what was lost with {}: {error:#}", ended.name));
        }
        self.run.seal_losses();
        self.pids.remove(&ended.name);
    }

    fn signal(&self, name: &str, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid(name)?, signal).with_context(|| format!("cannot send {signal:?} to {name}"))
    }

    fn pid(&self, name: &str) -> anyhow::Result<Pid> {
        let pid = self.pids.get(name).copied();
        id(pid.with_context(|| format!("{name} does not run"))?)
    }
}

fn id(pid: u32) -> anyhow::Result<Pid> {
    let id = i32::try_from(pid).ok().and_then(Pid::from_raw);
    ensure!(id.is_some(), "{pid} is no process id");
    Ok(id.expect("it was just checked"))
}
