//! The message in which a receiver asks for values that its region lacks.

use serde_bytes::{ByteBuf, Bytes};

use crate::{
    limits::LACK_FRAME_BYTES_MAX,
    stream::{
        FrameKind, Malformed,
        frame::{put_frame, put_payload, read_payload},
    },
};

/// Keys, as they are stored, whose records the sender has to send again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lack(pub Vec<Box<[u8]>>);

impl Lack {
    /// Appends the frame, unless there is no key.
    pub fn put(&self, out: &mut Vec<u8>) {
        if !self.0.is_empty() {
            let keys: Vec<_> = self.0.iter().map(|key| Bytes::new(key)).collect();
            put_frame(out, FrameKind::Lack, |out| put_payload(out, &keys));
        }
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        if payload.len() > LACK_FRAME_BYTES_MAX {
            return Err(Malformed::FrameTooLong(payload.len(), LACK_FRAME_BYTES_MAX));
        }
        let keys: Vec<ByteBuf> = read_payload("lack", payload)?;
        Ok(Self(keys.into_iter().map(|key| key.into_vec().into()).collect()))
    }
}
