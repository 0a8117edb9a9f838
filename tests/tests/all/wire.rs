//! A connection that shows replies as they are sent, pushes included.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use anyhow::{Result, ensure};
use meridian_tests::DEADLINE;
use node_protocol::resp::{Protocol, Reply, Value, value::Decoder};

pub(crate) struct Wire {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Wire {
    pub(crate) fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Self { stream, input: Vec::new() })
    }

    /// Sends requests at once. Their words are separated by blanks; `~` stands for a blank within a word.
    pub(crate) fn send(&mut self, lines: &[&str]) -> Result<()> {
        let mut bytes = Vec::new();
        let mut requests = Reply::new(&mut bytes, Protocol::Resp2);
        for line in lines {
            requests.array(line.split(' ').count());
            line.split(' ').for_each(|word| requests.text(&word.replace('~', " ")));
        }
        Ok(self.stream.write_all(&bytes)?)
    }

    /// Returns the next reply or push, and its bytes on one line.
    pub(crate) fn receive(&mut self) -> Result<(Value, String)> {
        loop {
            let decoded = Decoder::default().decode(&self.input)?;
            if let Some(value) = decoded.value {
                let bytes: Vec<u8> = self.input.drain(..decoded.consumed).collect();
                return Ok((value, String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")));
            }
            let mut more = [0; 16 * 1024];
            let read = self.stream.read(&mut more)?;
            ensure!(read > 0, "the connection was closed");
            self.input.extend_from_slice(&more[..read]);
        }
    }

    /// Sends a request, and returns what arrives next.
    pub(crate) fn ask(&mut self, line: &str) -> Result<String> {
        self.send(&[line])?;
        Ok(self.receive()?.1)
    }
}
