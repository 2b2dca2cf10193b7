//! Sets `ringwal_uring` where the io_uring backend is built: with its feature, on Linux, on the
//! processors that the crate io-uring knows. `Cargo.toml` names the same ones.
//!
//! With `--cfg ringwal_model` it sets `ringwal_loom` or `ringwal_shuttle`, as `RINGWAL_MODEL` says:
//! the crate is built on one of the two, and their dependencies once for both
//! (`ci/model-check.sh`).

fn main() {
    let has = |name: &str, values: &[&str]| {
        std::env::var(name).is_ok_and(|value| values.is_empty() || values.contains(&value.as_str()))
    };
    let processors = ["aarch64", "loongarch64", "powerpc64", "riscv64", "x86_64"];
    if has("CARGO_FEATURE_URING", &[])
        && has("CARGO_CFG_TARGET_OS", &["linux"])
        && has("CARGO_CFG_TARGET_ARCH", &processors)
    {
        println!("cargo::rustc-cfg=ringwal_uring");
    }
    if has("CARGO_CFG_RINGWAL_MODEL", &[]) {
        println!("cargo::rerun-if-env-changed=RINGWAL_MODEL");
        match std::env::var("RINGWAL_MODEL").as_deref() {
            Ok(model @ ("loom" | "shuttle")) => println!("cargo::rustc-cfg=ringwal_{model}"),
            _ => println!("cargo::error=set RINGWAL_MODEL to loom or shuttle"),
        }
    }
    println!("cargo::rerun-if-changed=build.rs");
}
