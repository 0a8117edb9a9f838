//! The packets between members. They are foca's packets, decoded here before foca sees them.
//!
//! A packet is a header (sender, receiver, kind) and news of members, encoded with postcard. foca trusts everything
//! that it can decode, so input from outside is bounded here. Every item in a packet has a fixed greatest size, so the
//! limit on the packet limits everything in it.

use bytes::{Buf, BufMut, Bytes};
use foca::{Codec, Header, Member, Message, PostcardCodec};

use super::{GossipError, identity::Identity};
use crate::limits::GOSSIP_PACKET_BYTES_MAX;

/// A decoded packet.
#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub(super) header: Header<Identity>,
    pub(super) news: Vec<Member<Identity>>,
}

impl Packet {
    /// Returns a packet that this process creates itself.
    pub(super) const fn new(
        from: Identity,
        to: Identity,
        message: Message<Identity>,
        news: Vec<Member<Identity>>,
    ) -> Self {
        // foca does not expose the sender's incarnation. Zero has no effect, like any lower incarnation.
        Self { header: Header { src: from, src_incarnation: 0, dst: to, message }, news }
    }

    /// Decodes a packet from outside.
    pub(super) fn read(mut bytes: &[u8]) -> Result<Self, GossipError> {
        if bytes.len() > GOSSIP_PACKET_BYTES_MAX {
            return Err(GossipError::TooLong(bytes.len()));
        }
        let header = PostcardCodec.decode_header(&mut bytes).map_err(|_| GossipError::Malformed)?;
        let bears_news = !matches!(header.message, Message::Announce | Message::TurnUndead);
        if matches!(header.message, Message::Broadcast) || (!bears_news && !bytes.is_empty()) {
            return Err(GossipError::Malformed);
        }
        let count = if bytes.is_empty() { 0 } else { bytes.try_get_u16().map_err(|_| GossipError::Malformed)? };
        // No capacity is reserved, since the count may be wrong.
        let mut news = Vec::new();
        for _ in 0..count {
            news.push(PostcardCodec.decode_member(&mut bytes).map_err(|_| GossipError::Malformed)?);
        }
        if bytes.is_empty() { Ok(Self { header, news }) } else { Err(GossipError::Malformed) }
    }

    /// Encodes the packet; returns `None` if it is too long.
    pub(super) fn write(&self) -> Option<Bytes> {
        let mut bytes = Vec::with_capacity(256).limit(GOSSIP_PACKET_BYTES_MAX);
        PostcardCodec.encode_header(&self.header, &mut bytes).ok()?;
        if !self.news.is_empty() {
            if bytes.remaining_mut() < size_of::<u16>() {
                return None;
            }
            bytes.put_u16(u16::try_from(self.news.len()).ok()?);
            self.news.iter().try_for_each(|member| PostcardCodec.encode_member(member, &mut bytes)).ok()?;
        }
        Some(bytes.into_inner().into())
    }

    /// Returns the third node that the message concerns, if there is one.
    pub(super) const fn third(&self) -> Option<Identity> {
        match &self.header.message {
            Message::PingReq { target: third, .. }
            | Message::IndirectPing { origin: third, .. }
            | Message::IndirectAck { target: third, .. }
            | Message::ForwardedAck { origin: third, .. } => Some(*third),
            _ => None,
        }
    }

    /// Returns the identities of the receiving node that the packet mentions or is addressed to.
    pub(super) fn receiver_identities(&self) -> impl Iterator<Item = Identity> {
        let node = self.header.dst.node;
        let told = self.news.iter().map(|member| *member.id()).filter(move |identity| identity.node == node);
        told.chain([self.header.dst])
    }
}
