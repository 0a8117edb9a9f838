//! Three regions with a replica each, whose links deliver at random times.

use node_store::Store;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::support::{
    at_ms,
    nodes::{Link, links, node, replica_among, tend},
};

pub(super) struct Nodes {
    pub(super) primaries: [Store; 3],
    replicas: [Store; 3],
}

pub(super) struct Regions<'s> {
    nodes: &'s Nodes,
    links: Vec<Link<'s>>,
    copies: Vec<Link<'s>>,
    pub(super) random: Pcg64Mcg,
    pub(super) ms: u64,
    /// The region that hears nothing, and is not heard.
    cut: Option<usize>,
}

impl Nodes {
    pub(super) fn new() -> Self {
        let primaries = [1, 2, 3].map(|id| node(id, 3, 64));
        Self { replicas: primaries.each_ref().map(|primary| replica_among(primary, 3)), primaries }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Store> {
        self.primaries.iter().chain(&self.replicas)
    }
}

impl<'s> Regions<'s> {
    pub(super) fn new(nodes: &'s Nodes, seed: u64) -> Self {
        let copies = nodes.primaries.iter().zip(&nodes.replicas).map(|(from, to)| Link::new(from, to, 1)).collect();
        let (links, random) = (links(&nodes.primaries.each_ref(), 1), Pcg64Mcg::seed_from_u64(seed));
        let mut regions = Self { nodes, links, copies, random, ms: 1, cut: None };
        regions.rest(2);
        regions
    }

    /// Lets some time pass, in which some links deliver and some nodes do their periodic work. Returns a primary.
    pub(super) fn step(&mut self) -> &'s Store {
        self.ms += [1, 1, 3, 20, 150, 700][self.random.random_range(0..6)];
        if self.random.random_ratio(1, 40) {
            self.cut = self.cut.xor(Some(self.random.random_range(0..3)));
        }
        let cut = self.cut.map(|index| self.nodes.primaries[index].origin());
        for link in self.links.iter_mut().filter(|link| ![link.from, link.to].iter().any(|it| Some(it.origin()) == cut))
        {
            match self.random.random_range(0..40) {
                0 => *link = Link::new(link.from, link.to, self.ms),
                1..20 => link.flow(self.ms),
                // A report may overtake records.
                20..28 => link.report(self.ms),
                _ => {}
            }
        }
        for index in 0..3 {
            if self.random.random() {
                self.tend(index);
            }
        }
        self.ms += 1;
        &self.nodes.primaries[self.random.random_range(0..3)]
    }

    /// Lets all links work for some seconds.
    pub(super) fn rest(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.ms += 1_000;
            (0..3).for_each(|_| self.links.iter_mut().for_each(|link| link.flow(self.ms)));
            (0..3).for_each(|index| self.tend(index));
        }
    }

    fn tend(&mut self, index: usize) {
        let (primary, replica) = (&self.nodes.primaries[index], &self.nodes.replicas[index]);
        self.copies[index].flow(self.ms);
        tend(primary, self.ms);
        if self.random.random() {
            replica.settings().set_frontier(primary.settings().frontier());
            for index in 0..replica.stripes() {
                let mut stripe = replica.lock(index);
                stripe.sweep(at_ms(self.ms).wall, usize::MAX);
                while stripe.collect(100) {}
            }
        }
    }
}
