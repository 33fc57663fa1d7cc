//! `etcd cert recover`: makes this machine an issuer from the saved root key.

use crate::args::flags;
use crate::certs::{Key, Pki, write_all};
use crate::cli::cert::command::{Args, command, perform};
use crate::cli::cert::commands::{renew, setup};
use crate::cli::cert::context::{self, Context, dir_flag};
use crate::cli::cert::machine::Machine;
use crate::cli::cert::machine::systemctl;
use crate::cli::cert::report::{CommandError, Report};
use crate::cli::command::Command;
use crate::issuer::{IssuerAddress, PORT};
use crate::renewal::TrustUpdater;

flags! { FLAGS;
    TRUST: Vec<String> = "trust",
        "Files with further issuing CAs of this root, such as a client's certificate.", placeholder("FILE,…");
    ISSUER: Vec<String> = "issuer",
        "URLs at which this machine's server reaches the new issuer. Default: this machine.", placeholder("URL,…");
}

pub(in crate::cli) static COMMAND: Command = Command {
    description: "\
Use this when every machine with the CA keys is lost. It makes new issuing CAs below the same root, and
starts the packaged issuer. The old CAs stay trusted, so clients keep their certificates and ca.crt, and the
other members find the new issuer by themselves. The root's key is only read.

On a machine that is not a member, pass --trust a client's certificate file, which holds its CA, and
then run `etcd cert init`. The records of the old CAs are lost: until a certificate has been renewed, it is
revoked by its file and not by its name.",
    example: "cert recover /mnt/safe/root.key",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert recover", "ROOT-KEY [flags]", "Makes new issuing CAs from the root's key after all issuers are lost")
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [path] = args.rest.as_slice() else {
        return Err(CommandError::Usage(
            "name the saved key: etcd cert recover ROOT-KEY".to_owned(),
        ));
    };
    let key = Key::read(path.as_ref())?;
    let key = key.ok_or_else(|| CommandError::Failed(format!("{path}: there is no such file")))?;
    let layout = context::layout(args)?;
    let mut more = Vec::new();
    for file in args.list(&TRUST) {
        more.extend(context::certificates(file.as_ref())?);
    }
    let issuers = context::issuers(args.list(&ISSUER), format!("https://127.0.0.1:{PORT}"))?;
    if layout.has_ca() {
        let dir = layout.ca_dir();
        return Err(CommandError::Failed(format!(
            "{} holds CA keys; if they are outdated or of another CA, move it away and repeat the command",
            dir.display()
        )));
    }
    let known = IssuerAddress::read(&layout.issuer())?;
    if let Some(known) = &known {
        let poll = context::block_on(TrustUpdater::anonymous(&layout).poll(known, 0))??;
        if let Some((url, _)) = poll.reached().first() {
            return Err(CommandError::Failed(format!(
                "the issuer at {url} runs, so nothing needs recovering; for this machine to issue too, run \
                 `etcd cert token create --role member --name NAME --can-issue` there, and `etcd cert join TOKEN` here"
            )));
        }
    }
    let machine = Machine::find(layout.clone(), None, context)?;
    let generation = known.map_or(0, |known| known.generation);
    let (pki, mut steps) = Pki::recover(&layout, key, &more, generation, context.now)?;
    let address = IssuerAddress {
        issuers,
        root: context::pin(&layout)?,
        generation: pki.trusted()?.generation,
    };
    write_all(&[address.file(&layout.issuer(), pki.owner())])?;
    setup::merge_revocations(&pki, machine.config().ok().as_ref())?;
    let mut report = Report::default();
    steps.extend(renew::renew_expired(&pki, &mut report));
    drop(pki);
    report.steps(&steps);
    let mut next = vec![format!("take {path} off this machine again")];
    if machine.is_managed() && systemctl::is_active() {
        systemctl::restart_issuer()?;
        report.say("\netcd-issuer.service runs.");
    } else if machine.is_service {
        next.push("start the member and its issuer: systemctl restart etcd".to_owned());
    } else {
        next.push(format!("start the issuer: etcd cert serve{}", dir_flag(&layout)));
    }
    next.push("let another member issue too: etcd cert token create --role member --name NAME --can-issue".to_owned());
    next.push(
        "on each client that renews by itself: etcd cert renew --issuer URL-OF-THIS-ISSUER"
            .to_owned(),
    );
    next.push(
        "if the cluster has a load balancer, set its name again: etcd cert names add NAME"
            .to_owned(),
    );
    report.next(&next);
    Ok(report)
}
