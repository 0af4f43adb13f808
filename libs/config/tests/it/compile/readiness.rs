//! What three clusters find when they rehearse. `till` in north calls `orders`, which runs in east with a standby in west.

mod admission;
mod answers;
mod calls;
mod digests;
mod fleet;
mod limits;
mod protections;
