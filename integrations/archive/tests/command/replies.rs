//! Replies of S3-compatible servers that the client maps to errors of its own.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use crate::fixture::{Fixture, records};
use crate::server::Server;

/// The status and the body of the reply to a request for the local archive `dir`. It ignores
/// ranges, and refuses every PUT with a 409 that has the `code`.
fn reply(dir: &Path, method: &str, target: &str, code: &str) -> (u16, Vec<u8>) {
    let url = url::Url::parse(&format!("http://127.0.0.1{target}")).unwrap();
    let query = |name| url.query_pairs().find(|it| it.0 == name).map(|it| it.1.into_owned());
    if method == "PUT" {
        return (409, format!("<Error><Code>{code}</Code></Error>").into());
    }
    let Some(prefix) = query("prefix") else {
        let object = std::fs::read(dir.join(url.path().strip_prefix("/bucket/").unwrap()));
        return object.map_or((404, Vec::new()), |bytes| (200, bytes));
    };
    let (folder, after) = (dir.join(&prefix), query("start-after").unwrap_or_default());
    let names = if folder.is_dir() { support::files(&folder) } else { Vec::new() };
    let keys = names.iter().map(|name| format!("{prefix}{name}")).filter(|key| *key > after);
    let listed = keys.map(|key| {
        let size = std::fs::metadata(dir.join(&key)).unwrap().len();
        let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>")
    });
    (200, format!("<ListBucketResult>{}</ListBucketResult>", listed.collect::<String>()).into())
}

fn serve(mut stream: TcpStream, dir: &Path, code: &str) -> std::io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
    let lines: Vec<_> = lines.collect();
    let length = lines.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let mut words = lines.iter().flat_map(|it| it.split(' '));
    let (Some(method), Some(target)) = (words.next(), words.next()) else { return Ok(()) };
    let (status, body) = reply(dir, method, target, code);
    let headers =
        "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
    write!(stream, "HTTP/1.1 {status} \r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len())?;
    stream.write_all(if method == "HEAD" { &[] } else { &body })
}

/// An archive of records 1 to 10 behind such a server, which ends with the test's process.
fn served(code: &'static str) -> Fixture {
    let (mut it, listener) = (Fixture::archived(), TcpListener::bind("127.0.0.1:0").unwrap());
    let [bucket, key, secret, name] = ["bucket", "dummy", "dummy", "mock"].map(String::from);
    let server = Server { address: listener.local_addr().unwrap(), bucket, key, secret, name };
    (it.url, it.server) = (server.url("archive"), Some(server));
    let dir: PathBuf = it.path("");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The client closes a connection whose reply it rejects.
            let _may_be_closed = serve(stream, &dir, code);
        }
    });
    it
}

#[test]
fn a_server_that_ignores_ranges_can_be_restored_from() {
    let it = served("Conflict");
    it.json("restore URL new --retry-for 0");
    assert_eq!(it.contents("new"), records(1..=10));
}

#[test]
fn a_conflict_that_is_not_an_existing_object_is_quoted() {
    let (_, said) = served("ContainerDisabled").exits(1, "fence URL");
    assert!(
        said.contains("ContainerDisabled") && said.contains("state of the container"),
        "{said}"
    );
    let (_, said) = served("Unheard").exits(1, "fence URL --retry-for 0");
    assert!(said.contains("409 Conflict: Unheard") && said.contains("reachable"), "{said}");
}
