//! Received bytes, divided into frames.

use std::mem;

use bytes::Bytes;

use crate::{
    limits::BUFFER_BYTES_KEPT,
    stream::{FrameKind, Malformed, frame::LENGTH_BYTES},
};

/// See the module documentation.
#[derive(Debug)]
pub struct Inbox {
    bytes: Vec<u8>,
    /// Takes the place of `bytes` after [`put_frames`](Self::put_frames). One of the two is empty.
    shared: Bytes,
    /// The start of the first frame that was not taken yet.
    start: usize,
    frame_bytes_max: usize,
}

impl Inbox {
    /// Creates an inbox that accepts frames of up to `frame_bytes_max` bytes.
    pub const fn new(frame_bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), shared: Bytes::new(), start: 0, frame_bytes_max }
    }

    /// Changes the limit for following frames to `frame_bytes_max` bytes.
    pub const fn allow(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Returns the buffer, to which the shell appends what it reads. Frames that were taken are removed first.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        let start = mem::take(&mut self.start);
        if !self.shared.is_empty() {
            self.bytes.extend_from_slice(&mem::take(&mut self.shared)[start..]);
        } else if start > 0 {
            self.bytes.drain(..start);
        }
        if self.bytes.is_empty() && self.bytes.capacity() > BUFFER_BYTES_KEPT {
            self.bytes = Vec::new();
        }
        &mut self.bytes
    }

    /// Returns whether a whole frame is waiting, or one that is too long.
    pub fn has_frame(&self) -> bool {
        self.frame_at(self.start).is_some()
    }

    /// Takes the next complete frame. Returns its kind and its payload.
    ///
    /// # Errors
    /// [`Malformed`] if the frame announces more bytes than allowed, or has an unknown kind.
    pub fn next_frame(&mut self) -> Result<Option<(FrameKind, &[u8])>, Malformed> {
        let Some((length, rest)) = split_length(&self.all()[self.start..]) else { return Ok(None) };
        if length > self.frame_bytes_max {
            return Err(Malformed::FrameTooLong(length, self.frame_bytes_max));
        }
        let kind = match rest.first() {
            // An unknown kind is reported at once, without waiting for the rest of the frame.
            Some(kind) if length > 0 => FrameKind::read(*kind)?,
            _ if length == 0 => return Err(Malformed::EmptyFrame),
            _ => return Ok(None),
        };
        if rest.len() < length {
            return Ok(None);
        }
        let payload = self.start + LENGTH_BYTES + 1..self.start + LENGTH_BYTES + length;
        self.start = payload.end;
        Ok(Some((kind, &self.all()[payload])))
    }

    /// Removes all that follows the whole frames, and returns it as an inbox with the same limit, in an empty buffer.
    #[must_use]
    pub fn split_off_rest(&mut self, mut bytes: Vec<u8>) -> Self {
        self.buffer();
        let mut end = 0;
        while let Some(next) = self.frame_at(end) {
            end = next;
        }
        bytes.extend(self.bytes.drain(end..));
        Self { bytes, ..Self::new(self.frame_bytes_max) }
    }

    /// Appends frames. If no others are waiting, they are not copied, and batches may keep parts of them.
    pub fn put_frames(&mut self, frames: Bytes) {
        if self.buffer().is_empty() { self.shared = frames } else { self.bytes.extend_from_slice(&frames) }
    }

    /// Returns the buffer of the waiting frames if it may be shared, and an empty one otherwise.
    pub(super) fn shared(&self) -> Bytes {
        self.shared.clone()
    }

    fn all(&self) -> &[u8] {
        if self.shared.is_empty() { &self.bytes } else { &self.shared }
    }

    /// Returns the end of the whole frame at an offset. One that is too long takes all bytes.
    fn frame_at(&self, offset: usize) -> Option<usize> {
        let (length, rest) = split_length(&self.all()[offset..])?;
        if length > self.frame_bytes_max {
            return Some(self.all().len());
        }
        (rest.len() >= length).then_some(offset + LENGTH_BYTES + length)
    }
}

fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    bytes.split_first_chunk::<LENGTH_BYTES>().map(|(length, rest)| (u32::from_be_bytes(*length) as usize, rest))
}
