//! The command against a real S3 server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use crate::fixture::{Fixture, records};
use crate::server::Server;

#[test]
fn every_command_works_on_s3() {
    let Some(server) = Server::find("every_command_works_on_s3") else { return };
    let it = Fixture::on(&server);
    it.append("log", 1..=10);
    assert_eq!(it.json("run log URL --once")["archived_seq"], 10);
    assert_eq!(it.json("status URL")["archived_seq"], 10);
    assert_eq!(it.json("verify URL")["records"], 10);
    assert_eq!(it.json("prune URL --keep 1h --execute")["entries"], 0);
    assert_eq!(it.json("fence URL")["archived_seq"], 10);
    it.json("restore URL new");
    assert_eq!(it.contents("new"), records(1..=10));
}

#[test]
fn wrong_credentials_are_reported_and_not_shown() {
    let Some(server) = Server::find("wrong_credentials_are_reported_and_not_shown") else { return };
    let wrong_secret = Server { secret: "wrong-secret".into(), ..server.clone() };
    for server in [wrong_secret, Server { key: "wrong-key".into(), ..server }] {
        let it = Fixture::on(&server);
        it.append("log", 1..=1);
        for line in ["run log URL", "status URL", "restore URL new"] {
            let message = it.refuses(1, line, "403");
            assert!(!message.contains(&server.secret) && !message.contains(&server.key));
        }
    }
}

#[test]
fn a_missing_bucket_is_reported() {
    let Some(server) = Server::find("a_missing_bucket_is_reported") else { return };
    let it = Fixture::on(&Server { bucket: "missing".into(), ..server });
    it.append("log", 1..=1);
    for line in ["run log URL", "status URL", "restore URL new"] {
        it.refuses(1, line, "NoSuchBucket");
    }
}

#[test]
fn secrets_and_control_characters_in_a_reply_are_not_printed() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let [bucket, key, secret] = ["bucket", "the-key", "the-secret"].map(str::to_owned);
    let server = Server { address: listener.local_addr().unwrap(), bucket, key, secret };
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let body = "\u{1b}[2J the-key the-secret";
            let head = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length";
            let _ = write!(stream, "{head}: {}\r\n\r\n{body}", body.len());
        }
    });
    let message = Fixture::on(&server).refuses(1, "status URL", "[2J [redacted] [redacted]");
    assert!(!message.contains('\u{1b}'), "{message}");
}
