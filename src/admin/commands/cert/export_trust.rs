//! `etcd cert export-trust`: prints the root certificate and its fingerprints.

use crate::cert::context::{self, Context, fingerprint, timestamp};
use crate::commands::args::Args;
use crate::commands::flags::FORCE;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_pki::certs::{Action, New, Owner, Step, read, write_all};

flags! { FLAGS + [FORCE];
    OUT: String = "out", "Write into this file.", placeholder("FILE");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
The certificate, which is all a client needs to trust servers, goes to standard output, or to the
file given by --out; its fingerprints go to standard error.",
    example: "cert export-trust > ca.crt",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert export-trust", "[flags]", "Prints the root certificate and its fingerprints")
};

pub(crate) fn run(args: &Args, _context: &Context) -> Result<Report, CommandError> {
    if let Some(word) = args.rest.first() {
        return Err(CommandError::Usage(format!("unexpected argument {word:?}")));
    }
    if args.get(&OUT).is_none() {
        args.warn_of(&[*FORCE], "without --out");
    }
    let layout = args.layout()?;
    let root = layout.original_root();
    let info = context::certificates(&root)?;
    let info =
        info.first().ok_or_else(|| CommandError::Failed(format!("{} is empty", root.display())))?;
    let pem = read(&root)?.unwrap_or_default();
    let mut report = Report::default();
    if read(&layout.root()).ok().flatten().as_ref() != Some(&pem) {
        report.warn(format!(
            "the root certificate was exported from {}, but the server's copy {} differs from the \
             exported certificate; if the CAs were replaced on another machine, export the \
             certificate on that machine",
            root.display(),
            layout.root().display()
        ));
    }
    let whole = fingerprint(&info.der);
    let key = fingerprint(&info.spki);
    match args.get(&OUT) {
        None => report.say(pem.trim_end()),
        Some(out) => {
            let out = context::absolute(out)?;
            let step = write(&out, &pem, args.on(&FORCE))?;
            report.steps(&[step]);
        }
    }
    report.set("pem", pem.into());
    report.set("subject", info.subject.clone().into());
    report.set("not_after", info.not_after.into());
    report.set("sha256", whole.clone().into());
    report.set("spki_sha256", key.clone().into());
    // Notes go to standard error, so that standard output holds only the PEM.
    report.note(format!("{}, valid until {}", info.subject, timestamp(info.not_after)));
    report.note(format!("SHA-256 of the certificate: {whole}"));
    report.note(format!("SHA-256 of its key (SPKI):  {key}"));
    report.note_next(&[
        "before you trust a copy of this certificate, compare its SHA-256 fingerprint with the \
         fingerprint above, sent over a separate channel"
            .to_owned(),
    ]);
    Ok(report)
}

fn write(out: &std::path::Path, pem: &str, force: bool) -> Result<Step, CommandError> {
    let what = "the root CA that clients trust (etcdctl --cacert)".to_owned();
    let action = match read(out)? {
        Some(existing) if existing == pem => {
            return Ok(Step { path: out.to_owned(), action: Action::Kept, what });
        }
        Some(_) if !force => {
            let path = out.display();
            return Err(CommandError::Failed(format!(
                "{path} already exists; --force replaces it"
            )));
        }
        Some(_) => Action::Replaced,
        None => Action::Made,
    };
    let owner = out.parent().map(Owner::of).transpose()?.flatten();
    write_all(&[New::public(out, pem, owner)])?;
    Ok(Step { path: out.to_owned(), action, what })
}
