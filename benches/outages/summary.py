"""The headline figures of a run."""

from dataclasses import dataclass

from benches.outages.guards import CHAIN, GUARDS
from benches.outages.outages import HOME_FULL, OUTAGES
from benches.outages.results import Cell, Results
from benches.outages.way import BASELINE, ISTHMUS, ORACLE, TITLES, WHEN_FULL

# A way is near the oracle if it reaches this share of the oracle's goodput.
NEAR = 0.9


@dataclass(frozen=True)
class Score:
    near_oracle: int
    situations: int


@dataclass(frozen=True)
class Loss:
    """The points of goodput that Isthmus has less than the baseline. They are negative if it has more."""

    points: float
    situation: str
    has_delay: bool


@dataclass(frozen=True)
class Summary:
    """Each dictionary has an entry for the ways that were measured in what it needs."""

    scores: dict[str, Score]
    scores_with_delay: dict[str, Score]
    abroad_at_125_percent: dict[str, float]
    most_abroad_in_a_guard: dict[str, float]
    load_at_end_of_chain: dict[str, float]
    repeated_posts: dict[str, int]
    worst_loss: Loss | None
    is_machine_too_busy: bool


def is_near_oracle(results: Results, cell: Cell) -> bool | None:
    """Returns None if the oracle was not measured."""
    oracle = results.cell(cell.situation, ORACLE, cell.has_delay)
    return None if oracle is None else cell.goodput >= NEAR * oracle.goodput


def scores(results: Results, has_delay: bool) -> dict[str, Score]:
    by_way = {}
    for way in TITLES:
        cells = [results.cell(situation.name, way, has_delay) for situation in OUTAGES]
        if way == ORACLE or not any(cells):
            continue
        if way == WHEN_FULL:
            # Only the service whose clusters are all full gets the policy. The other situations count as without it.
            cells = [cell or results.cell(one.name, ISTHMUS, has_delay) for cell, one in zip(cells, OUTAGES, strict=True)]
        verdicts = [is_near_oracle(results, cell) for cell in cells if cell]
        if None not in verdicts:
            by_way[way] = Score(verdicts.count(True), len(verdicts))
    return by_way


def worst_loss(results: Results) -> Loss | None:
    losses = []
    for cell in results.cells:
        baseline = results.cell(cell.situation, BASELINE, cell.has_delay)
        # No request of the chain can succeed.
        if cell.way == ISTHMUS and baseline and cell.situation != CHAIN.name:
            losses.append(Loss(round(baseline.goodput - cell.goodput, 1), cell.situation, cell.has_delay))
    return max(losses, key=lambda loss: loss.points, default=None)


def summarise(results: Results) -> Summary:
    abroad_at_125 = {}
    abroad_in_guards = {}
    chain = {}
    repeated_posts = {}
    for way in TITLES:
        if cell := results.cell(HOME_FULL.name, way):
            abroad_at_125[way] = cell.abroad
        if shares := [cell.abroad for guard in GUARDS if (cell := results.cell(guard.name, way))]:
            abroad_in_guards[way] = max(shares)
        if cell := results.cell(CHAIN.name, way):
            chain[way] = cell.load_factor
        if counts := [cell.repeated_posts for cell in results.cells if cell.way == way]:
            repeated_posts[way] = sum(counts)
    return Summary(
        scores=scores(results, has_delay=False),
        scores_with_delay=scores(results, has_delay=True),
        abroad_at_125_percent=abroad_at_125,
        most_abroad_in_a_guard=abroad_in_guards,
        load_at_end_of_chain=chain,
        repeated_posts=repeated_posts,
        worst_loss=worst_loss(results),
        is_machine_too_busy=any(batch.is_too_busy for batch in results.batches),
    )
