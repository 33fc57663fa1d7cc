//! The directory or S3 bucket that holds an archive's objects.

mod credentials;
mod directory;
mod heartbeat;
mod owner;
mod s3;
mod series;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use object_store::path::Path;
use object_store::{ListResult, ObjectStore, ObjectStoreExt};
use serde::de::DeserializeOwned;

use super::ArchiveError;
use super::names::{FORMAT, HEARTBEAT_SERIES, REQUEST_SERIES};
use directory::Directory;
use etcd_base::files::unpinned_text;
use series::Series;

/// The contents of the object [`FORMAT`], and those from before settings and merged objects.
const VERSION: &str = "etcd archive 2\n";
const FIRST_VERSION: &str = "etcd archive 1\n";
/// The timeout of a request including its retries. It also covers a file system that hangs.
const TIMEOUT: Duration = Duration::from_secs(150);
/// The maximum length of an error message, since a proxy may respond with a whole web page.
const MAX_ERROR_CHARS: usize = 1000;

type Cause = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
pub struct Store {
    location: Arc<str>,
    backend: Backend,
    heartbeats: Arc<Series>,
    pub(super) requests: Arc<Series>,
}

#[derive(Clone)]
enum Backend {
    Directory(Directory),
    Bucket(s3::Bucket),
}

impl Store {
    /// `location` is a directory or `s3://BUCKET/PREFIX`, for which the process's `AWS_*` variables
    /// apply. Sends no request.
    pub fn open(location: &str) -> Result<Self, ArchiveError> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        });
        Self::open_with(location, &variables.collect())
    }

    /// As [`Store::open`], with these variables instead of the process's.
    pub fn open_with(
        location: &str,
        variables: &BTreeMap<String, String>,
    ) -> Result<Self, ArchiveError> {
        let backend = match location.split_once("://") {
            _ if location.is_empty() || location.contains(char::is_control) => {
                Err("the archive location must not be empty or contain a control character"
                    .to_owned())
            }
            Some(("s3", rest)) => s3::Bucket::open(rest, variables).map(Backend::Bucket),
            Some(_) => {
                Err("specify a directory or s3://BUCKET/PREFIX; set AWS_ENDPOINT_URL to use a \
                            server other than Amazon's"
                    .to_owned())
            }
            None if location.starts_with("s3:") => Err("write s3://BUCKET/PREFIX".to_owned()),
            None => Directory::open(location).map(Backend::Directory),
        };
        let invalid = |why| ArchiveError::Location { location: location.to_owned(), why };
        Ok(Self {
            location: location.into(),
            backend: backend.map_err(invalid)?,
            heartbeats: Arc::new(Series::new(HEARTBEAT_SERIES)),
            requests: Arc::new(Series::new(REQUEST_SERIES)),
        })
    }

    pub(super) fn is_bucket(&self) -> bool {
        matches!(self.backend, Backend::Bucket(_))
    }

    /// Whether this process is root's, and would leave files in another user's directory that this
    /// user cannot read.
    pub(super) fn locks_out_owner(&self) -> bool {
        matches!(&self.backend, Backend::Directory(directory) if directory.locks_out_owner())
    }

    pub fn location(&self) -> &str {
        &self.location
    }

    /// Initialises the location as an archive, unless it already is one.
    pub async fn create(&self) -> Result<(), ArchiveError> {
        if let Backend::Directory(directory) = &self.backend {
            self.request("create", "", directory.create()).await?;
        }
        match self.check().await {
            Err(ArchiveError::NotAnArchive { .. }) => {
                self.put_as_owner(FORMAT, VERSION.into()).await
            }
            checked => checked,
        }
    }

    /// Raises the format of an archive to this release's, which keeps out the programs that would
    /// ignore its settings and merged objects.
    pub(super) async fn upgrade(&self) -> Result<(), ArchiveError> {
        match self.get(FORMAT).await? {
            Some(found) if found == FIRST_VERSION => {
                self.put_as_owner(FORMAT, VERSION.into()).await
            }
            _ => Ok(()),
        }
    }

    /// Checks that the location is an archive in a format that this release knows.
    pub async fn check(&self) -> Result<(), ArchiveError> {
        let location = self.location().to_owned();
        match self.get(FORMAT).await? {
            Some(found) if found == VERSION || found == FIRST_VERSION => Ok(()),
            Some(found) => {
                let found = String::from_utf8_lossy(&found).trim().chars().take(40).collect();
                Err(ArchiveError::Version { location, found })
            }
            None => Err(ArchiveError::NotAnArchive { location }),
        }
    }

    /// Writes an object atomically and durably.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        self.request("write", name, async {
            let client = self.client(name).await?;
            self.check_room(name, bytes.len()).await?;
            client.put(&Path::parse(name)?, bytes.into()).await?;
            Ok(())
        })
        .await
    }

    /// As [`Self::put`], for an object at the top of the archive. If root writes it into a
    /// directory, it belongs to the directory's owner, so that the agent can read it.
    pub(super) async fn put_as_owner(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        let Backend::Directory(directory) = &self.backend else {
            return self.put(name, bytes).await;
        };
        self.request("write", name, async {
            self.client(name).await?;
            directory.put_as_owner(name, bytes).await
        })
        .await
    }

    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.request("read", name, async {
            if name == FORMAT
                && let Backend::Directory(directory) = &self.backend
                && !directory.exists().await?
            {
                return Ok(None);
            }
            match self.client(name).await?.get(&Path::parse(name)?).await {
                Err(error) if s3::is_missing_object(&error) => Ok(None),
                found => Ok(Some(found?.bytes().await?)),
            }
        })
        .await
    }

    /// The sorted names of the folders in `folder`; `""` is the top. Some S3 servers continue
    /// listing a folder whose objects are deleted.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = self.list(folder).await?.common_prefixes;
        let mut names: Vec<String> = listed.iter().filter_map(last_part).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// The sorted names and the sizes of the objects directly in `folder`.
    pub async fn objects(&self, folder: &str) -> Result<Vec<(String, u64)>, ArchiveError> {
        let listed = self.list(folder).await?.objects.into_iter();
        let mut objects: Vec<_> =
            listed.filter_map(|object| Some((last_part(&object.location)?, object.size))).collect();
        objects.sort_unstable();
        Ok(objects)
    }

    /// Deletes objects in no particular order. One that is missing counts as deleted.
    pub async fn delete(&self, names: &[String]) -> Result<(), ArchiveError> {
        let Some(first) = names.first() else { return Ok(()) };
        let mut paths = Vec::with_capacity(names.len());
        for name in names {
            paths.push(Path::parse(name).map_err(object_store::Error::from));
        }
        let client = self.request("delete", first, self.client(first)).await?;
        let mut results = client.delete_stream(futures::stream::iter(paths).boxed());
        for name in names {
            self.request("delete", name, async {
                match results.next().await {
                    Some(Err(error)) if !s3::is_missing_object(&error) => Err(error.into()),
                    _ => Ok(()),
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Removes the half-written files and empty folders that killed agents left in a directory. In a
    /// bucket that is the job of a lifecycle rule, since object_store cannot list unfinished uploads.
    pub(crate) async fn remove_leftovers(&self) -> Result<(), ArchiveError> {
        match &self.backend {
            Backend::Directory(directory) => {
                self.request("clean up", "", directory.remove_leftovers()).await
            }
            Backend::Bucket(_) => Ok(()),
        }
    }

    /// Whether a write that has failed took effect, so that to repeat it would only add a version.
    /// A file never counts, since it may not be durable.
    pub(super) async fn has_arrived(&self, name: &str) -> Result<bool, ArchiveError> {
        let Backend::Bucket(bucket) = &self.backend else { return Ok(false) };
        self.request("read", name, async {
            // The response to a HEAD request would not say why it failed.
            match bucket.client.get(&Path::parse(name)?).await {
                Ok(_) => Ok(true),
                Err(error) if s3::is_missing_object(&error) => Ok(false),
                Err(error) => Err(error.into()),
            }
        })
        .await
    }

    pub(super) async fn get_json<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ArchiveError> {
        let Some(json) = self.get(name).await? else { return Ok(None) };
        parse_json(name, &json).map(Some)
    }

    /// Fails if `bytes` more of the object `name` would use up a disk's reserve.
    async fn check_room(&self, name: &str, bytes: usize) -> Result<(), Cause> {
        match &self.backend {
            Backend::Directory(directory) => directory.check_room(name, bytes as u64).await,
            Backend::Bucket(_) => Ok(()),
        }
    }

    async fn list(&self, folder: &str) -> Result<ListResult, ArchiveError> {
        self.request("list", folder, async {
            let client = self.client(folder).await?;
            Ok(client.list_with_delimiter(Some(&Path::parse(folder)?)).await?)
        })
        .await
    }

    /// The client for a request about `name`.
    async fn client(&self, name: &str) -> Result<Arc<dyn ObjectStore>, Cause> {
        match &self.backend {
            Backend::Directory(directory) => directory.client(name).await,
            Backend::Bucket(bucket) => Ok(Arc::clone(&bucket.client)),
        }
    }

    /// Runs a request with a timeout, and adds the object's full name to its error.
    async fn request<T>(
        &self,
        what: &'static str,
        name: &str,
        request: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, ArchiveError> {
        let request = pin!(request);
        let request = async {
            match &self.backend {
                Backend::Directory(Directory { owner: Some(owner), .. }) => {
                    owner.run(request).await
                }
                _ => request.await,
            }
        };
        let mut why = match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(cause)) => unpinned_text(&describe(cause.as_ref())),
            Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
        };
        if let Backend::Bucket(bucket) = &self.backend {
            why = bucket.explain(&why);
        } else if why.contains("Permission denied") {
            why += "; the archive's files must belong to the user that runs the archive agent: if \
                 root has written any of the files, fix their owner with `chown -R`";
        }
        let object = format!("{}/{name}", self.location.trim_end_matches('/'));
        Err(ArchiveError::Store { what, object, why })
    }
}

fn parse_json<T: DeserializeOwned>(name: &str, json: &[u8]) -> Result<T, ArchiveError> {
    serde_json::from_slice(json)
        .map_err(|error| ArchiveError::Damaged { object: name.to_owned(), why: describe(&error) })
}

fn last_part(path: &Path) -> Option<String> {
    path.filename().map(str::to_owned)
}

/// Formats an error and its causes on one line, without causes that the message already contains.
fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    text.chars().take(MAX_ERROR_CHARS).map(printable).collect()
}
