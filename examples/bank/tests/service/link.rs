//! A relay between a standby and its leader. It can be slow, and it keeps its port while leaders
//! come and go on ports that the system picks.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread;
use std::time::Duration;

pub struct Link {
    pub port: u16,
    leader_port: Arc<Mutex<Option<u16>>>,
    stall: Arc<Mutex<()>>,
}

impl Link {
    /// The link pauses for `delay` before it passes on up to 4 KiB.
    pub fn new(delay: Duration) -> Link {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let leader_port = Arc::default();
        let weak = Arc::downgrade(&leader_port);
        let stall = Arc::<Mutex<()>>::default();
        let shared = Arc::clone(&stall);
        let pause = move || {
            thread::park_timeout(delay);
            drop(shared.lock());
        };
        thread::spawn(move || accept(&listener, &weak, pause));
        Link { port, leader_port, stall }
    }

    /// Passes nothing on while the result lives. Connections stay open.
    pub fn stall(&self) -> MutexGuard<'_, ()> {
        self.stall.lock().unwrap()
    }

    /// Set `None` before the leader ends, because any program may get its port afterwards.
    pub fn lead_to(&self, port: Option<u16>) {
        *self.leader_port.lock().unwrap() = port;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        // The thread ends at the first connection after its `Arc` is gone.
        self.leader_port = Arc::default();
        let _woken = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn accept(
    listener: &TcpListener,
    leader_port: &Weak<Mutex<Option<u16>>>,
    pause: impl Fn() + Clone + Send + 'static,
) {
    for standby in listener.incoming().map(Result::unwrap) {
        let Some(leader_port) = leader_port.upgrade() else { return };
        let port = leader_port.lock().unwrap();
        let leader = port.and_then(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
        let Some(leader) = leader else { continue };
        for (from, to) in [(&standby, &leader), (&leader, &standby)] {
            let from = from.try_clone().unwrap();
            let to = to.try_clone().unwrap();
            let pause = pause.clone();
            thread::spawn(move || {
                let _ended = pass_on(&from, &to, pause);
                let _shut = to.shutdown(Shutdown::Both);
            });
        }
    }
}

fn pass_on(mut from: &TcpStream, mut to: &TcpStream, pause: impl Fn()) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = [0; 4096];
    while let bytes @ 1.. = from.read(&mut buffer)? {
        pause();
        to.write_all(&buffer[..bytes])?;
    }
    Ok(())
}
