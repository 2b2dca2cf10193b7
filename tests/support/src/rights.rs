//! Runs commands as a log's service, as root and as an operator, and asks the kernel who can open
//! the files that they leave. The tests of both programs use it.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::{short_or_full, tree};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    Root,
    Service,
    /// In the group [`SHARED`], besides its own.
    Operator,
    /// Only in the service's own group.
    Colleague,
    /// Only in the operator's own group.
    Neighbour,
    /// Only in the group [`SHARED`].
    Member,
    Stranger,
}

/// A group that the service is not in.
pub const SHARED: u32 = 6000;
const CHECKED: [User; 6] =
    [User::Service, User::Operator, User::Colleague, User::Neighbour, User::Member, User::Stranger];

impl User {
    fn command(self) -> Command {
        let options = match self {
            User::Root => "--reuid=0",
            User::Service => "--reuid=5001 --regid=5001 --clear-groups",
            User::Operator => "--reuid=5002 --regid=5002 --groups=6000",
            User::Colleague => "--reuid=5003 --regid=5001 --clear-groups",
            User::Neighbour => "--reuid=5004 --regid=5002 --clear-groups",
            User::Member => "--reuid=5005 --regid=6000 --clear-groups",
            User::Stranger => "--reuid=5006 --regid=5006 --clear-groups",
        };
        let mut command = Command::new("setpriv");
        command.args(options.split(' ')).stdin(Stdio::null());
        command
    }
}

/// The ways to share the directory `$1`, which is the service's alone. All but the first admit the
/// operator.
const SHARINGS: [&str; 6] = [
    "true",
    "chgrp -R 6000 $1; chmod -R g+rwX $1",
    "chgrp -R 6000 $1; chmod -R g+rwX,o+rX $1; chmod g+s $1",
    // Only the files keep others out.
    "setfacl -R -m u:5002:rwX $1; setfacl -m g::rx,o::rx $1",
    "chmod -R go+rX $1; setfacl -R -m g:6000:rwX,u:5006:- $1; setfacl -m d:u:5004:rwx,o::rx $1",
    "chmod -R g+rX $1; setfacl -R -m u:5002:rwX $1; chown 0:0 $1; chmod 777 $1",
];

/// Who runs the commands, under which umask, and how the log is shared.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub user: User,
    pub umask: u32,
    pub sharing: &'static str,
}

/// Every user with every umask and every sharing that admits them. A short run has each user, each
/// umask and each sharing at least once.
pub fn cases() -> Vec<Case> {
    use User::{Operator, Root, Service};
    const SHORT: [(User, u32); 6] = [
        (Root, 0o000),
        (Operator, 0o077),
        (Service, 0o022),
        (Operator, 0o022),
        (Service, 0o000),
        (Operator, 0o077),
    ];
    let mut cases = Vec::new();
    for (row, sharing) in SHARINGS.into_iter().enumerate() {
        for user in [Service, Root, Operator] {
            for umask in [0o077, 0o022, 0o000] {
                let is_admitted = row > 0 || user != Operator;
                if short_or_full(SHORT[row] == (user, umask), is_admitted) {
                    cases.push(Case { user, umask, sharing });
                }
            }
        }
    }
    cases
}

/// Who can read a file, and who can write to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Openers {
    pub readers: BTreeSet<User>,
    pub writers: BTreeSet<User>,
}

impl Openers {
    /// Whether only `user` can do more with this file than with the other.
    pub fn is_within(&self, other: &Openers, user: User) -> bool {
        let mut more =
            self.readers.difference(&other.readers).chain(self.writers.difference(&other.writers));
        more.all(|it| *it == user)
    }
}

/// A directory in which every user can create files, and run a program.
#[derive(Debug)]
pub struct Site {
    dir: TempDir,
    programs: TempDir,
}

impl Site {
    /// `None`, after a report of the skipped test, unless the machine allows all that it needs.
    pub fn new(program: &str, test: &str) -> Option<Site> {
        // These tests make many syncs, and need none of them.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let site = Site { dir, programs: tempfile::tempdir().unwrap() };
        let name = Path::new(program).file_name().unwrap().to_str().unwrap();
        let programs = site.programs.path().display();
        let setup = format!(
            "cp '{program}' '{programs}'; chmod -R 755 '{programs}'; chmod 777 .; \
             mkdir listed; setfacl -m u:1:rx listed"
        );
        let works = |user, script: &str| {
            site.command(user, 0o022, script).output().is_ok_and(|it| it.status.success())
        };
        if works(User::Root, &setup) && works(User::Service, &format!("{name} --version")) {
            return Some(site);
        }
        crate::skipped!("{test}: it needs root, setpriv, setfacl and a TMPDIR that all can enter");
        None
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn command(&self, user: User, umask: u32, script: &str) -> Command {
        let script = format!("set -e; umask {umask:03o}; PATH=$0:$PATH; {script}");
        let mut command = user.command();
        command.args(["sh", "-c", &script]).arg(self.programs.path()).current_dir(self.dir.path());
        command
    }

    pub fn run(&self, user: User, umask: u32, script: &str) -> Output {
        self.command(user, umask, script).output().unwrap()
    }

    #[track_caller]
    pub fn must(&self, user: User, umask: u32, script: &str) {
        let output = self.run(user, umask, script);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{user:?}, umask {umask:03o}: {script}\n{said}");
    }

    /// Removes everything, so that the next case can begin.
    pub fn clear(&self) {
        self.must(User::Root, 0o022, "rm -rf ./*");
    }

    /// Gives the directory `name` to the service, and shares it as `case` says.
    pub fn share(&self, name: &str, case: Case) {
        let script = format!("set {name}; chown -R 5001:5001 $1; chmod -R go= $1; ");
        self.must(User::Root, 0o022, &(script + case.sharing));
    }

    /// Who can open each file in or below `name`, by its path from this directory.
    pub fn openers(&self, name: &str) -> BTreeMap<String, Openers> {
        let mut found = BTreeMap::new();
        for path in tree(&self.path(name)).iter().filter(|it| it.metadata().unwrap().is_file()) {
            let name = path.strip_prefix(self.dir.path()).unwrap().to_str().unwrap();
            found.insert(name.to_owned(), Openers::default());
        }
        assert!(!found.is_empty(), "{name} has no files");
        for user in CHECKED {
            let mut find = user.command();
            find.arg("find").args(found.keys()).current_dir(self.dir.path());
            find.args([
                "-readable",
                "-printf",
                "r%p
",
                ",",
                "-writable",
                "-printf",
                "w%p
",
            ]);
            for line in String::from_utf8(find.output().unwrap().stdout).unwrap().lines() {
                let openers = found.get_mut(&line[1..]).unwrap();
                let is_read = line.starts_with('r');
                if is_read { &mut openers.readers } else { &mut openers.writers }.insert(user);
            }
        }
        found
    }

    /// Who can open the file `name`.
    pub fn openers_of(&self, name: &str) -> Openers {
        self.openers(name).remove(name).unwrap()
    }

    /// Asserts that the service can read and write each file of the log `name`, and that nobody
    /// can do more with one than with `state` before the command.
    #[track_caller]
    pub fn assert_joined(&self, name: &str, state: &Openers, context: &str) {
        for (file, openers) in self.openers(name) {
            let context = format!("{context}: {file} has {openers:?}, and `state` had {state:?}");
            assert!(openers.readers.contains(&User::Service), "{context}");
            assert!(openers.writers.contains(&User::Service), "{context}");
            assert!(openers.is_within(state, User::Root), "{context}");
        }
    }

    /// Asserts that `user` can read each file in `name`, and that nobody else can.
    #[track_caller]
    pub fn assert_private(&self, name: &str, user: User, context: &str) {
        let readers = BTreeSet::from_iter(CHECKED.into_iter().filter(|it| *it == user));
        for (file, openers) in self.openers(name) {
            assert_eq!(openers.readers, readers, "{context}: {file}");
        }
    }

    /// Asserts that the new copy `name` is no more open than its source, except to its maker, and
    /// that it obeys the umask.
    #[track_caller]
    pub fn assert_copy(&self, name: &str, source: &Openers, case: Case, context: &str) {
        for (file, openers) in self.openers(name) {
            let context = format!("{context}: {file} has {openers:?}, and its source {source:?}");
            assert!(openers.is_within(source, case.user), "{context}");
            let mode = self.path(&file).metadata().unwrap().permissions().mode();
            assert_eq!(mode & case.umask, 0, "{context}");
        }
    }
}
