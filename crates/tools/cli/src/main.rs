//! The `ottla` binary. Its optimization level also applies to link-time optimization, so the commands
//! are in `ottla_commands`, where they can be optimized for size.

// `scripts/static-binary` sets `crt-static` for this crate only.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
mod nss;

fn main() -> std::process::ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    nss::use_builtin_services();
    ottla_commands::set_commit(env!("BUILD_COMMIT"));
    ottla_commands::main()
}
