//! The programs end without exit handlers, which would race with threads that still run.

use super::run;
use crate::support::preload;
use crate::support::server::Kind;

#[test]
fn no_program_runs_exit_handlers_or_loses_output_by_that() {
    let library = preload::build("exit-handler", "support/exit_handler.c");
    for (program, version) in
        [("etcd", "--version"), ("etcdctl", "version"), ("etcdutl", "version")]
    {
        let run_with =
            |word| run(Kind::Ours.command(program).env("LD_PRELOAD", &library).arg(word));
        let shown = run_with(version);
        assert_eq!(shown.code, Some(0), "{program}");
        assert!(shown.stdout.ends_with('\n'), "{}", shown.stdout);
        assert!(matches!(run_with("--no-such-flag").code, Some(1 | 2)), "{program}");
    }
}
