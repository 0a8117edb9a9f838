//! HyperLogLog: a string that estimates how many different elements were added. Its bytes are those of Redis.
//!
//! ```text
//! sketch = "HYLL", 0 for dense or 1 for sparse, three unused bytes, a cached count (8 bytes), registers
//! dense  = 16,384 registers of 6 bits, from the lowest bit of each byte on
//! sparse = runs: 00nnnnnn or 01nnnnnn nnnnnnnn for n + 1 zeros, 1vvvvvnn for n + 1 registers with the value v + 1
//! ```
//!
//! The cached count is little-endian, and stale if its highest bit is set. It is never renewed here, so a read writes
//! nothing, and all regions have the same bytes.
//!
//! The estimate is that of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).

use std::cell::Cell;

use xxhash_rust::xxh3::xxh3_128;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The greatest value that an element gives a register.
const RANK_MAX: usize = (u64::BITS - INDEX_BITS) as usize + 1;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
/// A longer sketch is dense, as with Redis's default.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;
const STALE: u8 = 0x80;

/// Why a string cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSketch {
    /// It has another header.
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    Foreign,
    /// Its runs do not add up.
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Damaged,
}

/// The index of a register, and a value other than zero.
pub type Register = (u16, u8);

/// A string with a valid header.
#[derive(Clone, Copy, Debug)]
pub struct Sketch<'a>(&'a [u8]);

impl<'a> Sketch<'a> {
    /// A sketch without elements.
    pub const EMPTY: Self = Self(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff");

    /// Checks the header.
    ///
    /// # Errors
    /// [`BadSketch::Foreign`].
    pub fn new(bytes: &'a [u8]) -> Result<Self, BadSketch> {
        let is_dense = bytes.starts_with(b"HYLL\0") && bytes.len() == DENSE_BYTES;
        let is_sparse = bytes.starts_with(b"HYLL\x01") && bytes.len() >= HEADER_BYTES;
        if is_dense || is_sparse { Ok(Self(bytes)) } else { Err(BadSketch::Foreign) }
    }

    /// Returns the string.
    pub const fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns whether any of these registers is greater than its own.
    ///
    /// # Errors
    /// [`BadSketch::Damaged`].
    pub fn is_raised_by(self, registers: &[Register]) -> Result<bool, BadSketch> {
        if self.is_dense() {
            return Ok(registers.iter().any(|(index, value)| dense_value(self.0, *index) < *value));
        }
        let held = self.registers()?;
        let next = |register: &Register| held.get(held.partition_point(|held| held < register));
        Ok(registers.iter().any(|register| next(register).is_none_or(|(index, _)| *index != register.0)))
    }

    /// Returns the string with these registers raised.
    ///
    /// # Errors
    /// [`BadSketch::Damaged`].
    pub fn with(self, registers: &[Register]) -> Result<Vec<u8>, BadSketch> {
        if self.is_dense() {
            let mut bytes = self.0.to_vec();
            raise_dense(&mut bytes, registers);
            return Ok(bytes);
        }
        Ok(encode(&united(self.registers()?, registers), false))
    }

    fn registers(self) -> Result<Vec<Register>, BadSketch> {
        let mut registers = Vec::with_capacity(self.0.len());
        self.visit(|register| registers.push(register)).map(|()| registers)
    }

    /// Returns the estimate.
    ///
    /// # Errors
    /// [`BadSketch::Damaged`].
    pub fn count(self) -> Result<u64, BadSketch> {
        if let Some(cached) = self.0[..HEADER_BYTES].last_chunk::<8>().filter(|cached| cached[7] & STALE == 0) {
            return Ok(u64::from_le_bytes(*cached));
        }
        thread_local! {
            /// Recent estimates, by the hashes of their sketches. A hash takes a fiftieth of the time of an estimate.
            static RECENT: [Cell<(u128, u64)>; 64] = const { [const { Cell::new((0, 0)) }; 64] };
        }
        let hash = xxh3_128(self.0);
        RECENT.with(|recent| {
            let known = &recent[hash as usize % recent.len()];
            if known.get().0 != hash {
                let mut histogram = [0; 64];
                self.visit(|(_, value)| histogram[usize::from(value)] += 1)?;
                known.set((hash, estimate(&histogram)));
            }
            Ok(known.get().1)
        })
    }

    const fn is_dense(self) -> bool {
        self.0[4] == 0
    }

    /// Visits the registers that are not zero, in their order.
    fn visit(self, mut visit: impl FnMut(Register)) -> Result<(), BadSketch> {
        if self.is_dense() {
            let fours = self.0[HEADER_BYTES..].as_chunks().0.iter().map(|&[a, b, c]| u32::from_le_bytes([a, b, c, 0]));
            let values = fours.flat_map(|four| [0, 6, 12, 18].map(|shift| (four >> shift) as u8 & 63));
            (0..).zip(values).filter(|(_, value)| *value > 0).for_each(visit);
            return Ok(());
        }
        let (mut bytes, mut index) = (self.0[HEADER_BYTES..].iter().map(|byte| usize::from(*byte)), 0);
        while let Some(byte) = bytes.next().filter(|_| index <= REGISTERS) {
            index += 1 + match byte >> 6 {
                0 => byte,
                1 => (byte & 63) << 8 | bytes.next().ok_or(BadSketch::Damaged)?,
                _ => {
                    let run = index..REGISTERS.min(index + (byte & 3) + 1);
                    run.for_each(|index| visit((index as u16, (byte >> 2 & 31) as u8 + 1)));
                    byte & 3
                }
            };
        }
        if index == REGISTERS { Ok(()) } else { Err(BadSketch::Damaged) }
    }
}

/// The elements of several sketches.
#[derive(Debug)]
pub struct Union {
    values: Vec<u8>,
    is_dense: bool,
}

impl Default for Union {
    fn default() -> Self {
        Self { values: vec![0; REGISTERS], is_dense: false }
    }
}

impl Union {
    /// Adds the elements of a sketch.
    ///
    /// # Errors
    /// [`BadSketch::Damaged`].
    pub fn add(&mut self, sketch: Sketch<'_>) -> Result<(), BadSketch> {
        self.is_dense |= sketch.is_dense();
        sketch.visit(|(index, value)| self.values[usize::from(index)] = self.values[usize::from(index)].max(value))
    }

    /// Returns the estimate.
    pub fn count(&self) -> u64 {
        let mut histogram = [0; 64];
        self.values.iter().filter(|value| **value > 0).for_each(|value| histogram[usize::from(*value)] += 1);
        estimate(&histogram)
    }

    /// Adds the elements of another union.
    #[must_use]
    pub fn with(mut self, other: &Self) -> Self {
        self.values.iter_mut().zip(&other.values).for_each(|(value, other)| *value = (*value).max(*other));
        Self { is_dense: self.is_dense || other.is_dense, ..self }
    }

    /// Returns the registers that are not zero.
    pub fn registers(&self) -> Vec<Register> {
        (0..).zip(self.values.iter().copied()).filter(|(_, value)| *value > 0).collect()
    }

    /// Returns whether any of the sketches was dense.
    pub const fn is_dense(&self) -> bool {
        self.is_dense
    }

    /// Returns the string.
    pub fn bytes(&self) -> Vec<u8> {
        encode(&self.registers(), self.is_dense)
    }
}

/// Raises registers of a string, unless it is no sketch. The result does not depend on the order or the grouping of such
/// calls. For that, a sketch becomes dense by a length that never shrinks: about 2 % earlier than in Redis.
pub(crate) fn raise(bytes: &mut Vec<u8>, mut registers: Vec<Register>, is_dense: bool) {
    registers.retain(|(index, value)| usize::from(*index) < REGISTERS && (1..=RANK_MAX).contains(&usize::from(*value)));
    let Ok(sketch) = Sketch::new(bytes) else { return };
    let is_raised = sketch.is_raised_by(&registers) == Ok(true);
    if sketch.is_dense() && is_raised {
        raise_dense(bytes, &registers);
    } else if !sketch.is_dense()
        && (is_raised || is_dense)
        && let Ok(held) = sketch.registers()
    {
        let all = united(held, &registers);
        let starts = [0].into_iter().chain(all.iter().map(|(index, _)| index + 1));
        let gaps =
            all.iter().map(|(index, _)| *index).chain([REGISTERS as u16]).zip(starts).map(|(end, start)| end - start);
        let length = all.len() + gaps.map(|gap| usize::from(gap > 0) + usize::from(gap > 64)).sum::<usize>();
        *bytes = encode(&all, is_dense || HEADER_BYTES + length > SPARSE_BYTES_MAX);
    }
}

/// Returns the greatest value of each register, in their order.
fn united(mut registers: Vec<Register>, others: &[Register]) -> Vec<Register> {
    registers.extend(others);
    registers.sort();
    registers.dedup_by(|later, kept| (later.0 == kept.0).then(|| *kept = *later).is_some());
    registers
}

/// Returns the string with these sorted registers.
fn encode(registers: &[Register], is_dense: bool) -> Vec<u8> {
    let (mut bytes, mut next) = (Sketch::EMPTY.0[..HEADER_BYTES].to_vec(), 0);
    let put_zeros = |bytes: &mut Vec<u8>, count: u16| match count {
        0 => {}
        1..=64 => bytes.push(count as u8 - 1),
        _ => bytes.extend((0x4000 | (count - 1)).to_be_bytes()),
    };
    for run in registers.chunk_by(|one, next| (one.0 + 1, one.1) == *next).flat_map(|run| run.chunks(4)) {
        let (index, value) = run[0];
        put_zeros(&mut bytes, index - next);
        bytes.push(0x80 | (value - 1) << 2 | (run.len() as u8 - 1));
        next = index + run.len() as u16;
    }
    put_zeros(&mut bytes, REGISTERS as u16 - next);
    if !is_dense && bytes.len() <= SPARSE_BYTES_MAX && registers.iter().all(|(_, value)| *value <= SPARSE_VALUE_MAX) {
        return bytes;
    }
    let mut bytes = vec![0; DENSE_BYTES];
    bytes[..4].copy_from_slice(b"HYLL");
    raise_dense(&mut bytes, registers);
    bytes
}

/// Returns the byte at which a dense register begins, and the bit in it.
fn place_of(index: u16) -> (usize, usize) {
    (HEADER_BYTES + usize::from(index) * 6 / 8, usize::from(index) * 6 % 8)
}

fn dense_value(bytes: &[u8], index: u16) -> u8 {
    let (at, shift) = place_of(index);
    (u16::from_le_bytes([bytes[at], bytes.get(at + 1).copied().unwrap_or(0)]) >> shift) as u8 & 63
}

fn raise_dense(bytes: &mut [u8], registers: &[Register]) {
    bytes[HEADER_BYTES - 1] |= STALE;
    for &(index, value) in registers {
        let ((at, shift), held) = (place_of(index), dense_value(bytes, index));
        let flips = (u16::from(held ^ held.max(value)) << shift).to_le_bytes();
        bytes[at..].iter_mut().zip(flips).for_each(|(byte, flips)| *byte ^= flips);
    }
}

/// Returns the register that an element raises.
pub fn register_of(element: &[u8]) -> Register {
    let hash = murmur2::murmur64a(element, 0xadc8_3b19);
    ((hash % REGISTERS as u64) as u16, (hash >> INDEX_BITS).trailing_zeros().min(RANK_MAX as u32 - 1) as u8 + 1)
}

/// `histogram` counts the registers with each value other than zero.
fn estimate(histogram: &[u32; 64]) -> u64 {
    let (all, zeros) = (REGISTERS as f64, REGISTERS as u32 - histogram.iter().sum::<u32>());
    let top = all * tau(1.0 - f64::from(histogram[RANK_MAX]) / all);
    let sum = histogram[1..RANK_MAX].iter().rfold(top, |sum, count| (sum + f64::from(*count)) / 2.0);
    (all * all / (2.0 * std::f64::consts::LN_2) / (sum + all * sigma(f64::from(zeros) / all))).round() as u64
}

/// The series `x + Σ x^(2^k) · 2^(k-1)`, which corrects for registers that are zero.
fn sigma(x: f64) -> f64 {
    let terms = (1..32).scan(x, |power, k| Some((*power *= *power, *power * 2_f64.powi(k - 1)).1));
    if x == 1.0 { f64::INFINITY } else { terms.fold(x, |sum, term| sum + term) }
}

/// The series `(1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3`, which corrects for registers that are full.
fn tau(x: f64) -> f64 {
    let terms = (1..64).scan(x, |root, k| Some((*root = root.sqrt(), (1.0 - *root).powi(2) * 2_f64.powi(-k)).1));
    terms.fold(1.0 - x, |sum, term| sum - term).max(0.0) / 3.0
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::{any, proptest},
    };

    use super::{DENSE_BYTES, Sketch, Union, raise, register_of};

    fn of(numbers: std::ops::Range<u32>, step: usize) -> Vec<u8> {
        let elements: Vec<_> = numbers.map(u32::to_be_bytes).collect();
        elements.chunks(step).fold(Sketch::EMPTY.bytes().to_vec(), |bytes, elements| {
            Sketch::new(&bytes).unwrap().with(&elements.iter().map(|it| register_of(it)).collect::<Vec<_>>()).unwrap()
        })
    }

    #[test]
    fn estimate_is_close_however_the_elements_were_added() {
        for count in [0, 1, 10, 1_000, 3_000, 100_000] {
            let (whole, mut union) = (of(0..count, usize::MAX), Union::default());
            for part in [0..count / 2, count / 3..count] {
                union.add(Sketch::new(&of(part, 97)).unwrap()).unwrap();
            }
            let estimate = Sketch::new(&whole).unwrap().count().unwrap();
            assert!(estimate.abs_diff(count.into()) <= u64::from(count) / 50, "{estimate} for {count}");
            assert!(union.count() == estimate && union.bytes() == whole && of(0..count, 97) == whole, "{count}");
            assert_eq!(whole.len() == DENSE_BYTES, count >= 3_000);
        }
    }

    proptest! {
        #[test]
        fn raising_gives_the_same_bytes_in_any_grouping(count in 1_550..1_750_u32, step in 1..200_usize) {
            let registers: Vec<_> = (0..count).map(|number| register_of(&number.to_be_bytes())).collect();
            let [mut whole, mut stepwise] = [(); 2].map(|()| Sketch::EMPTY.bytes().to_vec());
            raise(&mut whole, registers.clone(), false);
            registers.chunks(10 * step).rev().for_each(|part| raise(&mut stepwise, part.to_vec(), false));
            assert_eq!(whole, stepwise);
            assert_eq!(Sketch::new(&whole).unwrap().count(), Sketch::new(&of(0..count, usize::MAX)).unwrap().count());
        }

        #[test]
        fn any_runs_are_refused_or_counted_alike_by_all(runs in vec(any::<u8>(), 0..6), at in 16..40_usize) {
            let mut bytes = of(0..20, 20);
            bytes.splice(at..at + runs.len(), runs);
            let (sketch, mut union) = (Sketch::new(&bytes).unwrap(), Union::default());
            assert_eq!(sketch.count(), union.add(sketch).map(|()| union.count()));
            assert_eq!(sketch.count().is_ok(), sketch.with(&[register_of(b"new")]).is_ok());
        }
    }
}
