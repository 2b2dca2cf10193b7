//! The command against a real server, and against ones that only fail.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use ringwal::Log;
use ringwal_archive::Archive;
use ringwal_archive::object_store::memory::InMemory;
use ringwal_archive::object_store::path::Path;
use ringwal_archive::object_store::{ObjectStore, ObjectStoreExt};

use crate::fixture::{Fixture, records};
use crate::server::Server;

#[test]
fn every_command_works_on_s3() {
    let Some(server) = Server::find("every_command_works_on_s3") else { return };
    every_command_works(&server);
}

fn every_command_works(server: &Server) {
    let it = Fixture::on(server);
    it.append("log", 1..=10);
    assert_eq!(it.json("run log URL --once")["archived_seq"], 10);
    assert_eq!(it.json("status URL")["archived_seq"], 10);
    assert_eq!(it.json("verify URL")["records"], 10);
    assert_eq!(it.json("prune URL --keep 1h --execute")["entries"], 0);
    assert_eq!(it.json("fence URL")["archived_seq"], 10);
    it.json("restore URL new");
    assert_eq!(it.contents("new"), records(1..=10));
}

async fn listed(store: &dyn ObjectStore, prefix: &str) -> Vec<Path> {
    store.list(Some(&prefix.into())).map_ok(|it| it.location).try_collect().await.unwrap()
}

#[tokio::test]
async fn entries_are_packed_on_s3_and_restored_from_their_pack() {
    const TEST: &str = "entries_are_packed_on_s3_and_restored_from_their_pack";
    let Some(server) = Server::find(TEST) else { return };
    let (it, store, memory) = (Fixture::on(&server), server.client(), Arc::new(InMemory::new()));
    let log = Log::open(it.path("log")).unwrap();
    let archiver = Archive::new(memory.clone(), &*it.prefix).archiver(log.consumers());
    let archiver = archiver.start().await.unwrap();
    for record in records(1..=1023) {
        archiver.wait_archived(log.append(record).unwrap()).await.unwrap();
    }
    drop((archiver, log));
    let copy = async |path: Path| {
        let bytes = memory.get(&path).await.unwrap().bytes().await.unwrap();
        store.put(&path, bytes.into()).await.unwrap();
    };
    stream::iter(listed(&*memory, &it.prefix).await).for_each_concurrent(16, copy).await;

    // The begin entry of this run completes the pack. A sweep would have to wait for an hour.
    it.json("run log URL --once");
    let name = |number| Ok(format!("{}/log/{number:020}", it.prefix).into());
    let originals = stream::iter(Vec::from_iter((2..=1024).map(name))).boxed();
    store.delete_stream(originals).try_collect::<Vec<_>>().await.unwrap();
    assert_eq!(it.json("verify URL")["records"], 1023);
    it.json("restore URL new --to-seq 1000");
    assert_eq!(it.contents("new"), records(1..=1000));
    // The command can delete too.
    it.json("prune URL --keep 1h --execute");
    assert_eq!(listed(&*store, &format!("{}/clock", it.prefix)).await, []);
}

#[test]
fn wrong_credentials_are_reported_and_not_shown() {
    let Some(server) = Server::find("wrong_credentials_are_reported_and_not_shown") else { return };
    let wrong_secret = Server { secret: "wrongSecretValue".into(), ..server.clone() };
    // In Azure, the counterpart of the key's name is the account, which is no secret.
    let wrong_key = (!server.is_azure()).then(|| Server { key: "wrong-key".into(), ..server });
    for server in [wrong_secret].into_iter().chain(wrong_key) {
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
    let reason = if server.is_azure() { "ContainerNotFound" } else { "NoSuchBucket" };
    let it = Fixture::on(&Server { bucket: "missing".into(), ..server });
    it.append("log", 1..=1);
    for line in ["run log URL", "status URL", "restore URL new"] {
        it.refuses(1, line, reason);
    }
}

/// A server that gives one reply to every request.
fn replying(status: &'static str, body: &'static str) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let [bucket, key, secret, name] = ["bucket", "the-key", "the-secret", ""].map(str::to_owned);
    let server = Server { address: listener.local_addr().unwrap(), bucket, key, secret, name };
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let head = "Connection: close\r\nContent-Length";
            let _ = write!(stream, "HTTP/1.1 {status}\r\n{head}: {}\r\n\r\n{body}", body.len());
        }
    });
    server
}

#[test]
fn secrets_and_control_characters_in_a_reply_are_not_printed() {
    let server = replying("403 Forbidden", "\u{1b}[2J the-key the-secret");
    let message = Fixture::on(&server).refuses(1, "status URL", "[2J [redacted] [redacted]");
    assert!(!message.contains('\u{1b}'), "{message}");
}

#[test]
fn an_outage_is_retried_until_the_time_limit_and_a_refusal_is_not() {
    for (status, is_retried) in [("503 Service Unavailable", true), ("403 Forbidden", false)] {
        let it = Fixture::on(&replying(status, ""));
        it.append("log", 1..=1);
        for line in ["run log URL", "restore URL new", "verify URL"] {
            let message = it.refuses(1, &format!("{line} --retry-for 1ms"), status);
            assert_eq!(message.contains("retrying"), is_retried, "{message}");
        }
    }
}

#[test]
fn every_command_works_with_object_lock() {
    let name = "every_command_works_with_object_lock";
    let Some(server) = Server::find(name) else { return };
    if server.name != "minio" {
        return support::skipped!("{name}: only MinIO is set up with such a bucket");
    }
    every_command_works(&Server { bucket: format!("{}-locked", server.bucket), ..server });
}
