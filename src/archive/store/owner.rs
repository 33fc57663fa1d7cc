//! Runs root's requests to an archive's directory with the IDs of its owner, so that a link there
//! leads nowhere that the owner could not go.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::Poll;

use tokio::runtime::{Builder, Runtime};

use super::Cause;
use crate::names::TimelineId;
use etcd_base::files::{self, OwnerIds, Reading};

pub(super) struct Owner {
    /// `None` for root's own archive.
    ids: Option<OwnerIds>,
    /// Only its blocking pool is used, whose threads inherit the IDs. `None` once it is dropped.
    threads: Option<Runtime>,
}

impl Owner {
    /// `None` unless root runs the command.
    pub(super) fn of(root: &Path) -> io::Result<Option<Self>> {
        if !files::is_roots_command() {
            return Ok(None);
        }
        // A restore has become the owner of its data directory by now.
        let ids = files::as_root(|| {
            let entries = fs::read_dir(root).into_iter().flatten().flatten();
            let timelines =
                entries.filter(|it| it.file_name().to_str().and_then(TimelineId::parse).is_some());
            let mut dirs: Vec<PathBuf> = vec![root.to_owned()];
            dirs.extend(timelines.map(|it| it.path()));
            let ids = OwnerIds::of(&dirs, Reading::Own)?;
            let mut trees = dirs.iter().skip(1).filter(|_| ids.is_none());
            trees.try_for_each(|tree| files::check_roots_tree(tree)).map(|()| ids)
        })?;
        Ok(Some(Self { ids, threads: Some(Builder::new_current_thread().build()?) }))
    }

    pub(super) fn is_root(&self) -> bool {
        self.ids.is_none()
    }

    /// `request` must use no timer and no socket.
    pub(super) async fn run<T>(
        &self,
        mut request: Pin<&mut impl Future<Output = Result<T, Cause>>>,
    ) -> Result<T, Cause> {
        poll_fn(|context| {
            let _threads = self.threads.as_ref().map(Runtime::enter);
            let polled = files::as_root(|| {
                let _owner = self.ids.map(OwnerIds::take).transpose()?;
                Ok(request.as_mut().poll(context))
            });
            polled.unwrap_or_else(|error| Poll::Ready(Err(error.into())))
        })
        .await
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // A plain drop would wait for a file system that hangs.
        if let Some(threads) = self.threads.take() {
            threads.shutdown_background();
        }
    }
}
