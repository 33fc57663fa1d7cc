//! Runs the asynchronous part of a command.

use futures::future::LocalBoxFuture;

/// Runs `job` on a single-threaded runtime of its own. Fails only if that cannot be started.
pub fn block_on<T>(job: impl Future<Output = T>) -> Result<T, String> {
    block_on_boxed(Box::pin(job))
}

// The future is boxed, or tokio's scheduler would be compiled again for every command.
fn block_on_boxed<T>(job: LocalBoxFuture<'_, T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let output = runtime.block_on(job);
    // A DNS lookup or a read of standard input may still block a thread; do not wait for it.
    runtime.shutdown_background();
    Ok(output)
}
