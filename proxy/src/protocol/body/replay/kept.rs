//! The frames that are kept of a body, in about as much memory as they have bytes.

use isthmus_http::{
    body::Frame,
    memory::{self, Charge},
};

/// The size up to which small frames are joined. By itself, each would keep the buffer alive that it was read into.
const PIECE: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Kept {
    frames: Vec<Frame>,
    /// Small frames that follow `frames`.
    joined: Vec<u8>,
    /// For `joined`. Each of the frames has its own.
    charge: Option<Charge>,
}

impl Kept {
    pub(super) fn push(&mut self, frame: &Frame) {
        match frame {
            // Most bodies have one frame, which is not copied.
            Frame::Data(data) if data.len() < PIECE / 2 && !self.frames.is_empty() => {
                if self.joined.len() + data.len() > PIECE {
                    self.seal();
                }
                self.joined.extend_from_slice(data);
                self.charge.get_or_insert_with(|| Charge::new(0)).set(self.joined.len());
            }
            _ => {
                self.seal();
                self.frames.push(frame.clone());
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Makes a frame of what was joined, and returns the number of frames.
    pub(super) fn seal(&mut self) -> usize {
        if !self.joined.is_empty() {
            let joined = std::mem::take(&mut self.joined).into_boxed_slice();
            self.frames.push(Frame::Data(memory::charged(joined.into())));
            self.charge = None;
        }
        self.frames.len()
    }

    pub(super) fn frame(&self, position: usize) -> Option<Frame> {
        self.frames.get(position).cloned()
    }
}
