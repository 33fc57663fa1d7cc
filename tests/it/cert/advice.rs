//! What `etcd cert` advises works on the directory of the call that printed it.

use crate::cert::load::url;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::home::Home;

/// The command that `call` prints and that begins with `start`.
fn advised(home: &Home, call: &str, start: &str) -> String {
    let output = CommandOutput::run(&mut home.command(&format!("{call} --pki-dir=own")));
    let text = output.stdout + &output.stderr;
    let from = text.find(start).unwrap_or_else(|| panic!("{call}: {text}"));
    let command = text[from..].split(['`', '\n']).next().unwrap();
    assert!(command.contains(" --pki-dir /") && command.contains("/own"), "{call}: {command}");
    command.to_owned()
}

#[test]
fn advised_commands_run_as_printed_outside_the_default_directory() {
    let home = Home::new();
    let nobody = url(address::reserve());
    std::fs::create_dir(home.dir().join("own")).unwrap();
    home.ok(&advised(&home, "etcd cert status", "etcd init"));
    for (call, start) in [
        ("etcd init --san=more.example.org", "etcd cert renew server"),
        ("etcd cert issue server db2", "etcd cert issue peer"),
        (&format!("etcd cert issue client app --issuer={nobody}"), "etcd cert token create"),
        ("etcd cert token revoke 0123456789ab", "etcd cert token list"),
        ("etcd cert names remove other.example.org", "etcd cert list"),
    ] {
        home.ok(&advised(&home, call, start));
    }
    let finish = format!("etcd cert rotate-ca finish --endpoints={nobody}");
    let start = advised(&home, &finish, "etcd cert rotate-ca start");
    assert!(start.ends_with(&format!(" --endpoints {nobody}")), "{start}");
}
