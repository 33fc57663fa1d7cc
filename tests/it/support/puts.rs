//! A background client that writes continuously and retries each failed put once.

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::PutRequest;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::wait::within;

pub(crate) const KEY: &str = "load";

/// Puts [`KEY`] over a new connection.
pub(crate) async fn connect_and_put(options: &Options, number: usize) -> Result<(), String> {
    let client = Client::connect(options).await.map_err(|error| error.to_string())?;
    let key = KEY.into();
    let value = number.to_string().into();
    let request = PutRequest { key, value, ..PutRequest::default() };
    client.kv().put(request).await.map(|_| ()).map_err(|status| status.to_string())
}

/// A loop of sequential puts, each of which must succeed by its second attempt.
pub(crate) struct Puts {
    stop: watch::Sender<bool>,
    done: watch::Receiver<usize>,
    putting: JoinSet<()>,
}

impl Puts {
    pub(crate) fn start(options: &Options) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (count, done) = watch::channel(0);
        let mut putting = JoinSet::new();
        putting.spawn(put_until(options.clone(), stopped, count));
        Self { stop, done, putting }
    }

    /// Waits for `more` further puts. Panics if a put has failed twice.
    pub(crate) async fn progress(&mut self, more: usize) {
        let enough = *self.done.borrow() + more;
        let reached = within("puts", self.done.wait_for(|done| *done >= enough)).await.is_ok();
        assert!(reached, "a put failed twice; its errors are printed above");
    }

    /// Stops the loop and returns the number of puts. Panics if there was none, or one failed
    /// twice.
    pub(crate) async fn end(mut self) -> usize {
        self.stop.send_replace(true);
        self.putting.join_next().await.unwrap().unwrap();
        let puts = *self.done.borrow();
        assert!(puts > 0, "there was no load");
        puts
    }
}

async fn put_until(options: Options, stop: watch::Receiver<bool>, done: watch::Sender<usize>) {
    let mut puts = 0;
    while !*stop.borrow() {
        if let Err(first) = connect_and_put(&options, puts).await {
            let second = connect_and_put(&options, puts).await;
            second.unwrap_or_else(|second| panic!("put {puts}: {first}; then {second}"));
        }
        puts += 1;
        done.send_replace(puts);
    }
}
