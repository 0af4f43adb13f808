//! Why a stream moves.

use isthmus_wire::movable::Move;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// A gateway drains, or new streams take another transport.
    Drain,
    Silence,
    Loss,
    /// Another way crosses fewer zones, or the gateway of the zone has no room.
    Zone,
    /// The stream carries much. This is the only reason that leads to a lane.
    Heavy,
    /// The path offers no lanes any more.
    LaneClosed,
    LaneSlow,
    LaneStalled,
    LaneIdle,
}

impl Reason {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Silence => "silence",
            Self::Loss => "loss",
            Self::Zone => "zone",
            Self::Heavy => "heavy",
            Self::LaneClosed => "lane_closed",
            Self::LaneSlow => "lane_slow",
            Self::LaneStalled => "lane_stalled",
            Self::LaneIdle => "lane_idle",
        }
    }

    /// A handover needs an old leg that still delivers.
    pub(super) fn wanted(self) -> Move {
        if matches!(self, Self::Silence | Self::Loss | Self::LaneStalled) { Move::Repair } else { Move::Handover }
    }
}
