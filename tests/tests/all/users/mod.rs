//! Users and their permissions, on real processes.

mod cluster;
mod generated;
mod node;
mod table;

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use anyhow::{Result, ensure};
use meridian_tests::{DEADLINE, until};
use node_protocol::resp::{Value, value::Decoder};

/// A region of two primaries, each with a proxy port.
const TWO_SHARDS: &[&str] =
    &["--regions=us-east", "--primaries=2", "--replicas=0", "--node-set=cluster.proxy=127.0.0.1:0"];

/// A connection that shows errors like any other reply.
struct Wire {
    stream: TcpStream,
    decoder: Decoder,
    input: Vec<u8>,
}

impl Wire {
    /// Connects as soon as the port is open.
    fn connect(address: &str) -> Result<Self> {
        let stream = until(&format!("{address} accepts clients"), || Ok(Some(TcpStream::connect(address)?)))?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, decoder: Decoder::default(), input: Vec::new() })
    }

    /// Connects, and logs in with a name and a password.
    fn log_in(address: &str, login: &str) -> Result<Self> {
        let mut wire = Self::connect(address)?;
        wire.gives(&format!("AUTH {login}"), "OK")?;
        Ok(wire)
    }

    fn send<W: AsRef<[u8]>>(&mut self, requests: &[Vec<W>]) -> Result<()> {
        let mut pipeline = redis::pipe();
        for words in requests {
            pipeline.add_command(redis::Cmd::new());
            words.iter().for_each(|word| _ = pipeline.arg(word.as_ref()));
        }
        Ok(self.stream.write_all(&pipeline.get_packed_pipeline())?)
    }

    fn receive(&mut self) -> Result<Value> {
        loop {
            let decoded = self.decoder.decode(&self.input)?;
            self.input.drain(..decoded.consumed);
            if let Some(value) = decoded.value {
                return Ok(value);
            }
            let mut bytes = [0; 16 << 10];
            let count = self.stream.read(&mut bytes)?;
            ensure!(count > 0, "the connection has ended");
            self.input.extend(&bytes[..count]);
        }
    }

    /// Sends a pipeline, and returns its replies.
    fn exchange<W: AsRef<[u8]>>(&mut self, requests: &[Vec<W>]) -> Result<Vec<Value>> {
        self.send(requests)?;
        requests.iter().map(|_| self.receive()).collect()
    }

    /// Sends words that are separated by blanks, and returns the reply as text.
    fn ask(&mut self, request: &str) -> Result<String> {
        self.send(&[request.split(' ').collect()])?;
        Ok(text(&self.receive()?))
    }

    /// Sends a request, and checks how its reply begins.
    fn gives(&mut self, request: &str, start: &str) -> Result<()> {
        let reply = self.ask(request)?;
        ensure!(reply.starts_with(start), "`{request}` got `{reply}` instead of `{start}`");
        Ok(())
    }

    /// Waits until the node closes the connection without sending anything.
    fn until_closed(&mut self) -> Result<()> {
        ensure!(self.stream.read(&mut [0])? == 0, "the client got a reply");
        Ok(())
    }
}

/// Returns the texts and numbers of a reply, separated by blanks. An error begins with a minus.
fn text(value: &Value) -> String {
    match value {
        Value::Simple(bytes) | Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Error(bytes) => format!("-{}", String::from_utf8_lossy(bytes)),
        Value::Integer(number) => number.to_string(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}
