//! Three nodes as processes, to be started, killed and started again.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::{Child, Command};

use crate::Failure;

pub const NODES: usize = 3;

pub struct Cluster {
    dir: PathBuf,
    pub addrs: Vec<String>,
    nodes: Vec<Option<Child>>,
}

impl Cluster {
    /// Starts all nodes. A restarted cluster reuses its ports, because the nodes identify each
    /// other by address.
    pub fn start(dir: &Path) -> Result<Cluster, Failure> {
        let known = dir.join("peers");
        let addrs = match std::fs::read_to_string(&known) {
            Ok(addrs) => addrs.lines().map(str::to_owned).collect(),
            Err(_) => {
                let addrs = free_addrs()?;
                std::fs::create_dir_all(dir)?;
                std::fs::write(known, addrs.join("\n"))?;
                addrs
            }
        };
        let nodes = (0..NODES).map(|_| None).collect();
        let mut cluster = Cluster { dir: dir.to_path_buf(), addrs, nodes };
        (0..NODES).try_for_each(|node| cluster.restart(node))?;
        Ok(cluster)
    }

    /// Starts a stopped node.
    pub fn restart(&mut self, node: usize) -> Result<(), Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("node").arg("--id").arg((node + 1).to_string());
        command.arg("--dir").arg(self.dir.join(format!("node-{}", node + 1)));
        command.arg("--peers").arg(self.addrs.join(","));
        command.stdin(Stdio::null()).kill_on_drop(true);
        self.nodes[node] = Some(command.spawn()?);
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub async fn kill(&mut self, node: usize) -> Result<(), Failure> {
        match self.nodes[node].take() {
            Some(mut child) => Ok(child.kill().await?),
            None => Ok(()),
        }
    }

    /// Fails if a node has exited on its own.
    pub fn check(&mut self) -> Result<(), Failure> {
        for (node, child) in self.nodes.iter_mut().enumerate() {
            if let Some(status) = child.as_mut().and_then(|child| child.try_wait().transpose()) {
                return Err(format!("node {} ended by itself: {}", node + 1, status?).into());
            }
        }
        Ok(())
    }
}

fn free_addrs() -> Result<Vec<String>, Failure> {
    let listeners = (0..NODES).map(|_| TcpListener::bind("127.0.0.1:0"));
    let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

/// Runs three nodes until Ctrl-C.
pub async fn run(dir: &Path) -> Result<(), Failure> {
    let cluster = Cluster::start(dir)?;
    println!("three nodes: {}", cluster.addrs.join(", "));
    println!("  curl -L -X PUT -d green http://{}/kv/apple", cluster.addrs[0]);
    println!("  curl -L http://{}/kv/apple", cluster.addrs[1]);
    tokio::signal::ctrl_c().await?;
    Ok(())
}
