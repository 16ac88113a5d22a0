//! `kengerctl` as a standalone binary. `kenger ctl` runs the same commands.

fn main() -> std::process::ExitCode {
    kengerctl::main()
}
