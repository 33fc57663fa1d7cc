//! Runs one simulation seed in a child process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

/// CPU seconds after which a seed counts as hung; a seed normally needs one or two.
const CPU_LIMIT_SECONDS: u64 = 60;

/// Runs `test` with a seed in a child process and returns its output. If not empty, `broken` names
/// an injected bug (see `world.rs`) and `script` a scenario file.
pub(super) fn run(test: &str, seed: u64, broken: &str, script: &Path) -> Output {
    let dir = tempfile::Builder::new().prefix("simulation-").tempdir_in(scratch_dir()).unwrap();
    launcher()
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("simulation::tests::{test}")])
        .args(["--ignored", "--nocapture", "--test-threads=1"])
        .env("SIMULATION_SEED", seed.to_string())
        .env("SIMULATION_BREAK", broken)
        .env("SIMULATION_SCRIPT", script)
        .env("SIMULATION_FOLDER", dir.path())
        .output()
        .unwrap()
}

/// The command that starts the child with the shim preloaded: a shell, or gdb if
/// `SIMULATION_DEBUGGER` is set.
fn launcher() -> Command {
    let Some(debugger) = std::env::var_os("SIMULATION_DEBUGGER") else {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -t {CPU_LIMIT_SECONDS}; exec \"$@\""), "sh"]);
        shell.env("LD_PRELOAD", library());
        return shell;
    };
    let mut gdb = Command::new(debugger);
    gdb.args(["-ex", &format!("set environment LD_PRELOAD {}", library().display()), "--args"]);
    gdb.stdin(Stdio::inherit()).stdout(Stdio::inherit()).stderr(Stdio::inherit());
    gdb
}

/// The directory for simulation files: `/dev/shm` if it exists, for speed.
fn scratch_dir() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_path_buf() } else { std::env::temp_dir() }
}

/// Compiles `shim.c` once and returns the path of the library to preload.
fn library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/simulation/shim.c");
        let programs = std::env::current_exe().unwrap();
        let dir = programs.parent().unwrap();
        let draft = dir.join(format!("simulation-{}.so", std::process::id()));
        let library = dir.join("simulation.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror", "-o"]);
        let built = compiler.arg(&draft).arg(source).status();
        assert!(built.unwrap().success(), "cc cannot build {source}");
        // Rename atomically, so that concurrent test runs never load a half-written library.
        fs::rename(&draft, &library).unwrap();
        library
    })
}
