//! Sets up a ring with the best flags that the kernel accepts.
//!
//! Flag sets are tried from best to most basic. `EINVAL` means an unknown flag, so the next set is
//! tried; any other error is final. The kernel version is ignored, because distributions backport
//! features.

use std::io;

use io_uring::{Builder, IoUring, Probe, cqueue, opcode, squeue};

use crate::io::refuse::{RefuseAt, refused_by_test};

/// A ring with every feature that the queue needs.
pub(super) struct SetUpRing {
    pub(super) ring: IoUring,
    /// A description of the flags.
    pub(super) flags: &'static str,
    /// A successful linked write can skip its completion.
    pub(super) skips_success: bool,
}

/// A failed setup step.
#[derive(Debug)]
pub(crate) struct SetupRefused {
    pub(crate) step: String,
    pub(crate) source: io::Error,
}

fn refused(step: &str, source: io::Error) -> SetupRefused {
    SetupRefused { step: step.to_owned(), source }
}

/// A ring for at least `entries` submissions.
pub(super) fn set_up(entries: u32) -> Result<SetUpRing, SetupRefused> {
    let (ring, flags) =
        set_up_with_fallback(entries).map_err(|source| refused("io_uring set-up", source))?;
    let missing = |what: &str| {
        let error = io::Error::new(io::ErrorKind::Unsupported, format!("the kernel lacks {what}"));
        refused("io_uring features", error)
    };
    if !ring.params().is_feature_nodrop() {
        return Err(missing("NODROP (5.5): completions could be lost"));
    }
    if !ring.params().is_feature_ext_arg() {
        return Err(missing("EXT_ARG (5.11): waits could not time out"));
    }
    let mut probe = Probe::new();
    ring.submitter()
        .register_probe(&mut probe)
        .map_err(|source| refused("io_uring opcode probe", source))?;
    for (name, code) in OPCODES {
        let step = format!("io_uring opcode {name}");
        if !probe.is_supported(code) || refused_by_test(RefuseAt::Opcode(name)).is_some() {
            return Err(refused(&step, io::ErrorKind::Unsupported.into()));
        }
    }
    let skips_success = ring.params().is_feature_skip_cqe_on_success();
    Ok(SetUpRing { ring, flags, skips_success })
}

/// Tries the sets of flags in order, until the kernel accepts one.
fn set_up_with_fallback(entries: u32) -> io::Result<(IoUring, &'static str)> {
    if let Some(source) = refused_by_test(RefuseAt::Setup) {
        return Err(source);
    }
    crate::sys::fill_standard_streams();
    let mut error = None;
    let sets = cfg_select! {
        test => FLAG_SETS.iter().skip(FIRST_FLAG_SET.get()),
        _ => FLAG_SETS.iter(),
    };
    for &(flags, set) in sets {
        let mut builder = IoUring::builder();
        set(&mut builder);
        match builder.build(entries) {
            Ok(ring) => return Ok((ring, flags)),
            Err(source) if source.raw_os_error() == Some(libc::EINVAL) => error = Some(source),
            Err(source) => return Err(source),
        }
    }
    Err(error.unwrap_or_else(|| io::ErrorKind::Unsupported.into()))
}

/// The operations that the queue uses.
pub(super) const OPCODES: [(&str, u8); 3] =
    [("write", opcode::Write::CODE), ("fsync", opcode::Fsync::CODE), ("read", opcode::Read::CODE)];

type SetFlags = fn(&mut Builder<squeue::Entry, cqueue::Entry>);

/// From best to most basic, each with its description.
const FLAG_SETS: &[(&str, SetFlags)] = &[
    ("single issuer, deferred task run, submit all, no SQ array", |builder| {
        builder
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_no_sqarray();
    }),
    ("single issuer, deferred task run, submit all", |builder| {
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().setup_submit_all();
    }),
    ("single issuer, cooperative task run, submit all", |builder| {
        builder.setup_single_issuer().setup_coop_taskrun().setup_taskrun_flag().setup_submit_all();
    }),
    ("cooperative task run, submit all", |builder| {
        builder.setup_coop_taskrun().setup_taskrun_flag().setup_submit_all();
    }),
    ("submit all", |builder| {
        builder.setup_submit_all();
    }),
    ("none", |_| {}),
];

#[cfg(test)]
pub(super) fn flag_sets() -> usize {
    FLAG_SETS.len()
}

#[cfg(test)]
thread_local! {
    /// The first set that this thread tries.
    pub(super) static FIRST_FLAG_SET: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
