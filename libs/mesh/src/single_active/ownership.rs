//! Lets one command at a time run the switchover to a cluster, so that no second command opens a standby that the first
//! is still promoting. The claim is a lease, because a command can be killed.

use serde::{Deserialize, Serialize};

/// How long a claim holds without a renewal.
const LEASE_MS: u64 = 8000;

/// What a command asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Claim {
    /// It wants the switchover.
    Take,
    /// It has waited since this [`Occupied::generation`], and wants the switchover if the owner has been silent.
    TakeAfter(u64),
    /// It still runs.
    Renew,
    /// It has ended.
    Release,
}

/// Another command owns the switchover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("a command of {author} is running this switchover; wait for it, or end it")]
#[non_exhaustive]
pub struct Occupied {
    /// Who has started that command.
    pub author: String,
    /// Counts its signs of life.
    pub generation: u64,
    /// The time until its claim ends without another sign of life.
    pub remaining_ms: u64,
}

/// The owner of the switchovers to one cluster.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// The random number of the command. `None`: it is not known.
    owner: Option<u64>,
    author: String,
    until_ms: u64,
    generation: u64,
}

impl Ownership {
    /// Returns the state after a restart during a switchover, whose command may be about to renew its claim.
    #[must_use]
    pub fn unknown(now_ms: u64) -> Self {
        Self { author: "an operator".into(), until_ms: now_ms + LEASE_MS, ..Self::default() }
    }

    /// Handles the claim of a command. Only the first claim has an author.
    ///
    /// # Errors
    /// Fails if another command owns the switchover, or did so while this command waited.
    pub fn claim(&mut self, command: u64, claim: Claim, author: &str, now_ms: u64) -> Result<(), Occupied> {
        let is_owner = self.owner == Some(command);
        match claim {
            Claim::Take => self.check(Some(command), now_ms)?,
            // The owner has ended by itself, perhaps because its promotion has failed.
            Claim::TakeAfter(generation) if generation != self.generation => return Err(self.occupied(now_ms)),
            Claim::TakeAfter(_) => self.check(Some(command), now_ms)?,
            Claim::Renew | Claim::Release if is_owner || self.owner.is_none() && now_ms < self.until_ms => {}
            Claim::Renew | Claim::Release => return Err(self.occupied(now_ms)),
        }
        if !author.is_empty() {
            author.clone_into(&mut self.author);
        }
        self.owner = Some(command);
        self.generation += 1;
        self.until_ms = if claim == Claim::Release { now_ms } else { now_ms + LEASE_MS };
        Ok(())
    }

    /// Checks that a command may take a step. `None`: it has made no claim.
    ///
    /// # Errors
    /// Fails if another command owns the switchover.
    pub fn check(&self, command: Option<u64>, now_ms: u64) -> Result<(), Occupied> {
        let is_free = now_ms >= self.until_ms || command.is_some() && command == self.owner;
        if is_free { Ok(()) } else { Err(self.occupied(now_ms)) }
    }

    fn occupied(&self, now_ms: u64) -> Occupied {
        let remaining_ms = self.until_ms.saturating_sub(now_ms);
        Occupied { author: self.author.clone(), generation: self.generation, remaining_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_command_gets_the_switchover_only_from_a_silent_owner() {
        for (sign_of_life, is_taken) in [(None, true), (Some(Claim::Renew), false), (Some(Claim::Release), false)] {
            let mut ownership = Ownership::default();
            ownership.claim(1, Claim::Take, "ann", 0).unwrap();
            assert!(ownership.check(None, 1).is_err() && ownership.check(Some(1), 1).is_ok());
            let occupied = ownership.claim(2, Claim::Take, "bob", 1).unwrap_err();
            assert_eq!(occupied.author, "ann");
            sign_of_life.into_iter().for_each(|claim| ownership.claim(1, claim, "", 2).unwrap());
            let later = 1 + occupied.remaining_ms;
            assert_eq!(ownership.claim(2, Claim::TakeAfter(occupied.generation), "bob", later).is_ok(), is_taken);
            assert_eq!(ownership.claim(1, Claim::Renew, "", later).is_err(), is_taken);
        }
    }

    #[test]
    fn the_owner_keeps_its_switchover_through_a_restart_of_control() {
        let mut ownership = Ownership::unknown(0);
        assert!(ownership.claim(2, Claim::Take, "bob", 1).is_err());
        ownership.claim(1, Claim::Renew, "", 2).unwrap();
        assert!(ownership.check(Some(1), 3).is_ok());
    }
}
