//! TCP connections on loopback, with a delay line that adds a round-trip time.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The two ends of a connection. The delay line has no limit on its bandwidth.
pub(super) fn connect(round_trip: Duration) -> io::Result<(TcpStream, TcpStream)> {
    let (near, far) = loopback()?;
    if round_trip.is_zero() {
        return Ok((near, far));
    }
    let (middle, end) = loopback()?;
    forward(far.try_clone()?, middle.try_clone()?, round_trip / 2);
    forward(middle, far, round_trip / 2);
    Ok((near, end))
}

fn loopback() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

/// Copies each byte after `delay`, until either connection ends.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buf = vec![0; 256 << 10];
        while let Ok(len @ 1..) = from.read(&mut buf)
            && sender.send((Instant::now() + delay, buf[..len].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            while let Some(left) = due.checked_duration_since(Instant::now()) {
                thread::park_timeout(left);
            }
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
}
