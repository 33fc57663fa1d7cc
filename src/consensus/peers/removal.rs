//! Signals that this member was removed from its cluster.

use std::sync::Arc;

use tokio::sync::watch;

/// A flag that is set once this member was removed from its cluster. Clones share it.
#[derive(Clone, Debug)]
pub struct Removal {
    flag: Arc<watch::Sender<bool>>,
}

impl Removal {
    pub(crate) fn new() -> Self {
        Self { flag: Arc::new(watch::Sender::new(false)) }
    }

    /// Records that this member was removed from the cluster, as an applied entry or a peer said.
    pub(crate) fn set(&self) {
        self.flag.send_replace(true);
    }

    /// Waits until the member is removed.
    pub async fn removed(&self) {
        let mut flag = self.flag.subscribe();
        if flag.wait_for(|flag| *flag).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
