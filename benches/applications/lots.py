"""What is random about a request. The numbers are those of the simulator's module `pages`, so a page makes the same calls here."""

import enum
import math
from dataclasses import dataclass

MODULUS = 1 << 64


class Draw(enum.IntEnum):
    CALL = 0
    REJECTION = 1
    ERROR = 2
    FAULT = 3
    SIZE = 4
    ANGLE = 5


def mix(number: int) -> int:
    """The finalizer of MurmurHash3."""
    for factor in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
        number = (number ^ number >> 33) * factor % MODULUS
    return number ^ number >> 33


@dataclass(frozen=True)
class Lot:
    number: int

    def draw(self, what: Draw) -> float:
        """Returns a number from 0 to 1."""
        return (mix((self.number + what) % MODULUS) >> 11) / (1 << 53)

    def of_call(self, service: int, repetition: int) -> Lot:
        return Lot(mix(self.number ^ (service << 32 | repetition << 16)))

    def size(self, has_long_tail: bool) -> float:
        """Returns the factor of a request's work, whose mean is 1."""
        uniform = self.draw(Draw.SIZE)
        if not has_long_tail:
            return 0.5 + uniform
        normal = math.sqrt(-2 * math.log(1 - uniform)) * math.cos(math.tau * self.draw(Draw.ANGLE))
        return math.exp(normal - 0.5)
