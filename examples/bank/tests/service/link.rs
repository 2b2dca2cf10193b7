//! A relay between a standby and its leader. It can be slow, and it keeps its port while leaders
//! come and go on ports that the system picks.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

pub struct Link {
    pub port: u16,
    leader_port: Arc<Mutex<Option<u16>>>,
}

impl Link {
    /// The link pauses for `delay` before it passes on up to 4 KiB.
    pub fn new(delay: Duration) -> Link {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let leader_port = Arc::default();
        let weak = Arc::downgrade(&leader_port);
        thread::spawn(move || accept(&listener, &weak, delay));
        Link { port, leader_port }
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

fn accept(listener: &TcpListener, leader_port: &Weak<Mutex<Option<u16>>>, delay: Duration) {
    for standby in listener.incoming().map(Result::unwrap) {
        let Some(leader_port) = leader_port.upgrade() else { return };
        let port = leader_port.lock().unwrap();
        let leader = port.and_then(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok());
        let Some(leader) = leader else { continue };
        for (from, to) in [(&standby, &leader), (&leader, &standby)] {
            let from = from.try_clone().unwrap();
            let to = to.try_clone().unwrap();
            thread::spawn(move || {
                let _ended = pass_on(&from, &to, delay);
                let _shut = to.shutdown(Shutdown::Both);
            });
        }
    }
}

fn pass_on(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = [0; 4096];
    while let bytes @ 1.. = from.read(&mut buffer)? {
        thread::park_timeout(delay);
        to.write_all(&buffer[..bytes])?;
    }
    Ok(())
}
