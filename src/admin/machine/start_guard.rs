//! Keeps the package's unit from serving an empty store on a machine that has a member elsewhere.

use super::plan::other_member::check_start;
use super::plan::{Facts, Halt, Refusal};
use super::request::Request;
use super::survey::{Found, Survey};
use crate::error::CommandError;
use etcd_base::types::pki_files::DEFAULT_DIR;

impl Survey {
    /// Fails if a start of the package's unit would create or serve an empty store in the place of
    /// another member's.
    pub(crate) fn check_start(&self) -> Result<(), CommandError> {
        let request = Request { pki_dir: DEFAULT_DIR.into(), ..Request::default() };
        let refused = |it: Refusal| Err(it.error(&request, self));
        self.refusal_to_start()?.map_or(Ok(()), refused)
    }

    /// The member for which `check_start` fails.
    pub fn hidden_member(&self) -> Option<&Found> {
        let Ok(Some(Refusal::Hidden(index))) = self.refusal_to_start() else { return None };
        self.members.get(index)
    }

    fn refusal_to_start(&self) -> Result<Option<Refusal>, CommandError> {
        let mut facts = Facts { survey: self.clone(), ..Facts::default() };
        loop {
            match check_start(&facts) {
                Ok(()) => return Ok(None),
                Err(Halt::Refuse(refusal)) => return Ok(Some(refusal)),
                Err(Halt::Ask(_)) => facts.answers.own_keys = Some(self.own.keys()?),
            }
        }
    }
}
