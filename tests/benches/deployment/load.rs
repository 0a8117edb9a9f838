//! The requests of the benchmark.

use std::io::Write;

use rand::{RngExt, SeedableRng, distr::Alphanumeric};
use rand_pcg::Pcg64Mcg;

/// More keys than fit into the memory of a server.
pub(crate) const KEYS: u32 = 500_000;
const VALUE_BYTES: usize = 500;

/// A mixture of GET and SET with an expiry.
pub(crate) struct Load {
    /// The share of GET.
    reads: f64,
    /// Random letters, of which each value is a part. They cannot be compressed.
    text: Vec<u8>,
}

impl Load {
    pub(crate) fn new(reads: f64) -> Self {
        Self { reads, text: Pcg64Mcg::seed_from_u64(0).sample_iter(Alphanumeric).take(1 << 20).collect() }
    }

    /// Appends a request. Keys follow Zipf's law: the key of rank `n` is `n` times as rare as the first.
    pub(crate) fn write(&self, random: &mut Pcg64Mcg, out: &mut Vec<u8>) {
        let rank = f64::from(KEYS).powf(random.random()) as u32;
        if random.random_bool(self.reads) {
            _ = write!(out, "*2\r\n$3\r\nGET\r\n$16\r\nkey:{rank:012}\r\n");
        } else {
            self.write_set(rank, random, out);
        }
    }

    pub(crate) fn write_set(&self, rank: u32, random: &mut Pcg64Mcg, out: &mut Vec<u8>) {
        let start = random.random_range(0..self.text.len() - VALUE_BYTES);
        _ = write!(out, "*5\r\n$3\r\nSET\r\n$16\r\nkey:{rank:012}\r\n${VALUE_BYTES}\r\n");
        out.extend_from_slice(&self.text[start..start + VALUE_BYTES]);
        out.extend_from_slice(b"\r\n$2\r\nEX\r\n$4\r\n3600\r\n");
    }
}
