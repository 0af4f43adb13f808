//! Parses changed files on other threads, so that a slow file delays neither the runtime nor a security policy.
//!
//! Texts that mention security policies have threads of their own, and the shortest goes first. Files that change together
//! take effect together if they are parsed within [`PATIENCE`]. Otherwise each takes effect when it is parsed, unless it
//! removes an object: that object may have moved to a file that is not parsed yet.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use isthmus_config::resource::{Object, duplicates::identity, istio::security};
use isthmus_mesh::changed_keys::changed_positions;
use tokio::{task::JoinSet, time::Instant};

use super::{
    last_valid::{Content, Listing, ValidatedFiles},
    rejected_policies::RejectedPolicies,
};
use crate::objects::{Diagnostic, Objects};

/// How long a parsed file waits for the others.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long the removal of an object waits at most. A file that is rewritten all the time is never parsed.
const MAX_REMOVAL_DELAY: Duration = Duration::from_secs(10);

type Files = ValidatedFiles<Arc<Objects>>;
type Parsed = Result<Arc<Objects>, Vec<Diagnostic>>;
/// Parses a file with a name and a text. It also gets the last valid text and its objects.
pub(super) type Parse = fn(&str, &str, Option<(&str, &Arc<Objects>)>) -> Parsed;
/// Reads the security policies of a text that is refused.
pub(super) type Recover = fn(&str) -> Vec<Object>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Policies,
    Others,
}

impl Lane {
    fn threads(self) -> usize {
        match self {
            // One slow file that mentions a policy leaves a thread for the others.
            Self::Policies => 2,
            Self::Others => 1,
        }
    }
}

/// The place of a job in the queue. The lowest of a lane is next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    lane: Lane,
    rank: usize,
    number: usize,
}

struct Job {
    file: String,
    content: Content,
    previous: Option<(Arc<str>, Arc<Objects>)>,
}

#[derive(Default)]
struct Outcome {
    /// `None`: the file is gone, or cannot be read.
    parsed: Option<Parsed>,
    /// The text and the policies of a file that is refused.
    policies: Option<(Arc<str>, Objects)>,
    removes_objects: bool,
}

/// A change of a file that is not applied yet.
struct Change {
    /// `None`: the file is gone.
    content: Option<Content>,
    /// When it was submitted. Changes with the same time belong together.
    since: Instant,
    ticket: Ticket,
    outcome: Option<Outcome>,
}

/// The changes of a source on their way to its [`ValidatedFiles`].
pub(super) struct Parser {
    parse: Parse,
    recover: Recover,
    changes: BTreeMap<String, Change>,
    tickets: usize,
    waiting: BTreeMap<Ticket, Job>,
    running: BTreeSet<Ticket>,
    threads: JoinSet<(Ticket, String, Outcome)>,
}

impl Parser {
    pub(super) fn new(parse: Parse, recover: Recover) -> Self {
        Self {
            parse,
            recover,
            changes: BTreeMap::new(),
            tickets: 0,
            waiting: BTreeMap::new(),
            running: BTreeSet::new(),
            threads: JoinSet::new(),
        }
    }

    /// Returns true if all changes are applied.
    pub(super) fn is_idle(&self) -> bool {
        self.changes.is_empty()
    }

    /// Submits a listing of all files. The files in a folder that cannot be listed stay as they are.
    pub(super) fn submit_all(&mut self, files: &Files, listing: Listing) {
        let is_unknown = |file: &str| {
            file.match_indices('/').any(|(end, _)| file.get(..=end).is_some_and(|folder| listing.contains_key(folder)))
        };
        let known = files.names().chain(self.changes.keys());
        let gone = known.filter(|file| !listing.contains_key(*file) && !is_unknown(file));
        let gone: Vec<_> = gone.map(|file| (file.clone(), None)).collect();
        self.submit(files, listing.into_iter().map(|(file, content)| (file, Some(content))).chain(gone));
    }

    /// Submits files that may have changed together. `None`: the file is gone.
    pub(super) fn submit(&mut self, files: &Files, contents: impl IntoIterator<Item = (String, Option<Content>)>) {
        let now = Instant::now();
        for (file, content) in contents {
            let pending = self.changes.get(&file);
            let is_applied = || content.as_ref().is_some_and(|content| files.has(&file, content));
            if pending.map_or_else(is_applied, |pending| pending.content == content) {
                continue;
            }
            // What waits for the earlier version of the file has to wait for this one.
            let since = pending.map_or(now, |pending| pending.since);
            if let Some(pending) = pending {
                self.waiting.remove(&pending.ticket);
            }
            let ticket = self.next_ticket(content.as_ref().and_then(text_of));
            let job =
                content.clone().map(|content| Job { file: file.clone(), content, previous: files.last_valid(&file) });
            let outcome = job.is_none().then(|| Outcome { removes_objects: true, ..Outcome::default() });
            self.waiting.extend(job.map(|job| (ticket, job)));
            self.changes.insert(file, Change { content, since, ticket, outcome });
        }
        self.start_jobs();
    }

    fn next_ticket(&mut self, text: Option<&Arc<str>>) -> Ticket {
        self.tickets += 1;
        match text.filter(|text| text.contains(security::GROUP)) {
            Some(text) => Ticket { lane: Lane::Policies, rank: text.len(), number: self.tickets },
            None => Ticket { lane: Lane::Others, rank: 0, number: self.tickets },
        }
    }

    fn start_jobs(&mut self) {
        for lane in [Lane::Policies, Lane::Others] {
            while self.running.iter().filter(|ticket| ticket.lane == lane).count() < lane.threads() {
                let first = self.waiting.range(Ticket { lane, rank: 0, number: 0 }..).next();
                let ticket = first.map(|(ticket, _)| *ticket).filter(|ticket| ticket.lane == lane);
                let Some((ticket, job)) = ticket.and_then(|ticket| self.waiting.remove_entry(&ticket)) else { break };
                let parse = self.parse;
                let recover = self.recover;
                self.running.insert(ticket);
                self.threads.spawn_blocking(move || {
                    let outcome = job.run(parse, recover);
                    (ticket, job.file, outcome)
                });
            }
        }
    }

    /// Returns when another file is parsed, and never if there is none. It is cancel safe.
    pub(super) async fn progress(&mut self) {
        let (ticket, file, outcome) = match self.threads.join_next().await {
            Some(Ok(finished)) => finished,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // A job is cancelled only when the runtime shuts down.
            Some(Err(_)) | None => return std::future::pending().await,
        };
        self.running.remove(&ticket);
        if let Some(change) = self.changes.get_mut(&file).filter(|change| change.ticket == ticket) {
            change.outcome = Some(outcome);
        }
        self.start_jobs();
    }

    /// Waits until all files are parsed.
    pub(super) async fn finish(&mut self) {
        while !self.running.is_empty() {
            self.progress().await;
        }
    }

    /// Waits briefly for the files that are being parsed, and applies what is ready. Returns true if anything changed.
    pub(super) async fn apply(&mut self, files: &mut Files, policies: &mut RejectedPolicies) -> bool {
        let _ = tokio::time::timeout(PATIENCE, self.finish()).await;
        let unparsed = self.changes.values().filter(|change| change.outcome.is_none());
        let incomplete: BTreeSet<_> =
            unparsed.map(|change| change.since).filter(|since| since.elapsed() < MAX_REMOVAL_DELAY).collect();
        let is_ready = |_: &String, change: &mut Change| {
            change.outcome.as_ref().is_some_and(|it| !it.removes_objects || !incomplete.contains(&change.since))
        };
        let mut is_changed = false;
        for (file, Change { content, outcome, .. }) in self.changes.extract_if(.., is_ready) {
            let Some(outcome) = outcome else { continue };
            if let Some((text, recovered)) = outcome.policies {
                policies.insert(&file, text, recovered);
            }
            is_changed |= match (content, outcome.parsed) {
                (Some(Ok(text)), Some(parsed)) => files.set(&file, text, parsed),
                (Some(Err(error)), _) => files.mark_unreadable(&file, error),
                (None, _) | (_, None) => {
                    files.remove(&file);
                    true
                }
            };
        }
        is_changed
    }
}

impl Job {
    fn run(&self, parse: Parse, recover: Recover) -> Outcome {
        let previous = self.previous.as_ref().map(|(text, objects)| (&**text, objects));
        let parsed = self.content.as_ref().ok().map(|text| parse(&self.file, text, previous));
        if let Some(Ok(objects)) = &parsed {
            let removes_objects = previous.is_some_and(|(_, old)| lacks_any(objects, old));
            return Outcome { parsed, policies: None, removes_objects };
        }
        let read = |text: &Arc<str>| (Arc::clone(text), recover(text).into_iter().map(Arc::new).collect());
        Outcome { parsed, policies: text_of(&self.content).map(read), removes_objects: false }
    }
}

fn text_of(content: &Content) -> Option<&Arc<str>> {
    content.as_ref().map_or_else(|error| error.partial_text.as_ref(), Some)
}

/// Returns true if `new` lacks an object that `old` has.
fn lacks_any(new: &Objects, old: &Objects) -> bool {
    let changed = || changed_positions::<Object>(old, new);
    let added: HashSet<_> = changed().filter_map(|(_, _, new)| Some(identity(new?))).collect();
    changed().filter_map(|(_, old, _)| old).any(|old| !added.contains(&identity(old)))
}

#[cfg(test)]
mod tests;
