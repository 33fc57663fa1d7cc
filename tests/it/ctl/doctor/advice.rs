//! Every kind of advice has a scenario in `tests/advice`, which runs its command.

use std::collections::BTreeSet;
use std::fs;

use etcd_installation::{Advice, CertTask, ClientTask};

/// The names of the variants. This does not compile unless all are listed.
macro_rules! variants {
    ($($advice:ident)*; $($task:ident)*; $($cert:ident)*) => {{
        let _: fn(&CertTask) = |task| match task {
            $(CertTask::$cert { .. })|* => {}
        };
        let _: fn(&Advice) = |advice| match advice {
            $(Advice::$advice { .. })|*
            | Advice::Client { task: $(ClientTask::$task { .. })|*, .. } => {}
        };
        [$(stringify!($advice),)* $(stringify!($task),)* $(concat!("Cert", stringify!($cert)),)*]
    }};
}

#[test]
fn every_kind_of_advice_has_a_scenario() {
    let variants = variants! {
        Start Restart Stop KeepOff ReadLog Set Unset Rejoin Recover RecoverBackup Leave
        RejoinWithToken Join SaveStore OwnFiles ProtectKey SyncClock
        CreateToken StartIssuer RenewCertificates RenewApplications RotateCas MakeBackup
        EnableBackups StartArchive ReadBackupLog ReadPkiLog ScheduleRenewal
        TakeOver ShowTransition FinishTransition;
        Compact Defragment DisarmAlarms EnableAuthentication RemoveMember AddMember
        ListMembers ShowLoad
        ShowSpace SaveSnapshot SaveBackup RunArchive ForgetBackup;
        Init InitCertificates InitAtAddress SetAddress Join JoinAnew JoinAsApplication Rejoin Leave
        CreateMemberToken CreateClientToken ListTokens Serve Issue Sign Renew RenewAtNewIssuer
        RenewNow AddHosts AddSharedName Revoke List Status RecoverCas RecoverBackup ReplaceCas
        RotateCas
    };
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/advice/scenarios");
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut declared = BTreeSet::new();
    for file in files.filter(|path| path.is_file()) {
        for scenario in fs::read_to_string(file).unwrap().split("@scenario(").skip(1) {
            let kinds = scenario.split(['=', ')']).next().unwrap();
            declared.extend(kinds.split('"').skip(1).step_by(2).map(|kind| kind.replace('-', "")));
        }
    }
    assert_eq!(declared, BTreeSet::from(variants.map(str::to_lowercase)));
}
