//! Runs a command while one of its opens, reads, `stat`s or listings fails, or while a block of a
//! file is bad. `faults/preload.c` causes the failures.

mod outcome;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::rng::Rng;
pub use outcome::Outcome;

/// The calls of each command that fail in an ordinary test run.
const SAMPLES: usize = 4;
/// The size of `struct shared`, and the offset of its text.
const SHARED_BYTES: usize = 4096;
const FAILED_AT: usize = 16;

/// What goes wrong during a run.
#[derive(Clone, Copy, Debug)]
pub enum Fault<'a> {
    None,
    /// The call with this number, from 1, fails.
    Call(u64),
    /// The 4 KiB at `offset` of a file cannot be read until they are overwritten.
    Block {
        file: &'a str,
        offset: u64,
    },
    /// The first 4 KiB of a file fail in the same way, with this error.
    Errno {
        file: &'a str,
        errno: i32,
    },
    /// Every `stat` of a file fails.
    Inode {
        file: &'a str,
    },
}

/// A command line, and how to run it.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// The arguments. `PROGRAM` stands for the command, and `ROOT` for the working directory.
    pub line: &'a str,
    /// The exit code of the undisturbed run.
    pub code: i32,
    /// The output after which a command that would run for ever is stopped.
    pub until: Option<&'a str>,
    /// The arguments of an undisturbed second command, which shows what the first has done.
    pub then: Option<&'a str>,
}

impl<'a> Case<'a> {
    pub const fn new(line: &'a str) -> Case<'a> {
        Case { line, code: 0, until: None, then: None }
    }

    pub const fn failing(line: &'a str) -> Case<'a> {
        Case { code: 1, ..Case::new(line) }
    }
}

/// A program, and the originals of the files that it runs on.
pub struct Faults {
    program: &'static str,
    dir: PathBuf,
    _guard: TempDir,
}

impl Faults {
    /// `None` if the test has to be skipped, which this reports.
    pub fn new(test: &str, program: &'static str) -> Option<Faults> {
        let guard = tempfile::tempdir().unwrap();
        let dir = guard.path().canonicalize().unwrap();
        fs::write(dir.join("preload.c"), include_str!("faults/preload.c")).unwrap();
        fs::create_dir(dir.join("originals")).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o", "preload.so", "preload.c", "-ldl"]).current_dir(&dir);
        let Ok(compiled) = cc.status() else {
            crate::skipped!("{test}: it needs a C compiler");
            return None;
        };
        assert!(compiled.success());
        let faults = Faults { program, dir, _guard: guard };
        let trial = faults.run(Case::new("--version"), Fault::None);
        if trial.said.contains("cannot be preloaded") {
            crate::skipped!("{test}: {}", trial.said);
            return None;
        }
        Some(faults)
    }

    /// The path of an original. A run gets copies of those that its line names, and reads the one
    /// named `input`, if there is one, as its standard input.
    pub fn original(&self, name: &str) -> PathBuf {
        self.dir.join("originals").join(name)
    }

    /// The working directory of the last run.
    pub fn root(&self) -> PathBuf {
        self.dir.join("root")
    }

    fn command(&self, line: &str, dir: &Path) -> Command {
        let expand = |word: &str| {
            word.replace("ROOT", dir.to_str().unwrap()).replace("PROGRAM", self.program)
        };
        let mut command = Command::new(self.program);
        command.args(line.split(' ').map(expand)).current_dir(dir).env_clear();
        command.stdin(File::open(self.original("input")).map_or(Stdio::null(), Stdio::from));
        command
    }

    /// Runs the program on the originals themselves, and returns its standard output.
    #[track_caller]
    pub fn prepare(&self, line: &str) -> Vec<u8> {
        let output = self.command(line, &self.original("")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    fn copy_originals(&self, line: &str) {
        let root = self.root();
        if root.exists() {
            fs::remove_dir_all(&root).unwrap();
        }
        fs::create_dir(&root).unwrap();
        let mut names = crate::files(&self.original(""));
        names.retain(|name| line.split([' ', '/']).any(|word| word == name));
        if !names.is_empty() {
            let mut cp = Command::new("cp");
            cp.arg("-a").args(names).arg(root).current_dir(self.original(""));
            assert!(cp.status().unwrap().success());
        }
    }

    /// Runs the program on fresh copies.
    pub fn run(&self, case: Case<'_>, fault: Fault<'_>) -> Outcome {
        self.copy_originals(case.line);
        let root = self.root();
        let shared = self.dir.join("shared");
        fs::write(&shared, [0; SHARED_BYTES]).unwrap();
        let mut preloaded = self.dir.join("preload.so").into_os_string();
        preloaded.push(" ");
        preloaded.push(std::env::var_os("LD_PRELOAD").unwrap_or_default());
        let mut command = self.command(case.line, &root);
        command.env("LD_PRELOAD", preloaded).env("FAULT_ROOT", &root).env("FAULT_SHARED", &shared);
        // While the file is open, no new one can get its inode.
        let mut _bad_file = None;
        if let Fault::Block { file, .. } | Fault::Errno { file, .. } | Fault::Inode { file } = fault
        {
            let file = File::open(root.join(file)).unwrap();
            command.env("FAULT_INODE", file.metadata().unwrap().ino().to_string());
            _bad_file = Some(file);
        }
        if let Fault::Block { offset, .. } = fault {
            command.env("FAULT_BLOCK", offset.to_string());
        }
        if let Fault::Errno { errno, .. } = fault {
            command.env("FAULT_BLOCK", "0").env("FAULT_ERRNO", errno.to_string());
        }
        if let Fault::Call(number) = fault {
            command.env("FAULT_CALL", number.to_string());
        }
        let (code, printed, said) = output(command, case.until);
        if let Some(line) = case.then {
            self.command(line, &root).output().unwrap();
        }
        let shared = fs::read(shared).unwrap();
        let calls = u64::from_ne_bytes(*shared.first_chunk().unwrap());
        let failed = String::from_utf8_lossy(&shared[FAILED_AT..]).replace('\0', "");
        // Most disturbed runs fail, and describing their files would take longer than they did.
        let is_wanted = code == Some(0) || !matches!(fault, Fault::Call(_));
        let files = if is_wanted { outcome::describe(&root) } else { String::new() };
        Outcome { code, printed, said, files, calls, failed }
    }

    /// Fails calls of each case, one in each run: a sample, or every call in the full tests. A run
    /// must then fail with a message, warn, or have the result of the undisturbed run.
    pub fn fail_calls_of(&self, cases: &[Case<'_>]) {
        let mut rng = Rng::new(1);
        let mut faults = 0;
        for &case in cases {
            let line = case.line;
            let sound = self.run(case, Fault::None);
            assert_eq!(sound.code, Some(case.code), "{line}: {}{}", sound.printed, sound.said);
            assert!(sound.calls > 0, "{line}: no call was intercepted");
            let sample = (0..SAMPLES).map(|_| rng.between(1, sound.calls)).collect();
            for number in crate::short_or_full::<Vec<_>>(sample, (1..=sound.calls).collect()) {
                let found = self.run(case, Fault::Call(number));
                if let Some(fault) = found.fault(&sound) {
                    println!("{line}: call {number} of {}, {}: {fault}", sound.calls, found.failed);
                    faults += 1;
                }
            }
        }
        assert_eq!(faults, 0, "the output lists them");
    }
}

/// The exit code, standard output and standard error. SIGTERM follows the line with `until`.
fn output(mut command: Command, until: Option<&str>) -> (Option<i32>, String, String) {
    let mut errors = tempfile::tempfile().unwrap();
    command.stdout(Stdio::piped()).stderr(errors.try_clone().unwrap());
    let mut child = command.spawn().unwrap();
    let mut printed = String::new();
    for line in BufReader::new(child.stdout.take().unwrap()).split(b'\n') {
        let line = String::from_utf8_lossy(&line.unwrap()).into_owned();
        if until.is_some_and(|text| line.contains(text)) {
            assert!(crate::subprocess::signal(child.id(), "-TERM"));
        }
        printed += &(line + "\n");
    }
    let code = child.wait().unwrap().code();
    let mut said = String::new();
    errors.rewind().unwrap();
    errors.read_to_string(&mut said).unwrap();
    (code, printed, said)
}
