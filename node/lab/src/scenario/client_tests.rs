//! Tests of the client, against sockets that play nodes.

use node_protocol::resp::Value;
use scenario::{history::Key, load::Failure};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::client::{Client, redirection};

const KEY: Key = Key::new(scenario::history::Kind::Shared, 0);

#[test]
fn redirections_name_the_next_node() {
    assert_eq!(redirection("MOVED 3999 127.0.0.1:6381"), Some("127.0.0.1:6381".parse().unwrap()));
    assert_eq!(redirection("ASK 3999 127.0.0.1:6381"), Some("127.0.0.1:6381".parse().unwrap()));
    assert_eq!(redirection("CLUSTERDOWN The cluster is down"), None);
}

#[tokio::test]
async fn a_client_follows_redirections_and_separates_refused_from_lost() {
    let [first, second] = [TcpListener::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0")];
    let (first, second) = (first.await.unwrap(), second.await.unwrap());
    let addresses = [first.local_addr().unwrap(), second.local_addr().unwrap()];
    let moved = format!("-MOVED 1 {}\r\n", addresses[1]);
    let nodes = async {
        let (mut stream, _) = first.accept().await.unwrap();
        read(&mut stream).await;
        stream.write_all(moved.as_bytes()).await.unwrap();
        let (mut stream, _) = second.accept().await.unwrap();
        read(&mut stream).await;
        stream.write_all(b"$-1\r\n").await.unwrap();
        // The next request gets no answer.
        read(&mut stream).await;
    };
    let client = async {
        let mut client = Client::new(addresses.to_vec());
        let answer = client.ask(KEY, &["GET", "key"]).await.unwrap();
        assert_eq!((answer.value, answer.node), (Value::Null, addresses[1]));
        assert!(matches!(client.ask(KEY, &["GET", "key"]).await, Err(Failure::Unknown(_))));
        assert_eq!(client.refusals, [("MOVED".to_owned(), 1)].into());
    };
    tokio::join!(nodes, client);
    drop((first, second));
    let refused = Client::new(addresses.to_vec()).ask(KEY, &["GET", "key"]).await;
    assert!(matches!(refused, Err(Failure::Refused(_))), "no node listens, so nothing was sent");
}

async fn read(stream: &mut tokio::net::TcpStream) {
    let mut request = [0; 64];
    assert!(stream.read(&mut request).await.unwrap() > 0);
}
